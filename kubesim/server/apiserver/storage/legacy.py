"""Upgrade a ``--data-dir`` that kubesim 0.1.0 wrote to the current format (see ``journal.py``).

The old format has ``N.snapshot``, which is JSON without a version or checksum, and ``N.log`` with the changes since that snapshot.
"""

import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import orjson

from kubesim.etcd import wal
from kubesim.kernel.time import parse_time
from kubesim.server.datadir.directory import BadDataDir, Directory

NUMBER_GLOB = "[0-9]" * 8


def upgrade(directory: Directory, save: Callable[[list[Any], int, int], object]) -> None:
    """If the directory has the old format, call ``save(records, revision, time_ns)`` and rename the old files to ``*.bak``.

    A snapshot in the current format takes precedence over the old files, so a crash at any point is safe. Raises BadDataDir, OSError.
    """
    snapshots = sorted(directory.path.glob(f"{NUMBER_GLOB}.snapshot"))
    if not snapshots or directory.snapshots():
        return
    try:
        records, revision = _read(snapshots[-1])
        time_ns = max((_latest_timestamp_ns(record[1]) for record in records), default=0)
    except (ValueError, KeyError, TypeError, wal.Corrupt) as error:
        raise BadDataDir(f"{snapshots[-1]} or its log is damaged: {error}") from None
    save(records, revision, time_ns)
    for path in (*snapshots, *directory.path.glob(f"{NUMBER_GLOB}.log")):
        path.rename(f"{path}.bak")


def _read(path: Path) -> tuple[list[Any], int]:
    """Apply the log to an old snapshot, and return the resulting records and revision.

    A record is [key, value, create revision, mod revision, version, lease, sub], where ``sub`` is its index within its revision.
    """
    snapshot = orjson.loads(path.read_bytes())
    log = path.with_suffix(".log")
    records = {record[0]: record for record in snapshot["records"]}
    last_revision = snapshot["revision"]
    sub = 0
    for batch in wal.decode(log.read_bytes() if log.exists() else b"").records:
        for revision, key, lease, value, is_delete in orjson.loads(batch.payload):
            if revision <= snapshot["revision"]:
                continue
            if revision > last_revision + 1:  # 0.1.0 skipped a batch that it could not encode, and then could not open the directory
                print(
                    f"kubesim serve: {log} lacks revisions {last_revision + 1} to {revision - 1}; all others are restored", file=sys.stderr
                )
            sub = sub + 1 if revision == last_revision else 0
            last_revision = revision
            old = records.pop(key, None)
            if not is_delete:
                create_revision = old[2] if old else revision
                version = old[4] + 1 if old else 1
                records[key] = [key, value, create_revision, revision, version, lease, sub]
    return list(records.values()), last_revision


def _latest_timestamp_ns(value: Any) -> int:
    """Return the latest time that the server wrote into an object. The clock resumes from it, since the old format has no clock."""
    metadata = value.get("metadata", {}) if isinstance(value, dict) else {}
    times = [metadata.get("creationTimestamp")]
    if "apiserver.kubernetes.io/identity" in metadata.get("labels", ()):  # the apiserver's own Lease
        times.append(value.get("spec", {}).get("renewTime"))
    return max((parse_time(text) for text in times if text), default=0)
