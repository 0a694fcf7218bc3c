"""Read and write kubesim's snapshot files: a Kubernetes List in JSON, with a versioned header under the key ``kubesim``.

There are two types: ``kubesim snapshot`` writes a dump of a real cluster, and ``Cluster.save`` writes a simulated cluster. Every release
must be able to read every earlier format. The header of format 1 has these fields:

- ``format``, and the ``version`` of kubesim that wrote the file. ``type`` is "dump" or "cluster".
- ``kinds``: those that were listed, including those without objects; null means all.
- ``warnings``: to be repeated when the file is loaded.
- Of a saved cluster: the ``count`` of its objects, and the attributes of ``Snapshot`` under their own names, such as ``now_ns``,
  ``revision``, ``options``, ``down_nodes`` and ``held``. Older files lack ``external_admission`` and ``release``, and
  the ``OPTIONAL_FIELDS`` are left out if they are empty.
"""

import gzip
from collections.abc import Iterable, Sequence
from contextlib import nullcontext
from dataclasses import asdict
from pathlib import Path
from typing import Any

import orjson

from kubesim._base.output import replacing
from kubesim.api.release import Release
from kubesim.snapshot.collecting import HEADER
from kubesim.snapshot.model import Snapshot, SnapshotError
from kubesim.types import Object
from kubesim.version import VERSION

FORMAT = 1
DUMP = "dump"
CLUSTER = "cluster"
# The attributes of ``Snapshot`` that are copied to and from the header of a saved cluster. Sets are written as sorted lists.
VALUE_FIELDS = ("now_ns", "revision", "service_cidr", "options", "unsaved_options", "expected_pods", "warnings")
SET_FIELDS = ("held", "absent_owners", "replaced_owners", "down_nodes")
OPTIONAL_FIELDS = ("simulated_pressure", "autoscaler_timers", "faults", "control_plane", "draws")


def write_cluster(path: str | Path, snapshot: Snapshot) -> None:
    """Write the snapshot of a simulated cluster. Raises SnapshotError."""
    objects = snapshot.every_object()
    header = {"type": CLUSTER, "count": len(objects), "kinds": None if snapshot.kinds is None else sorted(snapshot.kinds)}
    header |= {name: getattr(snapshot, name) for name in VALUE_FIELDS}
    header |= {name: sorted(getattr(snapshot, name)) for name in SET_FIELDS}
    header["release"] = {name: value for name, value in asdict(snapshot.release).items() if name != "given"}  # format 1 has no such field
    header["external_admission"] = snapshot.external_admission
    header |= {name: getattr(snapshot, name) for name in OPTIONAL_FIELDS if getattr(snapshot, name)}
    write_list(path, objects, header)


def write_list(path: str | Path, objects: Iterable[Object], header: Object) -> None:
    """Write a List with one object per line, gzipped if the name ends in .gz. An existing file is replaced only once the new one is
    complete.

    ``header`` is written last, so a generator passed as ``objects`` may still update it. Raises SnapshotError.
    """
    location = Path(path).expanduser()
    try:
        with (
            replacing(location, is_private=True) as raw,
            gzip.GzipFile("", "wb", compresslevel=4, fileobj=raw, mtime=0) if location.suffix == ".gz" else nullcontext(raw) as file,
        ):
            file.write(b'{"apiVersion":"v1","kind":"List","items":[')
            for index, obj in enumerate(objects):
                separator = b",\n" if index else b"\n"
                # Every line starts with the kind, because ``parsing.py`` splits a long List where its first key recurs.
                file.write(separator + orjson.dumps({"kind": obj["kind"], **obj}))
            file.write(b'\n],"%b":%b}\n' % (HEADER.encode(), orjson.dumps({"format": FORMAT, "version": VERSION, **header})))
    except OSError as error:
        raise SnapshotError(f"{path}: cannot be written: {error.strerror}") from None


def read_headers(snapshot: Snapshot, headers: Sequence[Any], kinds: set[str]) -> bool:
    """Copy the information in the files' headers into ``snapshot``. ``kinds`` are the kinds that were found in the files.

    Return True for a saved cluster, which is complete, and False for a dump, whose gaps the caller must fill. Raises SnapshotError.
    """
    snapshot.kinds = kinds - {""}  # a generic List adds "" as the kind of its items
    for header in headers:
        if header.get("format") != FORMAT:
            found = f"format {header.get('format')} of kubesim {header.get('version')}"
            raise SnapshotError(f"{snapshot.source}: the file is in {found}; this release reads format {FORMAT}")
        if header["type"] == CLUSTER:
            _read_cluster(snapshot, header)
            return True
        snapshot.kinds.update(header["kinds"])
        snapshot.warnings += header["warnings"]
    return False


def _read_cluster(snapshot: Snapshot, header: Object) -> None:
    count = sum(map(len, snapshot.objects.values()))
    if count != header["count"]:
        raise SnapshotError(f"{snapshot.source}: {count} objects where {header['count']} were saved; expected the saved cluster alone")
    for name in VALUE_FIELDS:
        setattr(snapshot, name, header[name])
    for name in SET_FIELDS:
        setattr(snapshot, name, set(header[name]))
    snapshot.external_admission = header.get("external_admission", [])  # earlier releases did not write it
    for name in OPTIONAL_FIELDS:
        setattr(snapshot, name, header.get(name, {}))
    if snapshot.autoscaler_timers != {} and not _are_valid_timers(snapshot.autoscaler_timers):
        expected = "whole nanoseconds in loop_ns, occupancy_ns and, by node, last_pod_events_ns"
        raise SnapshotError(f"{snapshot.source}: {HEADER}.autoscaler_timers is damaged; expected {expected}. Remove it to start them again")
    if snapshot.draws != {} and not _are_valid_draws(snapshot.draws):
        raise SnapshotError(f"{snapshot.source}: {HEADER}.draws is damaged. Remove it to draw the run times of containers again")
    if release := header.get("release"):  # up to 0.6.0, every cluster had the default one
        without_gates = Release(**release | {"gates": ()})
        snapshot.release = without_gates.with_gates(dict(release["gates"]))  # JSON has turned their tuples into lists
    snapshot.kinds = None if header["kinds"] is None else set(header["kinds"])


def _are_valid_draws(draws: Any) -> bool:
    """Whether a value has the form of ``Snapshot.draws``."""
    try:
        pods = draws["pods"].values()
        words = [draws["seed_offset"], *draws["counts"].values(), *(pod.get("seed", 0) for pod in pods)]
        for pod in pods:
            for restarts, end_ns, code, _run_for, _codes, _crashes in pod.get("exits", {}).values():
                words += (restarts, 0 if end_ns is None else 2 * end_ns, abs(code))  # a time has 63 bits
    except AttributeError, LookupError, TypeError, ValueError:
        return False
    return all(type(each) is int and 0 <= each < 2**64 for each in words)


def _are_valid_timers(timers: object) -> bool:
    """Whether a value has the form of Karpenter's ``saved_timers``."""
    if not isinstance(timers, dict) or not isinstance(timers.get("last_pod_events_ns"), dict):
        return False
    times = (timers.get("loop_ns"), timers.get("occupancy_ns"), *timers["last_pod_events_ns"].values())
    return all(type(each) is int and abs(each) < 2**63 for each in times)
