"""The files that kubesim writes: a Kubernetes List in JSON, with a versioned header under the key ``kubesim``.

``kubesim snapshot`` writes dumps, and ``Cluster.save`` saved clusters. Every release must read every earlier format.
"""

import gzip
from collections.abc import Iterable, Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import orjson

from kubesim.output import replacing
from kubesim.snapshot.collecting import HEADER
from kubesim.snapshot.model import Snapshot, SnapshotError
from kubesim.types import Object
from kubesim.version import VERSION

FORMAT = 1
DUMP, CLUSTER = "dump", "cluster"
VALUES = ("now_ns", "revision", "service_cidr", "options", "unsaved_options", "expected_pods", "warnings")
SETS = ("held", "absent_owners", "replaced_owners", "down_nodes")


def write_cluster(path: str | Path, snapshot: Snapshot) -> None:
    """Write the snapshot of a simulated cluster. Raises SnapshotError."""
    objects = snapshot.all(*snapshot.objects)
    header = {"type": CLUSTER, "count": len(objects), "kinds": None if snapshot.kinds is None else sorted(snapshot.kinds)}
    header |= {name: getattr(snapshot, name) for name in VALUES} | {name: sorted(getattr(snapshot, name)) for name in SETS}
    write_list(path, objects, header)


def write_list(path: str | Path, objects: Iterable[Object], header: Object) -> None:
    """Write one object a line, with gzip if the name ends in .gz. An existing file is replaced only by a complete one.

    ``header`` is written last, so ``objects`` may fill it in. Raises SnapshotError.
    """
    place = Path(path).expanduser()
    try:
        with (
            replacing(place, is_private=True) as raw,
            gzip.GzipFile("", "wb", 4, raw, 0) if place.suffix == ".gz" else nullcontext(raw) as file,
        ):
            file.write(b'{"apiVersion":"v1","kind":"List","items":[')
            for index, obj in enumerate(objects):
                file.write((b",\n" if index else b"\n") + orjson.dumps({"kind": obj["kind"], **obj}))
            file.write(b'\n],"%b":%b}\n' % (HEADER.encode(), orjson.dumps({"format": FORMAT, "version": VERSION, **header})))
    except OSError as error:
        raise SnapshotError(f"{path}: cannot be written: {error.strerror}") from None


def read_headers(snapshot: Snapshot, headers: Sequence[Any], kinds: set[str]) -> bool:
    """Apply the headers of the files read; return whether they are a saved cluster, which needs no assumptions."""
    snapshot.kinds = kinds - {""}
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
    for name in VALUES:
        setattr(snapshot, name, header[name])
    for name in SETS:
        setattr(snapshot, name, set(header[name]))
    snapshot.kinds = None if header["kinds"] is None else set(header["kinds"])
