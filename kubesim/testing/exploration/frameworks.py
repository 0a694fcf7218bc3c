"""Recognizes the requests that the operator framework kopf sends itself, and two failures of kopf that no handler can prevent.

kubesim's ``explore`` reruns a test of an operator with faults injected into its API requests. It reports those two failures as warnings
and not as violations, since the user cannot fix them.
"""

from typing import Any

from kubesim.faults.interceptor import RequestInfo
from kubesim.hosting.cluster.progress import IGNORED_METADATA
from kubesim.types import Object

KOPF_AGENT = "kopf/"
LOST_FINALIZER = "kopf-lost-finalizer-patch"
SPLIT_STATUS = "kopf-split-status-patch"
# The texts of the warnings. "Is not tried" means that ``explore`` injects no crash between those two writes.
EXPLANATIONS = {
    LOST_FINALIZER: "if the response to its finalizer patch is lost, kopf skips the handlers until the object changes again",
    SPLIT_STATUS: "kopf marks a handler as done before it stores the handler's status; a crash between loses that status, and is not tried",
}


def is_kopf(request: RequestInfo) -> bool:
    """Whether kopf itself sent a request, and not a handler's client."""
    return request.agent.startswith(KOPF_AGENT)


def adds_finalizer(before: Object, after: Object) -> bool:
    """Whether a write added a finalizer."""
    return bool({*after["metadata"].get("finalizers", ())} - {*before["metadata"].get("finalizers", ())})


def is_bookkeeping(before: Object, after: Object) -> bool:
    """Whether a write changed only finalizers and kopf's record of its progress."""
    return _without_bookkeeping(before) == _without_bookkeeping(after)


def _without_bookkeeping(obj: Object) -> Object:
    """Return an object without its finalizers, kopf's annotations, ``status.kopf``, and the metadata that changes with each write."""
    metadata = {key: value for key, value in obj["metadata"].items() if key not in (*IGNORED_METADATA, "finalizers")}
    metadata["annotations"] = {key: value for key, value in metadata.get("annotations", {}).items() if not _is_progress(key, value)}
    status: Any = obj.get("status") or {}
    return {**obj, "metadata": metadata, "status": {**status, "kopf": None} if isinstance(status, dict) else status}


def _is_progress(key: str, value: str) -> bool:
    """Whether an annotation is kopf's own. A handler's progress record may have any key, so it is recognized by its JSON value."""
    return "kopf" in key or key.endswith(("/last-handled-configuration", "/touch-dummy")) or value.startswith('{"started":')


class SplitPatches:
    """Finds the intervals in which kopf has patched an object, but not yet its status. A crash in such an interval loses the status.

    Attributes:
        spans: The numbers of the requests after which a crash would lose a status. If request 7 patches an object and request 9 its
            status, the span is ``range(7, 9)``.
    """

    def __init__(self) -> None:
        self.spans: list[range] = []
        # The intervals that have begun and not ended, by object and user. Each has the request number of the object's patch, and whether a
        # fault hit that patch, in which case the next patch of the object is its retry.
        self._patches: dict[tuple[str, ...], tuple[int | None, bool]] = {}

    def on_patch(self, request: RequestInfo, number: int, has_fault: bool) -> None:
        """Record one of kopf's patches, which is request ``number`` of the run. ``has_fault`` is true if a fault was injected into it."""
        key = request[1:5]  # resource, namespace, name and user
        object_patch_number, is_retry = self._patches.pop(key, (None, False))
        if not request.subresource:  # a patch of the object starts an interval; a retry keeps the first attempt's number
            self._patches[key] = (object_patch_number if is_retry else number), has_fault
        elif object_patch_number is not None:  # a patch of the status ends the interval
            self.spans.append(range(object_patch_number, number))
            if has_fault:  # kopf retries the status patch, so the interval continues
                self._patches[key] = object_patch_number, False
