"""Publish the outcomes of a cluster's scheduler: as Events, conditions, nominated nodes and deletions of victims.

Upstream: pkg/scheduler/schedule_one.go (handleSchedulingFailure), framework/preemption/executor.go.
"""

from collections.abc import Callable
from functools import partial

from kubesim._core.scheduler.failure import Failure
from kubesim._core.scheduler.outcomes import Publisher
from kubesim.api.conditions import FALSE, get_condition
from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import Request, patch
from kubesim.client.contract import Link
from kubesim.client.events import SeriesRecorder
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import format_time
from kubesim.scheduler.loop.eviction import PreemptionLog, clear_nomination_request, eviction_requests, preempted_message
from kubesim.scheduler.state import PodInfo
from kubesim.types import Object

EVENT_MESSAGE_BYTES_MAX = 1024
ELLIPSIS = " ..."


class ApiPublisher(Publisher):
    """Publishes through the API client ``link``. ``Scheduler`` sets ``recorders``, the Event recorder of each scheduler name.

    ``on_eviction_failed`` is called with the preemptor if the apiserver refuses to mark or to delete one of its victims.
    Each function in ``on_preempted`` is called with the preemptor, a deleted victim and its node.
    """

    def __init__(self, kernel: Kernel, link: Link, on_eviction_failed: Callable[[PodInfo], object], preemptions: PreemptionLog) -> None:
        self.on_preempted: list[Callable[[PodInfo, PodInfo, str], object]] = [preemptions.add]
        self.on_eviction_failed = on_eviction_failed
        self._kernel = kernel
        self._client = link
        self.recorders: dict[str, SeriesRecorder] = {}

    def bound(self, info: PodInfo, node_name: str) -> None:
        """Record the Event Scheduled."""
        self._recorder(info).event(info.obj, "Normal", "Scheduled", f"Successfully assigned {info.key} to {node_name}", "Binding")

    def skipped(self, info: PodInfo) -> None:
        """Record that a terminating Pod is not scheduled."""
        self._recorder(info).event(info.obj, "Warning", "FailedScheduling", f"skip schedule deleting pod: {info.key}", "Scheduling")

    def failed(self, info: PodInfo, failure: Failure, is_queued: bool) -> None:
        """Record the Event FailedScheduling. If the Pod is back in the scheduling queue, also bring its status up to date."""
        self._recorder(info).event(info.obj, "Warning", "FailedScheduling", truncated(failure.message), "Scheduling")
        if is_queued:
            self._patch_status(info, failure)

    def clear_nomination(self, info: PodInfo) -> None:
        """Remove the nominated node from a Pod's status."""
        self._client.send(clear_nomination_request(info))

    def evict(self, preemptor: PodInfo, victim: PodInfo, node_name: str) -> None:
        """Mark a victim of preemption as disrupted, delete it, and record the Event Preempted."""
        self._continue_eviction(preemptor, victim, node_name, eviction_requests(preemptor, victim, self._kernel.now_ns), outcome={})

    def _continue_eviction(
        self, preemptor: PodInfo, victim: PodInfo, node_name: str, requests: tuple[Request, ...], outcome: Object | ApiError
    ) -> None:
        """Send the next of the remaining ``requests``, unless the previous one has failed."""
        if isinstance(outcome, ApiError):
            if outcome.reason != "NotFound":  # the victim stays, so no event would wake the preemptor
                self.on_eviction_failed(preemptor)
        elif requests:
            self._client.send(requests[0], partial(self._continue_eviction, preemptor, victim, node_name, requests[1:]))
        else:
            for listener in self.on_preempted:
                listener(preemptor, victim, node_name)
            self._recorder(preemptor).event(victim.obj, "Normal", "Preempted", preempted_message(preemptor, node_name), "Preempting")

    def _patch_status(self, info: PodInfo, failure: Failure) -> None:
        status: Object = {}
        old = get_condition(info.obj, "PodScheduled")
        if old is None or (old["status"], old.get("reason"), old.get("message")) != (FALSE, failure.reason, failure.message):
            status["conditions"] = [self._condition(info, old, failure)]
        # ``failure.nominated`` is the new nominated node; "" clears the nomination, and None leaves it unchanged.
        if failure.nominated is not None and failure.nominated != info.nominated_node:
            status["nominatedNodeName"] = failure.nominated or None
        if status:
            metadata = info.obj["metadata"]
            body = {"metadata": {"uid": info.uid}, "status": status}
            self._client.send(patch("pods", metadata["namespace"], metadata["name"], body, "strategic", "status").trusted())

    def _condition(self, info: PodInfo, old: Object | None, failure: Failure) -> Object:
        condition: Object = {"type": "PodScheduled"}
        generation = info.obj["metadata"].get("generation")
        if generation:
            condition["observedGeneration"] = generation
        condition |= {"status": FALSE, "lastProbeTime": None}
        # As upstream, leave out an unchanged time. ``old`` may be stale, and sending its time could move the stored one back.
        if old is None or old["status"] != FALSE or "lastTransitionTime" not in old:
            condition["lastTransitionTime"] = format_time(self._kernel.now_ns)
        return condition | {"reason": failure.reason, "message": failure.message}

    def _recorder(self, info: PodInfo) -> SeriesRecorder:
        return self.recorders[info.facts.scheduler_name]


def truncated(message: str) -> str:
    """Return an Event's message cut to 1024 bytes, as upstream cuts it."""
    encoded = message.encode()
    if len(encoded) <= EVENT_MESSAGE_BYTES_MAX:
        return message
    return encoded[: EVENT_MESSAGE_BYTES_MAX - len(ELLIPSIS)].decode(errors="ignore") + ELLIPSIS
