"""A claim is a request for one node: a set of choices that shrinks as Pods are added.

Dimension key: C choices of a catalogue, N rows of the node table. Upstream: provisioning/scheduling/nodeclaim.go.
"""

from typing import Any

from kubesim.api.gpus import WHOLE
from kubesim.autoscaler.karpenter.catalogue import Catalogue, Room
from kubesim.autoscaler.karpenter.requirements import Requirements
from kubesim.autoscaler.karpenter.topology_groups import Flags
from kubesim.autoscaler.records import Pod
from kubesim.autoscaler.trial import Trial


class Claim:
    """The Pods of a future node, and the choices that hold all of them.

    It gets a ``row`` in the trial only when a Pod needs all filters. That node has the labels of its cheapest choice.

    Attributes:
        initial_C: The choices before its first Pod.
        requirements: Its NodePool's. In a batch with topology, also those of its Pods and the domains that were picked for them.
    """

    def __init__(self, catalogue: Catalogue, choices_C: Any) -> None:
        self.catalogue, self.choices_C = catalogue, choices_C
        self.initial_C, self.requirements = choices_C, catalogue.requirements
        self.pods: list[Pod] = []
        self.row = -1
        self._shown = -1  # the choice whose labels the row has
        self._gpus = catalogue.shared_gpus
        self._free: list[int] = []  # the thousandths that its Pods leave of each GPU that they use
        self._used: dict[int, int] = {}  # by column
        self._largest: dict[int, int] = {}  # by column: no choice has more room

    def holding(self, pod: Pod, allowed_C: Any) -> Any:
        """Those of its allowed choices that would hold this Pod too; None if there are none."""
        catalogue, needed = self.catalogue, [(column, self._used.get(column, 0) + amount) for column, amount in pod.demand.items()]
        if self._gpus is not None and self._gpus.need(pod.info):
            needed.append((catalogue.gpu_column, len(self._free_with(pod))))
        if any(amount > self._largest.get(column, amount) for column, amount in needed):
            return None
        choices_C = self.choices_C & allowed_C & (catalogue.pod_room_C > len(self.pods))
        for column, amount in needed:
            choices_C &= catalogue.room_C(column) >= amount
        if choices_C.any():
            return choices_C
        self._largest = {column: int(catalogue.room_C(column).max(initial=0, where=self.choices_C)) for column, _ in needed}
        return None

    def _free_with(self, pod: Pod) -> list[int]:
        """A share goes to the fullest GPU with room, as the scheduler will do it."""
        assert self._gpus is not None
        (whole_count, share), free = self._gpus.request(pod.info), list(self._free)
        if whole_count or not share:
            return free + [0] * whole_count
        if max(free, default=0) < share:
            free.append(WHOLE)
        free[free.index(min((left for left in free if left >= share), default=WHOLE))] -= share
        return free

    def large_enough_C(self) -> Flags:
        """The catalogue's choices that have the amounts for its Pods."""
        choices_C: Flags = self.catalogue.pod_room_C >= len(self.pods)
        for column, amount in self._used.items():
            choices_C &= self.catalogue.room_C(column) >= amount
        return choices_C

    def fits_in(self, room: Room) -> bool:
        """Whether a node with this room would hold its Pods."""
        return len(self.pods) <= room.pod_count and all(amount <= room.amounts.get(column, 0) for column, amount in self._used.items())

    def add(self, trial: Trial, pod: Pod, choices_C: Any, requirements: Requirements) -> None:
        """Take a Pod, and keep only these choices."""
        self.choices_C, self.requirements = choices_C, requirements
        self.pods.append(pod)
        if self._gpus is not None:
            self._free = self._free_with(pod)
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
