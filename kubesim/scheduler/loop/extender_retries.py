"""Retry the Pods that an extender has rejected after the updates for which no plugin waits.

An extender cannot say what it waits for, so any cluster event retries those Pods. For example, an extender for shared GPUs may read
the annotations of nodes and Pods. A scheduler without extenders never looks at such updates.

If a call fails instead, its Pod is retried after each back-off. ``extender_failures`` lists those Pods.

Upstream: pkg/scheduler/framework/events.go, pkg/scheduler/backend/queue/scheduling_queue.go (Update).
"""

from typing import NamedTuple

from kubesim._core.scheduler.waiting import ERROR_BACKOFF
from kubesim.scheduler.framework.extender import NODE_OR_POD_UPDATE
from kubesim.scheduler.loop.scheduling_loop import SchedulingLoop
from kubesim.scheduler.state import is_terminal
from kubesim.types import Object

# These change with each write of the status, also with the scheduler's own report of the rejection.
BOOKKEEPING = {"resourceVersion": None, "managedFields": None}


class ExtenderFailure(NamedTuple):
    """A Pod's last attempt, which a failed call of an extender has ended. ``pod`` is its ``namespace/name``."""

    pod: str
    message: str
    time_ns: int


def extender_failures(loop: SchedulingLoop) -> list[ExtenderFailure]:
    """Return the Pods that are backing off after an error, or none if one of those errors is not an extender's. O(pending Pods)."""
    if loop.batches.is_stopped:
        return []
    failures = []
    for uid, queued in loop.queue.pods.items():
        if queued.place != ERROR_BACKOFF:
            continue
        extenders = loop.engine.frameworks[queued.info.facts.scheduler_name].extenders
        message = next((each.errors_by_pod[uid] for each in extenders if uid in each.errors_by_pod), None)
        if message is None:
            return []
        failures.append(ExtenderFailure(queued.info.key, message, queued.timestamp_ns))
    return failures


def forget_deleted_pod(loop: SchedulingLoop, old: Object | None, new: Object | None) -> None:
    """Drop the extenders' errors of a Pod that is gone."""
    if old is not None and new is None:
        for framework in loop.engine.frameworks.values():
            for extender in framework.extenders:
                extender.errors_by_pod.pop(old["metadata"]["uid"], None)


def retry_after_node_update(loop: SchedulingLoop, old: Object | None, new: Object | None) -> None:
    """Retry all those Pods if a node's annotations have changed."""
    if old is not None and new is not None and old["metadata"].get("annotations") != new["metadata"].get("annotations"):
        loop.on_cluster_event(NODE_OR_POD_UPDATE, old, new)


def retry_after_pod_update(loop: SchedulingLoop, old: Object | None, new: Object | None) -> None:
    """Retry all those Pods after any update of a bound Pod. The update of a pending Pod retries only that Pod."""
    if old is None or new is None or is_terminal(new):
        return
    if old["spec"].get("nodeName"):
        loop.on_cluster_event(NODE_OR_POD_UPDATE, old, new)
        return
    queued = loop.queue.get(new["metadata"]["uid"])
    if queued is None:
        return
    extenders = loop.engine.frameworks[queued.info.facts.scheduler_name].extenders
    if not any(extender.name in queued.plugins for extender in extenders):
        return
    is_edited = old["spec"] != new["spec"] or old["metadata"] | BOOKKEEPING != new["metadata"] | BOOKKEEPING
    # Upstream retries the Pod after each new message in its status. Here only the first counts, since an extender whose message
    # keeps changing would never let time pass.
    if is_edited or queued.attempts == 1:
        loop.queue.update(queued.info, [NODE_OR_POD_UPDATE], old, loop.kernel.now_ns)
        loop.wakeup.set()
