"""GpuDevices: assign Pods to individual GPUs, so that a Pod which requests a fraction of a GPU gets it on a single device.

Kubernetes has no such plugin. kubesim enables it to replay a recorded trace of jobs that has fractional GPU requests (*shares*). Amounts
are thousandths of a GPU, and ``WHOLE`` is one full GPU. A Pod's request is a pair: (whole GPUs, thousandths of one shared GPU). Its
*need* is the request as one number of thousandths, ``whole * WHOLE or milli``: the share counts only if no whole GPU is requested.

The scheduler's node table keeps the free amounts in arrays (``table.gpus``), which ``filter`` reads. ``free_row`` and ``reserve`` compute
the same in plain Python, as the reference for those arrays and for the Cython scheduling cycle.

Array suffixes give shapes: K requested rows, G GPUs of the largest node, N all rows, R resources. ``pod.facts`` is a Pod's parsed spec.
"""

from collections.abc import Hashable, Mapping, Sequence

import numpy as np

from kubesim._core.scheduler.scan import Step
from kubesim._core.scheduler.steps import MinimumFilter
from kubesim.api.gpus import GPU, WHOLE, devices_annotation, devices_of, share_of
from kubesim.apiserver.requests import Request, bind
from kubesim.scheduler.framework import contract
from kubesim.scheduler.framework.contract import SKIP, ClusterEvent, Hint, Plugin, Prepared, Rejection, Scope, Skip
from kubesim.scheduler.state import DomainCache, Ints, PodInfo, RowsOrAll

NO_FREE_GPU = Rejection(contract.UNSCHEDULABLE, ("node(s) had no GPU with enough free",))


def demand(pod: PodInfo) -> tuple[int, int]:
    """Return a Pod's request, (whole GPUs, thousandths of one GPU), read from its resource requests and its labels."""
    return pod.facts.requests.real.get(GPU, 0), share_of(pod.labels)  # ``real``: without the default requests that scoring assumes


class GpuDevices(Plugin):
    """Filters nodes by what is free on each GPU, and writes the chosen GPUs on the Pod. It scores nothing.

    A subclass can add a score from ``free`` and override ``choose_shared``. A replay then uses it in place of this class.
    """

    name = "GpuDevices"
    extends = frozenset({"preFilter", "filter", "reserve", "bind"})
    filter_scope = score_scope = Scope.ROW

    def free(self, rows: RowsOrAll) -> Ints:
        """Return the free thousandths (K, G) of each GPU of these rows; 0 where a node has fewer GPUs."""
        return self.table.gpu_free(rows)

    def free_row(self, row: int, without: str = "") -> list[int]:
        """Return the free thousandths of each GPU of one row, leaving out the Pod with the uid ``without``."""
        column = self.table.column(GPU)
        free = [WHOLE] * int(self.table.allocatable_NR[row, column])
        unassigned = []  # the amounts of Pods without assigned GPUs: nominated Pods, and those bound without this plugin
        for pod in self.table.pods[row].values():
            if pod.uid == without:
                continue
            devices, amount = pod.gpus or _annotated_gpus(pod)  # the indexes of its GPUs, and the thousandths that it takes of each
            for device in devices:
                if device < len(free):  # the node may have lost GPUs, or be gone
                    free[device] -= amount
            if amount and not devices:
                whole, _ = demand(pod)
                unassigned += [amount] * (whole or 1)
        if not free:
            return free
        for amount in unassigned:
            # Charge the fullest GPU that has enough free, or the emptiest one if none has.
            device = free.index(min((remaining for remaining in free if remaining >= amount), default=max(free)))
            free[device] = max(free[device] - amount, 0)
        return free

    def signature(self, pod: PodInfo) -> Hashable:
        return self.table.gpus.request(pod)

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        return Prepared(self.table.gpus.request(pod)) if self.concerns(pod) else SKIP

    def filter(self, state: tuple[int, int], rows: RowsOrAll) -> Ints:
        """Return 1 for each row on which the request does not fit, and 0 for the others."""
        whole, milli = state
        # ``gpus.largest()`` has the largest need that fits on each node; see ``_largest_request``.
        largest_request_K = self.table.take(self.table.gpus.largest(), rows)
        return (largest_request_K < (whole * WHOLE or milli)).astype(np.int64)

    def group_filters(self, pod: PodInfo, domains: DomainCache) -> Sequence[Step] | None:
        """Return the same filter as a step for the Cython scheduling code."""
        need = self.table.gpus.need(pod)  # in thousandths
        return (MinimumFilter(self.table.gpus.largest(), need),) if need else ()

    def filter_row(self, state: tuple[int, int], row: int) -> int:
        whole, milli = state
        return int(_largest_request(self.free_row(row)) < (whole * WHOLE or milli))

    def rejection(self, state: tuple[int, int], code: int) -> Rejection:
        return NO_FREE_GPU

    def concerns(self, pod: PodInfo) -> bool:
        return self.table.gpus.need(pod) > 0

    def choose_shared(self, pod: PodInfo, row: int, free: list[int]) -> int:
        """Return the fullest GPU on which a share fits. The node table already counts the Pod, but ``free`` does not."""
        milli = self.table.gpus.share(pod)
        return free.index(min(remaining for remaining in free if remaining >= milli))

    def reserve(self, pod: PodInfo, row: int) -> Rejection | None:
        if not self.table.alive_N[row]:  # the node was deleted, and Reserve is only being repeated to rebuild the state of a Pod on it
            return None
        whole, milli = self.table.gpus.request(pod)
        free = self.free_row(row, without=pod.uid)
        if _largest_request(free) < (whole * WHOLE or milli):
            return NO_FREE_GPU
        if self.table.reserved_gpus is not None:
            free_of_reserved = [remaining * (device in self.table.reserved_gpus.get(row, ())) for device, remaining in enumerate(free)]
            free = free_of_reserved if _largest_request(free_of_reserved) >= (whole * WHOLE or milli) else free
        if whole:
            pod.gpus = tuple(device for device, remaining in enumerate(free) if remaining == WHOLE)[:whole], WHOLE
        elif milli:
            pod.gpus = (self.choose_shared(pod, row, free),), milli
        self.table.rows.touch(row)  # marks the row as changed
        return None

    def unreserve(self, pod: PodInfo, row: int) -> None:
        pod.gpus = None
        self.table.rows.touch(row)

    def bind(self, pod: PodInfo, row: int) -> Request | None:
        if pod.gpus is None:
            return None
        request = bind(pod.namespace, pod.name, pod.uid, self.table.names[row] or "")
        request.obj["metadata"]["annotations"] = devices_annotation(pod.gpus[0])
        return request

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return dict.fromkeys((contract.ASSIGNED_POD_DELETE, contract.NODE_ADD, contract.NODE_ALLOCATABLE), contract.always)


def _annotated_gpus(pod: PodInfo) -> tuple[tuple[int, ...], int]:
    """The devices in the annotation of a Pod that this scheduler did not bind, and the thousandths that it takes of each."""
    whole, milli = demand(pod)
    devices = devices_of(pod.obj) if whole or milli else ()
    return devices, WHOLE if whole else milli


def _largest_request(free: list[int]) -> int:
    """Return the largest request that fits, in thousandths: all unused GPUs together, or else the largest remainder of a shared GPU."""
    return free.count(WHOLE) * WHOLE or max([0, *free])


PLUGIN = GpuDevices
