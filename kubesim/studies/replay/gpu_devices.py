"""The scheduler plugin that keeps a share of a GPU on one device. A replay enables it when the trace has such shares.

Dimension key: N rows of the node table, K requested rows, G GPUs of the largest node.
"""

from collections.abc import Hashable, Mapping, Sequence
from typing import Any

import numpy as np

from kubesim._core.scheduler.scan import Step
from kubesim._core.scheduler.steps import AtLeast
from kubesim.api.gpus import DEVICES_ANNOTATION, GPU, WHOLE, devices_of, share_of
from kubesim.apiserver.requests import Request, bind
from kubesim.scheduler import Plugin
from kubesim.scheduler.framework import contract
from kubesim.scheduler.framework.contract import SKIP, ClusterEvent, Handle, Hint, Prepared, Rejection, Scope, Skip
from kubesim.scheduler.state.pod_facts import PodInfo

NO_ROOM = Rejection(contract.UNSCHEDULABLE, ("node(s) had no GPU with enough free",))


def demand(pod: PodInfo) -> tuple[int, int]:
    """Return a Pod's (whole GPUs, thousandths of one GPU)."""
    return pod.facts.requests.real.get(GPU, 0), share_of(pod.labels)


class GpuDevices(Plugin):
    """Filters nodes by what is free on each GPU, and writes the chosen GPUs on the Pod. It scores nothing.

    A subclass can add a score from ``free`` and override ``choose_shared``. A replay then uses it in place of this class.
    """

    name = "GpuDevices"
    extends = frozenset({"preFilter", "filter", "reserve", "bind"})
    filter_scope = score_scope = Scope.ROW

    def __init__(self, arguments: Mapping[str, Any], handle: Handle) -> None:
        super().__init__(arguments, handle)
        self._free_NG = np.zeros((0, 1), np.int64)
        self._largest_N = np.zeros(0)
        self._steps: dict[int, tuple[Step]] = {}  # by the thousandths needed
        self._positions = (-1, -1)  # in the node table's two change logs

    def free(self, rows: Any) -> Any:
        """Return the free thousandths (K, G) of each GPU of these rows; 0 where a node has fewer GPUs."""
        self._refresh()
        return self.table.take(self._free_NG, rows)

    def free_row(self, row: int, without: str = "") -> list[int]:
        """Return the free thousandths of each GPU of one row, leaving out the Pod with the uid ``without``."""
        column = self.table.column(GPU)
        free = [WHOLE] * int(self.table.allocatable_NR[row, column])
        unassigned = []  # nominated, or bound without this plugin
        for pod in self.table.pods[row].values():
            if pod.uid == without:
                continue
            devices, amount = pod.gpus or _written(pod)
            for device in devices:
                if device < len(free):  # the node may have lost GPUs, or be gone
                    free[device] -= amount
            if amount and not devices:
                unassigned += [amount] * (demand(pod)[0] or 1)
        for amount in unassigned if free else ():
            device = free.index(min((left for left in free if left >= amount), default=max(free)))
            free[device] = max(free[device] - amount, 0)
        return free

    def _refresh(self) -> None:
        table = self.table
        positions = (table.node_log.end, table.pod_log.end)
        if positions == self._positions:
            return
        changed: Any = table.changed_rows(*self._positions)
        if changed is None or len(self._free_NG) < table.capacity:
            self._free_NG, self._largest_N = np.zeros((table.capacity, 1), np.int64), np.zeros(table.capacity)
            self._steps.clear()
            changed = range(table.row_count)
        for row in changed:
            free = self.free_row(row)
            missing = self._free_NG.shape[1] - len(free)
            if missing < 0:
                self._free_NG = np.pad(self._free_NG, ((0, 0), (0, -missing)))
            self._free_NG[row], self._largest_N[row] = free + [0] * missing, _largest(free)
        self._positions = positions

    def signature(self, pod: PodInfo) -> Hashable:
        return demand(pod)

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        return Prepared(demand(pod)) if self.concerns(pod) else SKIP

    def filter(self, state: tuple[int, int], rows: Any) -> Any:
        self._refresh()
        return (self.table.take(self._largest_N, rows) < (state[0] * WHOLE or state[1])).astype(np.int64)

    def group_filters(self, pod: PodInfo, domains: Any) -> Sequence[Step] | None:
        whole, milli = demand(pod)
        if not (whole or milli):
            return ()
        self._refresh()
        needed = whole * WHOLE or milli
        return self._steps.get(needed) or self._steps.setdefault(needed, (AtLeast(self._largest_N, needed),))

    def filter_row(self, state: tuple[int, int], row: int) -> int:
        return int(_largest(self.free_row(row)) < (state[0] * WHOLE or state[1]))

    def rejection(self, state: Any, code: int) -> Rejection:
        return NO_ROOM

    def concerns(self, pod: PodInfo) -> bool:
        return pod.facts.requests.real.get(GPU, 0) > 0 or share_of(pod.labels) > 0

    def choose_shared(self, pod: PodInfo, row: int, free: list[int]) -> int:
        """Return the GPU for a share: the fullest one that has room. The node table already counts the Pod; ``free`` does not."""
        return free.index(min(left for left in free if left >= demand(pod)[1]))

    def reserve(self, pod: PodInfo, row: int) -> Rejection | None:
        (whole, milli), free = demand(pod), self.free_row(row, without=pod.uid)
        if _largest(free) < (whole * WHOLE or milli):
            return NO_ROOM
        if whole:
            pod.gpus = tuple(device for device, left in enumerate(free) if left == WHOLE)[:whole], WHOLE
        elif milli:
            pod.gpus = (self.choose_shared(pod, row, free),), milli
        return None

    def unreserve(self, pod: PodInfo, row: int) -> None:
        pod.gpus = None

    def bind(self, pod: PodInfo, row: int) -> Request | None:
        if pod.gpus is None:
            return None
        request = bind(pod.namespace, pod.name, pod.uid, self.table.names[row] or "")
        request.obj["metadata"]["annotations"] = {DEVICES_ANNOTATION: ",".join(map(str, pod.gpus[0]))}
        return request

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return dict.fromkeys((contract.ASSIGNED_POD_DELETE, contract.NODE_ADD, contract.NODE_ALLOCATABLE), contract.always)


def _written(pod: PodInfo) -> tuple[tuple[int, ...], int]:
    """The devices in the annotation of a Pod that this scheduler did not bind, and the thousandths that it takes of each."""
    whole, milli = demand(pod)
    return devices_of(pod.obj) if whole or milli else (), WHOLE if whole else milli


def _largest(free: list[int]) -> int:
    """The largest demand that fits, in thousandths: all unused GPUs, or else the largest rest of a shared one."""
    return free.count(WHOLE) * WHOLE or max(free, default=0)
