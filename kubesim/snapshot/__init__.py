"""Dumps of real clusters and saved clusters: read them, fill in what they lack, and restore them into a store."""

from kubesim.snapshot.model import Snapshot, SnapshotError
from kubesim.snapshot.read import read_snapshot

__all__ = ["Snapshot", "SnapshotError", "read_snapshot"]
