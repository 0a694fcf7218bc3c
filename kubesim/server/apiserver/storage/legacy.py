"""Upgrade a data directory of kubesim 0.1.0: ``N.snapshot`` (JSON without version or checksum) and ``N.log`` (the changes since)."""

import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import orjson

from kubesim.etcd import wal
from kubesim.kernel.time import parse_time
from kubesim.server.datadir.directory import BadDataDir, Directory

NUMBERED = "[0-9]" * 8


def upgrade(directory: Directory, save: Callable[[list[Any], int, int], object]) -> None:
    """If the directory has the old format, call ``save(records, revision, time_ns)`` and rename the old files to ``*.bak``.

    A current snapshot takes precedence over the old files, so a crash at any point is safe. Raises BadDataDir, OSError.
    """
    snapshots = sorted(directory.path.glob(f"{NUMBERED}.snapshot"))
    if not snapshots or directory.snapshots():
        return
    try:
        records, revision = _read(snapshots[-1])
        time_ns = max((_written_ns(record[1]) for record in records), default=0)
    except (ValueError, KeyError, TypeError, wal.Corrupt) as error:
        raise BadDataDir(f"{snapshots[-1]} or its log is damaged: {error}") from None
    save(records, revision, time_ns)
    for path in (*snapshots, *directory.path.glob(f"{NUMBERED}.log")):
        path.rename(f"{path}.bak")


def _read(path: Path) -> tuple[list[Any], int]:
    snapshot, log = orjson.loads(path.read_bytes()), path.with_suffix(".log")
    records = {record[0]: record for record in snapshot["records"]}
    last, sub = snapshot["revision"], 0
    for batch in wal.decode(log.read_bytes() if log.exists() else b"").records:
        for revision, key, lease, value, is_delete in orjson.loads(batch.payload):
            if revision <= snapshot["revision"]:
                continue
            if revision > last + 1:  # 0.1.0 skipped a batch that it could not encode, and then could not open the directory
                print(f"kubesim serve: {log} lacks revisions {last + 1} to {revision - 1}; all others are restored", file=sys.stderr)
            last, sub = revision, sub + 1 if revision == last else 0
            old = records.pop(key, None)
            if not is_delete:
                records[key] = [key, value, old[2] if old else revision, revision, old[4] + 1 if old else 1, lease, sub]
    return list(records.values()), last


def _written_ns(value: Any) -> int:
    """The latest server-written timestamp in a value. The old format did not store the clock."""
    metadata = value.get("metadata", {}) if isinstance(value, dict) else {}
    times = [metadata.get("creationTimestamp")]
    if "apiserver.kubernetes.io/identity" in metadata.get("labels", ()):
        times.append(value.get("spec", {}).get("renewTime"))
    return max((parse_time(text) for text in times if text), default=0)
