"""Traces: Pods with arrival times and the nodes to run them on, read from CSV. docs/guides/replay.md has the format."""

import heapq
import warnings
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

from kubesim.api.gpus import GPU, MODEL_LABEL, SHARE_LABEL, WHOLE
from kubesim.apiserver.requests import Request, create, delete
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import HOUR, MILLISECOND, SECOND, format_duration
from kubesim.types import Object
from kubesim.workload import trace_cells as cells
from kubesim.workload import trace_rows
from kubesim.workload.csv_rows import Row, Source, Warn, read_rows
from kubesim.workload.nodes import NODES_MAX, from_count, from_template
from kubesim.workload.trace import RUN_FOR, Stay, Trace

__all__ = ["GPU", "MODEL_LABEL", "SHARE_LABEL", "WHOLE", "Stay", "Trace", "is_trace", "read_node_csv", "read_openb", "read_trace", "replay"]

SPAN_NS_MAX = 10 * 365 * 24 * HOUR  # of the arrivals, and of one Pod; a later first arrival is a date
DAY_NUMBERS = range(40_000, 50_000)  # how a spreadsheet stores the dates from 2009 to 2036
SUFFIXES = (".csv", ".tsv", ".csv.gz", ".tsv.gz")
POD_FILES, NODE_FILES = ("pods", "openb_pod_list_default"), ("nodes", "openb_node_list_all_node")


def is_trace(source: object) -> bool:
    """Whether ``source`` is the path of a CSV file, or of a folder with a trace."""
    return isinstance(source, str | Path) and (str(source).lower().endswith(SUFFIXES) or _find(Path(source), POD_FILES) is not None)


def _find(folder: Path, stems: Sequence[str]) -> Path | None:
    try:
        files = {path.name.lower(): path for path in folder.iterdir()}
    except (OSError, ValueError):
        return None
    return next((files[stem + suffix] for stem in stems for suffix in SUFFIXES if stem + suffix in files), None)


def read_trace(pods: Source, nodes: Source | None = None, warn: Warn = warnings.warn) -> Trace:
    """Read a trace in which each Pod runs for its duration, however long it has to wait.

    Args:
        pods: A CSV file, a DataFrame, dicts by column name, or a folder with pods.csv and nodes.csv or with openb's files.
        nodes: The nodes, in the same forms; by default those of the folder.
        warn: Called with a sentence about ignored columns or empty cells.

    Raises:
        ValueError: With the file, line, column and value.
    """
    if isinstance(pods, str | Path) and (folder := Path(pods).expanduser()).is_dir():
        if (found := _find(folder, POD_FILES)) is None:
            raise ValueError(f"{pods}: there is no {'.csv or '.join(POD_FILES)}.csv in this folder; expected one, or the path of a file")
        pods, nodes = found, _find(folder, NODE_FILES) if nodes is None else nodes
    rows = read_rows(pods, trace_rows.POD_COLUMNS, trace_rows.POD_REQUIRED, warn)
    arrivals, durations = _arrivals(rows), list(map(_duration_ns, rows))
    _warn_of_gaps(rows, durations, warn)
    objects = _pods(rows, durations, any(trace_rows.gpu_milli(row) % WHOLE for row in rows))
    return _trace([] if nodes is None else read_node_csv(nodes, warn), (Stay(time, None, pod) for time, pod in zip(arrivals, objects)))


def read_openb(nodes: str | Path, pods: str | Path, limit: int | None = None) -> Trace:
    """Read openb's files so that each Pod is deleted at its recorded time, even if it still waits. See also ``read_trace``."""
    rows = read_rows(pods, trace_rows.POD_COLUMNS, (("arrival",), ("end",)), warnings.warn)[:limit]
    timed = zip(rows, _pods(rows, [None] * len(rows), with_share_resource=False))
    return _trace(read_node_csv(nodes), (Stay(_arrival_ns(row), cells.time_ns(row, "end"), pod) for row, pod in timed))


def _trace(nodes: list[Object], stays: Iterable[Stay]) -> Trace:
    return Trace(nodes, sorted(stays, key=lambda stay: stay.come_ns))


def read_node_csv(source: Source, warn: Warn = warnings.warn) -> list[Object]:
    """Return the Nodes of a CSV file. Raises ValueError with the file, line, column and value."""
    nodes: list[Object] = []
    places: dict[str, str] = {}
    for number, row in enumerate(read_rows(source, trace_rows.NODE_COLUMNS, trace_rows.NODE_REQUIRED, warn), 1):
        name, template = cells.name(row, "name", f"node-{number}"), trace_rows.node_template(row)
        _claim_name(places, name, row)
        count = cells.integer(row, "count", 0, NODES_MAX - len(nodes), default=1)
        nodes += [from_template(template, name)] if count == 1 else from_count(count, template, f"{name}-")
    return nodes


def _claim_name(places: dict[str, str], name: str, row: Row) -> None:
    if places.setdefault(name, row.place) != row.place:
        raise row.error("name", f"a name that differs from the one at {places[name]}")


def _arrival_ns(row: Row) -> int:
    if (arrival_ns := cells.time_ns(row, "arrival")) is None:
        raise row.error("arrival", "the time at which the Pod arrives (remove this row if it holds totals)")
    return arrival_ns


def _arrivals(rows: Sequence[Row]) -> list[int]:
    times = list(map(_arrival_ns, rows))
    origin = 0 if 0 <= min(times) <= SPAN_NS_MAX else min(times)
    if max(times) - origin > SPAN_NS_MAX:
        raise rows[times.index(max(times))].error("arrival", "a time within 10 years of the start")
    if origin > 100 * SPAN_NS_MAX:
        raise rows[0].error("arrival", "seconds; for milliseconds, name the column arrival_ms")
    is_bare = not rows[0].headers["arrival"][1] and rows[0].number("arrival") is not None
    if is_bare and all(time // SECOND in DAY_NUMBERS for time in times) and any(time % MILLISECOND for time in times):
        raise rows[0].error("arrival", "a timestamp in place of a spreadsheet's day number; for seconds, name the column arrival_s")
    return [time - origin for time in times]


def _duration_ns(row: Row) -> int | None:
    field = "duration" if "duration" in row.cells else "end"
    duration_ns = cells.time_ns(row, field)
    if duration_ns is not None and field == "end":
        duration_ns -= cells.time_ns(row, "start") or _arrival_ns(row)
    if duration_ns is not None and not 0 <= duration_ns <= SPAN_NS_MAX:
        raise row.error(field, "a run time from 0 to 10 years")
    return duration_ns


def _warn_of_gaps(rows: Sequence[Row], durations_ns: Sequence[int | None], warn: Warn) -> None:
    gaps = {"duration, so the Pod never finishes": [row for row, duration_ns in zip(rows, durations_ns) if duration_ns is None]}
    for field in ("cpu", "memory"):
        gaps[f"{field}, so the Pod requests none"] = [row for row in rows if field in row.headers and field not in row.cells]
    for what, found in gaps.items():
        if found:
            warn(f"{found[0].place}: no {what} ({len(found):,} of {len(rows):,} rows)")


def _pods(rows: Sequence[Row], durations_ns: Sequence[int | None], with_share_resource: bool) -> list[Object]:
    """The Pod of each row. Equal rows share their labels and spec, as the Pods of one template do."""
    templates: dict[Any, tuple[Object, Object]] = {}
    places: dict[str, str] = {}
    pods = []
    for number, (row, duration_ns) in enumerate(zip(rows, durations_ns), 1):
        policy = "Always" if duration_ns is None else "Never"
        key = (policy, *(item for item in row.cells.items() if item[0] not in trace_rows.NOT_IN_TEMPLATE))
        if key not in templates:
            labels, spec = trace_rows.pod_template(row, with_share_resource)
            templates[key] = labels, {**spec, "restartPolicy": policy}
        namespace = cells.name(row, "namespace", "") if "namespace" in row.cells else "default"
        metadata: Object = {"name": cells.name(row, "name", f"pod-{number}"), "namespace": namespace, "labels": templates[key][0]}
        _claim_name(places, f"{namespace}/{metadata['name']}", row)
        if duration_ns is not None:
            metadata["annotations"] = {RUN_FOR: format_duration(duration_ns)}
        pods.append({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": templates[key][1]})
    return pods


def replay(kernel: Kernel, send: Callable[[Request], Any], stays: Sequence[Stay]) -> None:
    """Let the Pods come and go at their times, counted from now; the kernel has to be run. One event is in the agenda at a time."""
    start_ns = kernel.now_ns
    departures: list[tuple[int, int]] = []  # (time, number of the stay)
    arrivals = iter(enumerate(stays))
    pending = next(arrivals, None)

    def go() -> None:
        nonlocal pending
        now_ns = kernel.now_ns - start_ns
        while pending is not None and pending[1].come_ns <= now_ns:
            number, stay = pending
            send(create("pods", stay.pod["metadata"]["namespace"], stay.pod))
            if stay.gone_ns is not None:
                heapq.heappush(departures, (max(stay.gone_ns, stay.come_ns + SECOND), number))
            pending = next(arrivals, None)
        while departures and departures[0][0] <= now_ns:
            metadata = stays[heapq.heappop(departures)[1]].pod["metadata"]
            send(delete("pods", metadata["namespace"], metadata["name"]))
        plan()

    def plan() -> None:
        times = [pending[1].come_ns] if pending is not None else []
        times += [departures[0][0]] if departures else []
        if times:
            kernel.at(start_ns + min(times), go)

    plan()
