"""Read ``kubectl`` dumps of real clusters and files from ``Cluster.save``, fill in missing objects, and load them into a simulation."""

from kubesim.snapshot.model import Snapshot, SnapshotError
from kubesim.snapshot.read import read_snapshot

__all__ = ["Snapshot", "SnapshotError", "read_snapshot"]
