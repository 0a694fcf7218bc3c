"""Which Pods the EndpointSlices list as ready. kube-proxy sends traffic to no others."""

from kubesim.types import Object

SLICES = "endpointslices.discovery.k8s.io"


class ReadyEndpoints:
    """The uids of the Pods that have a ready endpoint in some EndpointSlice."""

    def __init__(self) -> None:
        # The slice's uid -> its endpoints by ``id``. A write shares the unchanged endpoints, so only the others need to be read.
        self._by_slice: dict[str, dict[int, Object]] = {}
        self.counts: dict[str, int] = {}  # a Pod's uid -> how many ready endpoints it has

    def observe(self, slice_: Object, is_removed: bool) -> list[str]:
        """Take in a write of a slice, and return the uids of the Pods whose ready endpoint is new or has changed, sorted."""
        endpoints = () if is_removed else slice_.get("endpoints") or ()
        before, after = self._by_slice.pop(slice_["metadata"]["uid"], {}), dict(zip(map(id, endpoints), endpoints))
        if after:
            self._by_slice[slice_["metadata"]["uid"]] = after
        counts, added = self.counts, []
        for key in before.keys() ^ after.keys():
            endpoint = after.get(key) or before.get(key) or {}
            uid = (endpoint.get("targetRef") or {}).get("uid")
            if not uid or (endpoint.get("conditions") or {}).get("ready") is False:
                continue
            if key in after:
                counts[uid] = counts.get(uid, 0) + 1
                added.append(uid)
            elif counts[uid] > 1:
                counts[uid] -= 1
            else:
                del counts[uid]
        return sorted(added)
