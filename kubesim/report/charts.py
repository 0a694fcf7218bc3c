"""The line and bar charts of reports, as plotly.js figures. Series are downsampled, so that long runs do not give large charts."""

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from itertools import pairwise
from math import ceil, floor, log10
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from kubesim.report.style import MARKERS, TEMPLATE, line_style
from kubesim.report.units import number, time_unit

if TYPE_CHECKING:
    from plotly.graph_objects import Figure  # type: ignore[import-untyped]

BUCKETS = 400  # time buckets per series
VISIBLE_SECONDS_MIN = 0.01  # long runs hide values that last less than this, such as the gap between a Pod and its replacement
SPANS_MAX = 100
DISTRIBUTION_POINTS_MAX = 400
FIGURE_HEIGHT_PX = 320
LOG_AXIS_RATIO_MIN = 30  # values that differ by more than this factor get a logarithmic axis
SPAN_LABELS_MAX = 8
STEP_LINE_STYLE = {"shape": "hv", "width": 1.6}
Line = Sequence[Sequence[float]]  # two lists: the times in seconds, and the value that holds from each time on
Sample = tuple[Sequence[float], Sequence[float]]  # values, and the weight of each
Span = tuple[str, float, float]  # a shaded time interval: its label, and its start and end in seconds


class Chart(NamedTuple):
    """A titled plotly.js figure. A ``wide`` chart takes a whole row of the page."""

    title: str
    data: list[dict[str, Any]]
    layout: dict[str, Any]
    wide: bool = False

    @property
    def is_constant(self) -> bool:
        """Whether it has only lines, all of them flat. A jump in the first time bucket is only the start of the run."""
        for line in self.data:
            if line.get("mode") != "lines":
                return False
            start = max(bisect_right(line["x"], line["x"][-1] / BUCKETS) - 1, 0)
            if len(set(line["y"][start:])) > 1:
                return False
        return True

    def to_plotly(self) -> "Figure":
        """Return the chart as a plotly figure in the report's style. It has no title, which a paper puts in the caption."""
        from plotly.graph_objects import Figure

        return Figure(self.data, {**self.layout, "template": TEMPLATE})


class Estimate(NamedTuple):
    """A mean at a position on the x axis, and half the width of its confidence interval if it has one."""

    position: float | str
    mean: float
    margin: float | None


def axis_title(text: str) -> dict[str, Any]:
    """Return the part of an axis that sets its title."""
    return {"title": {"text": label(text)}}


def label(text: str) -> str:
    """Escape text for plotly.js, which interprets some HTML tags in every string."""
    from html import escape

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


def time_chart(title: str, lines: Mapping[str, Line], suffix: str = "", spans: Sequence[Span] = (), y_title: str = "") -> Chart:
    """Return a chart of step lines over virtual time, with ``spans`` shaded. With the ``suffix`` " %", they are shares of capacity."""
    end = max((times[-1] for times, _ in lines.values()), default=0)
    begin = min((times[0] for times, _ in lines.values()), default=0)
    unit, unit_seconds = time_unit(end)
    data = [
        {"name": label(name), "x": [round(time / unit_seconds, 5) for time in times], "y": values, "mode": "lines", "line": STEP_LINE_STYLE}
        for name, (times, values) in lines.items()
    ]
    y_title = y_title or ("share of capacity (%)" if suffix == " %" else suffix.strip() or "count")
    x_range = [(1.01 * begin - 0.01 * end) / unit_seconds, end / unit_seconds or 1]  # with a margin of 1 % on the left
    layout = {
        "xaxis": {**axis_title(f"virtual time ({unit})"), "hoverformat": ",.4~r", "range": x_range},
        "yaxis": {**axis_title(y_title), "rangemode": "tozero"},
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


def bar_chart(title: str, categories: Sequence[str], groups: Mapping[str, Sequence[float]], x_title: str = "", y_title: str = "") -> Chart:
    names = [label(category) for category in categories]
    bar = {"type": "bar", "x": names, "textposition": "outside", "cliponaxis": False, "hoverinfo": "y+name"}
    data = [
        {**bar, "name": label(name), "y": list(values), "text": [number(value) if value else "" for value in values]}
        for name, values in groups.items()
    ]
    axes = {"xaxis": {**axis_title(x_title), "type": "category"}, "yaxis": axis_title(y_title)}
    return Chart(title, data, {**axes, "legend": {"y": 1.08}, "hovermode": "x unified"})


def distribution_chart(title: str, samples: Mapping[str, Sample], x_title: str, span: tuple[float, float]) -> Chart:
    """Return the cumulative distributions of jobs, on a logarithmic axis that covers ``span``. Values below 1 count as 1."""
    steps = {name: _cumulative(np.maximum(values, 1), weights) for name, (values, weights) in samples.items()}
    low, high = (log10(max(end, 1)) for end in span)
    left, right = floor(low), max(ceil(high), floor(low) + 1)  # whole powers of ten
    data = [
        {"name": label(name), "x": [x[0], *x, 10**right], "y": [0, *y, 100], "mode": "lines", "line": {**line_style(index), "shape": "hv"}}
        for index, (name, (x, y)) in enumerate(steps.items())
    ]
    margin = 0.025 * (right - left)
    xaxis = {**axis_title(x_title), "type": "log", "range": [left - margin, right + 2 * margin], "dtick": 1, "showgrid": True}
    yaxis = {**axis_title("cumulative share of jobs (%)"), "range": [0, 102]}
    return Chart(title, data, {"xaxis": xaxis, "yaxis": yaxis, "height": FIGURE_HEIGHT_PX})


def _cumulative(values: Any, weights: Sequence[float]) -> tuple[list[float], list[float]]:
    """Return some of the distinct values, ascending, and the percentage of the weight up to each."""
    distinct, positions = np.unique(values, return_inverse=True)
    percents = 100 * np.cumsum(np.bincount(positions, weights)) / sum(weights)
    kept = np.unique(percents.searchsorted(np.linspace(0, percents[-1], DISTRIBUTION_POINTS_MAX)))
    return distinct[kept].tolist(), percents[kept].round(2).tolist()


def interval_chart(title: str, lines: Mapping[str, Sequence[Estimate]], x_title: str, y_title: str) -> Chart:
    """Return lines through means with error bars. Positions that are text are categories, which no line joins."""
    estimates = [each for line in lines.values() for each in line]
    is_numeric = not any(isinstance(each.position, str) for each in estimates)
    data = []
    for index, (name, line) in enumerate(lines.items()):
        positions, means, margins = map(list, zip(*(sorted(line, key=lambda each: each.position) if is_numeric else line)))
        style = line_style(index)
        data.append({
            "name": label(name), "x": positions if is_numeric else list(map(label, positions)), "y": means, "line": style,
            "mode": "lines+markers" if is_numeric else "markers", "offsetgroup": str(index),
            "marker": {"symbol": MARKERS[index % len(MARKERS)], "size": 7, "color": style["color"]},
            "error_y": {"array": margins, "thickness": 1, "width": 3, "color": style["color"]},
        })  # fmt: skip
    positions = sorted({each.position for each in estimates}) if is_numeric else []
    xaxis = {"tickvals": positions} if is_numeric else {"type": "category"}
    layout = {"xaxis": {**axis_title(x_title), **xaxis}, "yaxis": {**axis_title(y_title), **_value_axis(estimates)}}
    # The points of one position stand side by side, so that their intervals do not hide each other.
    return Chart(title, data, {**layout, "scattermode": "group", "scattergap": 0.85 if is_numeric else 0.5, "height": FIGURE_HEIGHT_PX})


def _value_axis(estimates: Sequence[Estimate]) -> dict[str, Any]:
    """Return a logarithmic axis if the means are far apart, and otherwise one that includes zero."""
    lowest = min((each.mean for each in estimates), default=0)
    highest = max((each.mean + (each.margin or 0) for each in estimates), default=0)
    if lowest > 0 and max(each.mean for each in estimates) > LOG_AXIS_RATIO_MIN * lowest:
        low, high = log10(lowest / 2), log10(highest * 1.3)
        steps = (1, 3) if high - low < 4 else (1,)
        ticks = [step * 10.0**power for power in range(floor(low), ceil(high)) for step in steps]
        return {"type": "log", "range": [low, high], "tickvals": ticks, "tickformat": ",~r"}
    return {"rangemode": "tozero"} if lowest < 0 or not highest else {"range": [0, 1.05 * highest]}
