"""Read ResourceClaims, and keep the scheduler's own allocations in its cache while the watch is behind them.

Upstream: plugins/dynamicresources/dra_manager.go (the pending allocations), pkg/scheduler/util/assumecache.
"""

from collections.abc import Sequence

from kubesim.scheduler.state.objects import Objects, key_of
from kubesim.types import Object

CLAIMS = "resourceclaims"


def allocation_of(claim: Object) -> Object | None:
    """Return a claim's allocation, or None."""
    return (claim.get("status") or {}).get("allocation") or None


def consumers_of(claim: Object) -> Sequence[Object]:
    """Return a claim's ``reservedFor``."""
    return (claim.get("status") or {}).get("reservedFor") or ()


def is_reserved_for(claim: Object, uid: str) -> bool:
    """Return whether a Pod is among a claim's consumers."""
    return any(consumer.get("uid") == uid for consumer in consumers_of(claim))


def store_update(objects: Objects, old: Object, new: Object) -> None:
    """Store a claim's update from a response or from the watch, unless that would free devices which the scheduler has just taken."""
    cached = objects.get(CLAIMS, key_of(CLAIMS, new))
    if cached is None or cached["metadata"].get("uid") != new["metadata"].get("uid"):
        objects.set(CLAIMS, new)
    elif objects.is_assumed(CLAIMS, cached) and not allocation_of(new):
        objects.set_original(CLAIMS, new)
    elif not _version(old) < _version(new) < _version(cached):  # after a restore of etcd, ``new`` can precede ``old``
        objects.set(CLAIMS, new)


def _version(claim: Object) -> int:
    return int(claim["metadata"].get("resourceVersion") or 0)
