"""Which Pods the EndpointSlices list as ready. kube-proxy sends traffic to no others."""

from kubesim.types import Object

SLICES = "endpointslices.discovery.k8s.io"


class ReadyEndpoints:
    """The uids of the Pods that have a ready endpoint in some EndpointSlice."""

    def __init__(self) -> None:
        self._by_slice: dict[str, set[str]] = {}  # by the slice's uid
        self._slice_counts: dict[str, int] = {}  # by the Pod's uid

    def __contains__(self, uid: str) -> bool:
        return uid in self._slice_counts

    def observe(self, slice_: Object, is_removed: bool) -> list[str]:
        """Take in a write of a slice, and return the uids of the Pods that it adds, sorted. O(its endpoints)."""
        before = self._by_slice.pop(slice_["metadata"]["uid"], set())
        after = set() if is_removed else _ready_uids(slice_)
        if after:
            self._by_slice[slice_["metadata"]["uid"]] = after
        counts = self._slice_counts
        for uid in before - after:
            counts[uid] -= 1
            if not counts[uid]:
                del counts[uid]
        added = sorted(after - before)
        for uid in added:
            counts[uid] = counts.get(uid, 0) + 1
        return added


def _ready_uids(slice_: Object) -> set[str]:
    endpoints = slice_.get("endpoints") or ()
    try:  # the controller's slices have all these fields
        return {each["targetRef"]["uid"] for each in endpoints if each["conditions"]["ready"]}
    except (KeyError, TypeError):
        ready = (each for each in endpoints if (each.get("conditions") or {}).get("ready") is not False)
        return {uid for each in ready if (uid := (each.get("targetRef") or {}).get("uid"))}
