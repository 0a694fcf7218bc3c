"""The report's Gantt chart of a replay. A large run shows some of its nodes, during the time around its longest queue.

Dimension key: A attempts.
"""

from bisect import insort
from heapq import heappop, heappush

import numpy as np
from numpy.typing import NDArray

from kubesim.report import Section
from kubesim.report.gantt import Box, gantt_chart
from kubesim.report.units import counted, duration
from kubesim.results.sections import by_scarcity
from kubesim.results.table import Table

NODES_MAX = 256
RUNNING_MAX = 500  # Pods at one time on the nodes that are shown
ATTEMPTS_MAX = 12_000
BOXES_MAX = 1_500
SLIVER = 1e-6  # of a node
Band = tuple[float, float]  # from and to, as fractions of a node


def jobs_on_nodes(pods: Table, nodes: Table, series: Table) -> list[Section]:
    """Return the chart's section, if jobs of a trace have run. A box is as high as the job's request of the scarcest resource."""
    if "job" not in pods.names or not len(pods):
        return []
    resource, end = by_scarcity(series)[0], float(series.array("time")[-1])
    sizes = dict(zip(nodes["name"], nodes[resource]))
    names = _shown_nodes(nodes, series, sizes)
    bound_A, ended_A = pods.array("bound"), np.nan_to_num(pods.array("ended"), nan=end)
    is_shown_A = pods.coded("node").where(set(names).__contains__) & pods.coded("job").where(bool) & (pods.array(resource) > 0)
    attempts = np.flatnonzero(is_shown_A & (ended_A > bound_A))
    if not len(attempts):
        return []
    attempts = attempts[np.argsort(bound_A[attempts], kind="stable")]
    table = Table({"start": bound_A, "end": ended_A, "amount": pods.array(resource), "node": pods.coded("node"), "job": pods.coded("job")})
    peak = float(series.array("time")[series.array("pending_pods").argmax()])
    count = ATTEMPTS_MAX
    while True:
        part, start, stop = _stretch(attempts, bound_A, ended_A, peak, count)
        boxes = _boxes(table.take(part), names, sizes, start, stop)
        if len(boxes) <= BOXES_MAX or count <= BOXES_MAX // 4:
            break
        count //= 2
    used = int(np.count_nonzero(nodes.array("pods")))
    notes = [f"{len(names):,} of {counted(used, 'used node')}"] if len(names) < used else []
    notes += [f"{duration(min(stop, end) - start)} around the longest queue"] if len(part) < len(attempts) else []
    title = f"Jobs by their share of each node's {resource}" + (f" ({'; '.join(notes)})" if notes else "")
    return [Section("Jobs on their nodes", charts=[gantt_chart(title, names, boxes[:BOXES_MAX])])] if boxes else []


def _shown_nodes(nodes: Table, series: Table, sizes: dict[str, float]) -> list[str]:
    """Neighbours, so that the Pods of a gang join into few boxes."""
    used = [name for name, count in zip(nodes["name"], nodes["pods"]) if count and sizes[name]]
    pods_per_node = series.array("bound_pods").max() / max(series.array("nodes_in_use").max(), 1)
    ordered = sorted(used, key=lambda name: (len(name), name))
    return ordered[: int(np.clip(RUNNING_MAX / max(pods_per_node, 1), 1, NODES_MAX))]


def _stretch(
    attempts: NDArray[np.intp], bound_A: NDArray[np.float64], ended_A: NDArray[np.float64], middle: float, count: int
) -> tuple[NDArray[np.intp], float, float]:
    """The time in which about ``count`` attempts start around a time, and the attempts that run in it."""
    starts = bound_A[attempts]
    first = int(np.clip(starts.searchsorted(middle) - count // 2, 0, max(len(attempts) - count, 0)))
    start = float(starts[first])
    later = starts[first + count :]
    stop = float(later[later > start].min(initial=np.inf))
    return attempts[(starts < stop) & (ended_A[attempts] > start)][: 2 * count], start, stop


def _boxes(attempts: Table, names: list[str], sizes: dict[str, float], start: float, stop: float) -> list[Box]:
    """Give each attempt the lowest free parts of its node, and join the boxes of a job that touch."""
    rows = {name: row for row, name in enumerate(names)}
    free: dict[str, list[Band]] = {name: [(0.0, 1.0)] for name in names}
    running: list[tuple[float, str, list[Band]]] = []
    boxes = []
    for attempt in attempts:
        while running and running[0][0] <= attempt["start"]:
            _, name, bands = heappop(running)
            _give_back(free[name], bands)
        name = attempt["node"]
        bands = _take(free[name], attempt["amount"] / sizes[name])
        heappush(running, (attempt["end"], name, bands))
        times = max(attempt["start"], start), min(attempt["end"], stop)
        boxes += [Box(attempt["job"], *times, rows[name] + low, rows[name] + high) for low, high in bands]
    joined: list[Box] = []
    for box in sorted(boxes):
        if joined and joined[-1][:3] == box[:3] and box.low - joined[-1].high < SLIVER:
            joined[-1] = joined[-1]._replace(high=box.high)
        else:
            joined.append(box)
    return sorted(joined, key=lambda box: box.start)


def _take(free: list[Band], share: float) -> list[Band]:
    """One band if one is large enough, else the lowest ones."""
    place = next((place for place, (low, high) in enumerate(free) if high - low >= share - SLIVER), 0)
    taken = []
    while share > SLIVER and place < len(free):
        low, high = free.pop(place)
        top = min(low + share, high)
        taken.append((low, top))
        share -= top - low
        if high - top > SLIVER:
            free.insert(place, (top, high))
    return taken


def _give_back(free: list[Band], bands: list[Band]) -> None:
    for band in bands:
        insort(free, band)
    for place in range(len(free) - 1, 0, -1):
        if free[place][0] - free[place - 1][1] <= 2 * SLIVER:
            free[place - 1 : place + 1] = [(free[place - 1][0], free[place][1])]
