"""A claim is a request for one node: a set of choices that shrinks as Pods are added.

Dimension key: C choices of a catalogue, N rows of the node table. Upstream: provisioning/scheduling/{nodeclaim,topologygroup}.go.
"""

from typing import Any

import numpy as np

from kubesim.api.node_labels import HOSTNAME
from kubesim.autoscaler.karpenter.catalogue import Catalogue
from kubesim.autoscaler.records import Pod
from kubesim.autoscaler.trial import Trial
from kubesim.scheduler.state.affinity_terms import REQUIRED_AFFINITY, REQUIRED_ANTI
from kubesim.scheduler.state.spread_constraints import HARD, compiled


class Claim:
    """The Pods of a future node, and the choices that hold all of them.

    It gets a ``row`` in the trial only when a Pod needs all filters. That node has the labels of its cheapest choice.
    """

    def __init__(self, catalogue: Catalogue, choices_C: Any) -> None:
        self.catalogue, self.choices_C = catalogue, choices_C
        self.pods: list[Pod] = []
        self.row = -1
        self._shown = -1  # the choice whose labels the row has
        self._used: dict[int, int] = {}  # by column
        self._largest: dict[int, int] = {}  # by column: no choice has more room

    def holding(self, pod: Pod, allowed_C: Any) -> Any:
        """Those of its allowed choices that would hold this Pod too; None if there are none."""
        catalogue, needed = self.catalogue, [(column, self._used.get(column, 0) + amount) for column, amount in pod.demand.items()]
        if any(amount > self._largest.get(column, amount) for column, amount in needed):
            return None
        choices_C = self.choices_C & allowed_C & (catalogue.pod_room_C > len(self.pods))
        for column, amount in needed:
            choices_C &= catalogue.room_C(column) >= amount
        if choices_C.any():
            return choices_C
        self._largest = {column: int(catalogue.room_C(column).max(initial=0, where=self.choices_C)) for column, _ in needed}
        return None

    def add(self, trial: Trial, pod: Pod, choices_C: Any) -> None:
        """Take a Pod, and keep only these choices."""
        self.choices_C = choices_C
        self.pods.append(pod)
        for column, amount in pod.demand.items():
            self._used[column] = self._used.get(column, 0) + amount
        if self.row >= 0:
            self.show(trial, choices_C)
            trial.place(pod, self.row)

    def show(self, trial: Trial, choices_C: Any) -> None:
        """Be a node of the trial, with the labels of one of these choices."""
        if self.row < 0:
            self._shown = int(choices_C.argmax())
            self.row = trial.add_node(self.catalogue.open_sized(self._shown))
            for pod in self.pods:
                trial.place(pod, self.row)
        elif not choices_C[self._shown]:
            self._shown = int(choices_C.argmax())
            trial.replace_node(self.row, self.catalogue.open_sized(self._shown))

    def passes(self, trial: Trial, pod: Pod, choices_C: Any, feasible_N: Any) -> bool:
        """Whether a Pod passes the filters beside the claim's Pods, as one of these choices. If not, nothing is changed."""
        if choices_C[self._shown]:
            return bool(feasible_N[self.row])
        mark, shown = trial.mark(), self._shown
        self.show(trial, choices_C)
        if trial.feasible_N(pod)[self.row]:
            return True
        trial.undo(mark)
        self._shown = shown
        return False


def narrowed(trial: Trial, catalogue: Catalogue, pod: Pod, choices_C: Any) -> Any:
    """The choices in one domain of each topology that a Pod spreads over (the emptiest) or seeks other Pods in."""
    table, info = trial.view.table, pod.info
    for constraint in compiled(pod.facts.spec.get("topologySpreadConstraints") or (), HARD, info.labels):
        if constraint.key != HOSTNAME:
            ids_N, question = table.label_column(constraint.key).ids_N[: table.row_count], constraint.question(info.namespace)
            count_N = table.index_of_pods.counter(question).dense(table.row_count) if question else np.zeros(table.row_count)
            domain_C = catalogue.domain_C(constraint.key)
            count_C = np.where(choices_C, np.bincount(ids_N, count_N)[domain_C], np.inf)
            choices_C = choices_C & (domain_C == domain_C[count_C.argmin()])
    for key in topology_keys(pod, REQUIRED_AFFINITY):
        domain_C = catalogue.domain_C(key)
        choices_C = choices_C & (domain_C == domain_C[choices_C.argmax()])
    return choices_C


def topology_keys(pod: Pod, kind: str) -> list[str]:
    """The topologies wider than a host in a Pod's terms of one kind."""
    return [term.topology_key for term in pod.facts.terms(pod.info.namespace) if term.kind == kind and term.topology_key != HOSTNAME]


def occupy_domains(trial: Trial, claim: Claim, pod: Pod) -> None:
    """A Pod that keeps others out of its domain does so in every domain where its claim may still be launched."""
    for key in topology_keys(pod, REQUIRED_ANTI):
        choices = claim.choices_C.nonzero()[0]
        domains, firsts = np.unique(claim.catalogue.domain_C(key)[choices], return_index=True)
        own = trial.view.table.label_column(key).ids_N[claim.row]
        for choice in choices[firsts[domains != own]].tolist():
            trial.place(pod, trial.add_node(claim.catalogue.open_sized(choice)))
