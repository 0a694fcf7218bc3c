"""Read ``kubectl`` dumps of real clusters and files from ``Cluster.save``, fill in missing objects, and load them into a simulation.

A dump is restored into the store before the components start. Creating its objects through the API would change uids, times and statuses,
and start rollouts. Templates stay as dumped. To reproduce what the real cluster's webhooks did, an admission plugin takes the difference
between a workload's template and its dumped Pods, and applies it to each new Pod by a three-way merge. That needs no list of known fields.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from kubesim.snapshot.model import Snapshot, SnapshotError

if TYPE_CHECKING:
    from kubesim.snapshot.read import read_snapshot

__all__ = ["Snapshot", "SnapshotError", "read_snapshot"]


def __getattr__(name: str) -> object:
    """Import the reader at its first use, since most clusters start without a dump."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.read"), name)
