"""The Gantt chart in the report of a trace replay, which shows the jobs on each node over time.

Each node is a horizontal lane, and each Pod is drawn as boxes that fill a *band* of that lane while it runs. For a large run, the chart
shows only some nodes, and only the period around the time when the queue was longest.

An *attempt* is one run of a Pod, and is a row of the table ``pods``. ``_A`` arrays have one entry per attempt. The table
``nodes`` has one row per node, and ``series`` has cluster-wide counts over time.
"""

from bisect import insort
from heapq import heappop, heappush

import numpy as np
from numpy.typing import NDArray

from kubesim.report import Section
from kubesim.report.gantt import Box, gantt_chart
from kubesim.report.units import duration, format_count
from kubesim.results.sections import by_scarcity
from kubesim.results.table import Table

NODES_MAX = 256
RUNNING_MAX = 500  # Pods at one time on the nodes that are shown
ATTEMPTS_MAX = 12_000
BOXES_MAX = 1_500
EPSILON = 1e-6  # a negligible fraction of a node
Band = tuple[float, float]  # the bottom and the top of a box, as fractions of the node's height


def jobs_on_nodes(pods: Table, nodes: Table, series: Table) -> list[Section]:
    """Return the chart's section, if jobs of a trace have run. A box is as high as the job's request of the scarcest resource."""
    if "job" not in pods.names or not len(pods):
        return []
    resource, end = by_scarcity(series)[0], float(series.array("time")[-1])
    sizes = dict(zip(nodes["name"], nodes[resource]))
    names = _shown_nodes(nodes, series, sizes)
    bound_A, ended_A = pods.array("bound"), np.nan_to_num(pods.array("ended"), nan=end)
    # ``coded`` returns a dictionary-encoded column, and its ``where(test)`` is true for each row whose value passes the test.
    is_on_shown_node_A = pods.coded("node").where(set(names).__contains__)
    has_job_A = pods.coded("job").where(bool)  # the job's name is not empty
    is_shown_A = is_on_shown_node_A & has_job_A & (pods.array(resource) > 0)
    attempts = np.flatnonzero(is_shown_A & (ended_A > bound_A))
    if not len(attempts):
        return []
    attempts = attempts[np.argsort(bound_A[attempts], kind="stable")]
    table = Table({"start": bound_A, "end": ended_A, "amount": pods.array(resource), "node": pods.coded("node"), "job": pods.coded("job")})
    peak = float(series.array("time")[series.array("pending_pods").argmax()])
    count = ATTEMPTS_MAX
    while True:  # halve the time window until it has few enough boxes
        shown_attempts, start, stop = _time_window(attempts, bound_A, ended_A, peak, count)
        boxes = _boxes(table.take(shown_attempts), names, sizes, start, stop)
        is_smallest_window = count <= BOXES_MAX // 4  # the surplus boxes are then cut off below
        if len(boxes) <= BOXES_MAX or is_smallest_window:
            break
        count //= 2
    used = int(np.count_nonzero(nodes.array("pods")))
    notes = [f"{len(names):,} of {format_count(used, 'used node')}"] if len(names) < used else []
    notes += [f"{duration(min(stop, end) - start)} around the longest queue"] if len(shown_attempts) < len(attempts) else []
    title = f"Jobs by their share of each node's {resource}" + (f" ({'; '.join(notes)})" if notes else "")
    return [Section("Jobs on their nodes", charts=[gantt_chart(title, names, boxes[:BOXES_MAX])])] if boxes else []


def _shown_nodes(nodes: Table, series: Table, sizes: dict[str, float]) -> list[str]:
    """Return the nodes to show. They are consecutive by name, so that the Pods of a gang merge into few boxes."""
    used = [name for name, count in zip(nodes["name"], nodes["pods"]) if count and sizes[name]]
    pods_per_node = series.array("bound_pods").max() / max(series.array("nodes_in_use").max(), 1)
    ordered = sorted(used, key=lambda name: (len(name), name))
    return ordered[: int(np.clip(RUNNING_MAX / max(pods_per_node, 1), 1, NODES_MAX))]


def _time_window(
    attempts: NDArray[np.intp], bound_A: NDArray[np.float64], ended_A: NDArray[np.float64], middle: float, count: int
) -> tuple[NDArray[np.intp], float, float]:
    """Return (attempts that run in the window, start, stop) for a window around ``middle`` in which about ``count`` attempts start."""
    starts = bound_A[attempts]
    first = int(np.clip(starts.searchsorted(middle) - count // 2, 0, max(len(attempts) - count, 0)))
    start = float(starts[first])
    later = starts[first + count :]
    stop = float(later[later > start].min(initial=np.inf))
    running = attempts[(starts < stop) & (ended_A[attempts] > start)]
    return running[: 2 * count], start, stop  # the limit leaves room for the attempts that started before the window


def _boxes(attempts: Table, names: list[str], sizes: dict[str, float], start: float, stop: float) -> list[Box]:
    """Give each attempt the lowest free bands of its node, and merge the adjacent boxes of one job."""
    rows = {name: row for row, name in enumerate(names)}
    free: dict[str, list[Band]] = {name: [(0.0, 1.0)] for name in names}
    running: list[tuple[float, str, list[Band]]] = []  # a heap of (end time, node name, occupied bands)
    boxes = []
    for attempt in attempts:
        while running and running[0][0] <= attempt["start"]:
            _, name, bands = heappop(running)
            _release_bands(free[name], bands)
        name = attempt["node"]
        bands = _allocate_bands(free[name], attempt["amount"] / sizes[name])
        heappush(running, (attempt["end"], name, bands))
        times = max(attempt["start"], start), min(attempt["end"], stop)
        boxes += [Box(attempt["job"], *times, rows[name] + low, rows[name] + high) for low, high in bands]
    joined: list[Box] = []
    for box in sorted(boxes):
        if joined and joined[-1][:3] == box[:3] and box.low - joined[-1].high < EPSILON:  # the same job, start and end, and adjacent
            joined[-1] = joined[-1]._replace(high=box.high)
        else:
            joined.append(box)
    return sorted(joined, key=lambda box: box.start)


def _allocate_bands(free: list[Band], share: float) -> list[Band]:
    """Remove ``share`` from the ``free`` bands and return it: in one piece if a band is large enough, else from the lowest bands."""
    index = next((index for index, (low, high) in enumerate(free) if high - low >= share - EPSILON), 0)
    taken = []
    while share > EPSILON and index < len(free):
        low, high = free.pop(index)
        top = min(low + share, high)
        taken.append((low, top))
        share -= top - low
        if high - top > EPSILON:
            free.insert(index, (top, high))
    return taken


def _release_bands(free: list[Band], bands: list[Band]) -> None:
    """Return bands to the sorted list ``free``, and merge the adjacent ones."""
    for band in bands:
        insort(free, band)
    for index in range(len(free) - 1, 0, -1):
        if free[index][0] - free[index - 1][1] <= 2 * EPSILON:
            free[index - 1 : index + 1] = [(free[index - 1][0], free[index][1])]
