"""The line and bar charts of reports, as plotly.js figures. Series are downsampled, so that long runs do not give large charts."""

from collections.abc import Mapping, Sequence
from html import escape
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np

from kubesim.report.units import number, time_unit

BUCKETS = 400  # time buckets per series
VISIBLE_SECONDS_MIN = 0.01  # long runs hide values that last less than this, such as the gap between a Pod and its replacement
SPANS_MAX = 100
SPAN_LABELS_MAX = 8
STEP_LINE_STYLE = {"shape": "hv", "width": 1.6}
Line = Sequence[Sequence[float]]  # two lists: the times in seconds, and the value that holds from each time on
Span = tuple[str, float, float]  # a shaded time interval: its label, and its start and end in seconds


class Chart(NamedTuple):
    """A titled plotly.js figure. A ``wide`` chart takes a whole row of the page."""

    title: str
    data: list[dict[str, Any]]
    layout: dict[str, Any]
    wide: bool = False


def label(text: str) -> str:
    """Escape text for plotly.js, which interprets some HTML tags in every string."""
    return escape(text, quote=False)


def downsample(times: Any, values: Any) -> Line:
    """Reduce a step function to the lowest, highest and last point of each time bucket, so that no peak is lost."""
    times, values = np.asarray(times, float), np.asarray(values, float)
    # A value is visible if it lasts long enough. In a short run, the threshold is 1/100,000 of the run.
    is_visible = np.diff(times, append=np.inf) >= min(VISIBLE_SECONDS_MIN, times[-1] / 100_000)
    grid = np.linspace(times[0], times[-1], BUCKETS + 1)
    is_visible[np.searchsorted(times, grid[1:], side="right") - 1] = True  # keep each bucket's last point, however brief
    times, values = times[is_visible], values[is_visible]
    keep = {0, len(times) - 1}
    edges = np.unique(np.searchsorted(times, grid)).tolist()
    for start, stop in pairwise(edges):
        keep |= {start + int(values[start:stop].argmin()), start + int(values[start:stop].argmax()), stop - 1}
    rows = sorted(keep)
    return [times[rows].round(4).tolist(), values[rows].round(3).tolist()]


def time_chart(title: str, lines: Mapping[str, Line], suffix: str = "", spans: Sequence[Span] = ()) -> Chart:
    """Return a chart of step lines over virtual time, with ``spans`` shaded. ``suffix`` is the unit on the y axis."""
    end = max((times[-1] for times, _ in lines.values()), default=0)
    begin = min((times[0] for times, _ in lines.values()), default=0)
    unit, unit_seconds = time_unit(end)
    data = [
        {"name": label(name), "x": [round(time / unit_seconds, 5) for time in times], "y": values, "mode": "lines", "line": STEP_LINE_STYLE}
        for name, (times, values) in lines.items()
    ]
    x_range = [(1.01 * begin - 0.01 * end) / unit_seconds, end / unit_seconds or 1]  # with a margin of 1 % on the left
    layout = {
        "xaxis": {"ticksuffix": f" {unit}", "hoverformat": ",.4~r", "range": x_range},
        "yaxis": {"ticksuffix": suffix, "rangemode": "tozero"},
        "hovermode": "x unified",
        **_span_layout([(name, start / unit_seconds, stop / unit_seconds) for name, start, stop in spans[:SPANS_MAX]], end / unit_seconds),
    }
    return Chart(title, data, layout)


def _span_layout(spans: Sequence[Span], end: float) -> dict[str, Any]:
    """Return the shaded rectangles and their labels. The labels cycle through three heights, so that neighbours do not overlap."""
    band = {"type": "rect", "yref": "paper", "y0": 0, "y1": 1, "layer": "below", "fillcolor": "rgba(200,50,60,.06)"}
    edge = {"width": 1, "color": "rgba(200,50,60,.3)"}
    note = {"yref": "paper", "showarrow": False, "bgcolor": "rgba(255,255,255,.8)", "font": {"size": 11, "color": "#b3261e"}}
    return {
        "shapes": [{**band, "x0": start, "x1": stop, "line": edge} for _, start, stop in spans],
        "annotations": [
            {**note, "text": label(name), "x": start, "y": 0.1 + 0.1 * (index % 3), "xanchor": "left" if start < 0.85 * end else "right"}
            for index, (name, start, _) in enumerate(spans[:SPAN_LABELS_MAX])
        ],
    }


def bar_chart(title: str, categories: Sequence[str], groups: Mapping[str, Sequence[float]]) -> Chart:
    """One bar per category and group."""
    names = [label(category) for category in categories]
    bar = {"type": "bar", "x": names, "textposition": "outside", "cliponaxis": False, "hoverinfo": "y+name"}
    data = [
        {**bar, "name": label(name), "y": list(values), "text": [number(value) if value else "" for value in values]}
        for name, values in groups.items()
    ]
    return Chart(title, data, {"xaxis": {"type": "category"}, "legend": {"y": 1.08}, "hovermode": "x unified"})
