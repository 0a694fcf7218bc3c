"""``Claim`` models a Karpenter NodeClaim while a batch of Pods is being scheduled: a node to launch whose type is still undecided.

A *choice* is a combination of instance type, zone and capacity type, and a ``Catalogue`` lists the choices of one NodePool. A claim starts
with many possible choices, and each Pod that is added rules some of them out.

The scheduler's node table has a row per node and a *column* per resource, and ``pod.demand`` has a Pod's requests by column. An array whose
name ends in ``_C`` has an element per choice, and one that ends in ``_N`` has an element per row.

Upstream: provisioning/scheduling/nodeclaim.go.
"""

from typing import Any

from kubesim.api.gpus import WHOLE
from kubesim.autoscaler.karpenter.catalogue import Catalogue, FreeResources
from kubesim.autoscaler.karpenter.requirements import Requirements
from kubesim.autoscaler.karpenter.topology_groups import Flags
from kubesim.autoscaler.records import Pod
from kubesim.autoscaler.trial import Trial


class Claim:
    """The Pods of a future node, and the choices (``choices_C``) on which all of them fit.

    Most Pods can be checked with this object alone. If a Pod needs the scheduler's full set of filters, the claim is also added as a node
    to the ``Trial``, the tentative copy of the cluster. That node has the labels of the cheapest choice.

    Attributes:
        row: The row of that node, or -1.
        initial_C: The choices before the first Pod was added.
        requirements: The NodePool's requirements. In a batch with topology rules, also those of the Pods and their chosen domains.
    """

    def __init__(self, catalogue: Catalogue, choices_C: Any) -> None:
        self.catalogue, self.choices_C = catalogue, choices_C
        self.initial_C, self.requirements = choices_C, catalogue.requirements
        self.pods: list[Pod] = []
        self.row = -1
        self._trial_choice = -1  # the choice whose labels the row has
        self._gpus = catalogue.shared_gpus  # the scheduler's record of GPU shares; None unless Pods can share GPUs
        self._gpu_free: list[int] = []  # the free thousandths of each GPU that the Pods use
        self._used: dict[int, int] = {}  # the Pods' total requests, by column
        self._free_max: dict[int, int] = {}  # by column: an upper bound on the free resources of any choice

    def choices_fitting(self, pod: Pod, allowed_C: Any) -> Any:
        """Return a mask of the claim's choices within ``allowed_C`` on which this Pod would also fit, or None if there are none."""
        catalogue = self.catalogue
        needed = [(column, self._used.get(column, 0) + amount) for column, amount in pod.demand.items()]
        if self._gpus is not None and self._gpus.need(pod.info):
            needed.append((catalogue.gpu_column, len(self._gpu_free_with(pod))))
        if any(amount > self._free_max.get(column, amount) for column, amount in needed):
            return None
        choices_C = self.choices_C & allowed_C & (catalogue.free_pod_slots_C > len(self.pods))
        for column, amount in needed:
            choices_C &= catalogue.free_C(column) >= amount
        if choices_C.any():
            return choices_C
        # Cache the limits, so that the next Pod that is too large is rejected without any array operations.
        self._free_max = {column: int(catalogue.free_C(column).max(initial=0, where=self.choices_C)) for column, _ in needed}
        return None

    def _gpu_free_with(self, pod: Pod) -> list[int]:
        """Return ``_gpu_free`` with this Pod added. A share goes to the fullest GPU that can take it, as in the scheduler."""
        assert self._gpus is not None
        whole_count, share = self._gpus.request(pod.info)  # the number of whole GPUs, and the thousandths of a shared one
        free = list(self._gpu_free)
        if whole_count or not share:
            return free + [0] * whole_count
        if max(free, default=0) < share:
            free.append(WHOLE)
        tightest_fit = min((left for left in free if left >= share), default=WHOLE)
        free[free.index(tightest_fit)] -= share
        return free

    def large_enough_C(self) -> Flags:
        """Return a mask of all choices in the catalogue that have enough resources for the claim's Pods."""
        choices_C: Flags = self.catalogue.free_pod_slots_C >= len(self.pods)
        for column, amount in self._used.items():
            choices_C &= self.catalogue.free_C(column) >= amount
        return choices_C

    def fits_in(self, free: FreeResources) -> bool:
        """Return whether the claim's Pods fit on a node with these free resources."""
        return len(self.pods) <= free.pod_count and all(amount <= free.amounts.get(column, 0) for column, amount in self._used.items())

    def add(self, trial: Trial, pod: Pod, choices_C: Any, requirements: Requirements) -> None:
        """Add a Pod, and narrow the claim to these choices and requirements."""
        self.choices_C, self.requirements = choices_C, requirements
        self.pods.append(pod)
        if self._gpus is not None:
            self._gpu_free = self._gpu_free_with(pod)
        for column, amount in pod.demand.items():
            self._used[column] = self._used.get(column, 0) + amount
        if self.row >= 0:
            self.add_to_trial(trial, choices_C)
            trial.place(pod, self.row)

    def add_to_trial(self, trial: Trial, choices_C: Any) -> None:
        """Ensure that the trial has a node for this claim, with the labels of one of these choices.

        Choices are sorted by price, so ``argmax`` of the mask finds the cheapest. The node's size is undecided, so ``largest_template``
        gives it the largest resources of all choices.
        """
        if self.row < 0:
            self._trial_choice = int(choices_C.argmax())
            self.row = trial.add_node(self.catalogue.largest_template(self._trial_choice))
            for pod in self.pods:
                trial.place(pod, self.row)
        elif not choices_C[self._trial_choice]:
            self._trial_choice = int(choices_C.argmax())
            trial.replace_node(self.row, self.catalogue.largest_template(self._trial_choice))

    def passes_filters(self, trial: Trial, pod: Pod, choices_C: Any, feasible_N: Any) -> bool:
        """Return whether a Pod passes the filters next to the claim's Pods, on one of these choices.

        ``feasible_N`` is the filters' result for the trial's nodes as they are now.
        On success, the claim's node in the trial may have been relabelled. On failure, nothing is changed.
        """
        if choices_C[self._trial_choice]:
            return bool(feasible_N[self.row])
        mark, previous_choice = trial.mark(), self._trial_choice
        self.add_to_trial(trial, choices_C)
        if trial.feasible_N(pod)[self.row]:
            return True
        trial.undo(mark)
        self._trial_choice = previous_choice
        return False
