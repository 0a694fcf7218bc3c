"""What several formats share."""

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from kubesim.api import quantity
from kubesim.api.gpus import GPU
from kubesim.types import Object
from kubesim.workload.nodes import CAPACITY, NODES_MAX, from_count
from kubesim.workload.traces.csv_rows import Row
from kubesim.workload.traces.tables import values
from kubesim.workload.traces.tables.cells import Cells
from kubesim.workload.traces.tables.frame import Frame
from kubesim.workload.traces.trace import memory_text


class Jobs(NamedTuple):
    """What a format has read."""

    frame: Frame
    nodes: Sequence[Object] = ()
    is_pod_per_core: bool = False  # a node must then take as many Pods as it has cores


class Size(NamedTuple):
    """A node."""

    millicores: int = 0
    memory_bytes: int = 0
    gpus: int = 0


def make_nodes(counts: Mapping[Size, int], source: str) -> list[Object]:
    """Return so many Nodes of each size."""
    if not 0 < (total := sum(counts.values())) <= NODES_MAX:
        raise ValueError(f"{source}: there are {total:,} machines; expected 1 to {NODES_MAX:,}")
    nodes: list[Object] = []
    for size, count in counts.items():
        capacity = {**CAPACITY, "cpu": quantity.from_milli(size.millicores), "memory": memory_text(size.memory_bytes)}
        capacity |= {GPU: str(size.gpus)} if size.gpus else {}
        nodes += from_count(count, {"status": {"capacity": capacity}}, first=len(nodes) + 1)
    return nodes


def machines(frame: Frame, millicores: Any, memory_bytes: Any) -> list[Object]:
    """Return a Node for each distinct "machine" of a table, with the first size that its rows give."""
    rows = np.flatnonzero((millicores > 0) & (memory_bytes > 0))
    rows = np.sort(rows[np.unique(frame.cells["machine"].coded[0][rows], return_index=True)[1]])
    return make_nodes(Counter(Size(round(millicores[row]), round(memory_bytes[row])) for row in rows), frame.source)


def new_frame(source: str, lines: Any, **columns: Any) -> Frame:
    """Return a frame with these values for each field."""
    cells = {field: Cells.of(each) for field, each in columns.items()}
    return Frame(source, np.asarray(lines), cells, {field: (field, "") for field in columns})


def lines_of(text: str, key: str, count: int) -> Any:
    """Return the line of each of the objects in a JSON text that have a key, or their numbers if the text does not tell."""
    parts = text.split(f'"{key}"')[:-1]
    return np.cumsum([part.count("\n") for part in parts]) + 1 if len(parts) == count else np.arange(1, count + 1)


def set_labels(frame: Frame, fields: Iterable[str]) -> None:
    """Turn some fields into labels of their names."""

    def labels(row: Row) -> str:
        pairs = ((field, re.sub(r"[^\w.-]+", "-", text, flags=re.ASCII)[:63].strip("-_.")) for field, text in row.cells.items())
        return " ".join(f"{field}={text}" for field, text in pairs if field != "labels") + " " + row.cells.get("labels", "")

    if found := [field for field in fields if field in frame]:
        frame.set("labels", frame.convert([*found, "labels"], labels, object))
        frame.drop(*found)


def number_repeats(frame: Frame) -> None:
    """Make the names differ, for formats in which an id may come again."""
    if "name" not in frame:
        return
    names, seen = values.names(frame, "name"), Counter[str]()
    if len(set(names)) < len(names):
        for row, name in enumerate(names):
            seen[name] += 1
            names[row] = name if seen[name] == 1 else f"{name:.48}-again-{seen[name] - 1}"
        frame.set("name", names)


def extend_limits(frame: Frame, run_seconds: Any, limit_seconds: Any, warn: Any) -> None:
    """Set the time limits of a log. A job ran for its recorded time, even if its batch system was late to end it."""
    is_short = (limit_seconds > 0) & (limit_seconds < run_seconds)
    frame.note(is_short, "the job ran past its time limit, which is raised to its run time", warn)
    frame.set("time_limit", np.where(is_short, run_seconds, np.where(limit_seconds > 0, limit_seconds, np.nan)))
