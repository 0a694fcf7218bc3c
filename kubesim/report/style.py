"""The look of every chart, in a report and as a plotly figure."""

from typing import Any

# Okabe and Ito's palette, which colour-blind readers can tell apart; grey replaces its yellow, which is faint on white. Lines also differ
# in their dashes and markers, so that a figure survives printing in black.
COLOURS = ("#0072b2", "#e69f00", "#009e73", "#cc79a7", "#000000", "#d55e00", "#56b4e9", "#8c8c8c")
DASHES = ("solid", "dash", "dot", "dashdot", "10px,3px")
MARKERS = ("circle", "square", "diamond", "triangle-up", "x", "triangle-down", "star")
HEIGHT_PX = 270
_AXIS = {
    "automargin": True, "zeroline": False, "gridcolor": "#edf0f4", "linecolor": "#9aa4b2", "tickcolor": "#9aa4b2", "ticks": "outside",
    "exponentformat": "none", "separatethousands": True, "title": {"standoff": 8, "font": {"size": 13}},
}  # fmt: skip
TEMPLATE: dict[str, Any] = {
    "layout": {
        "colorway": COLOURS,
        "font": {"family": "Helvetica, Arial, Liberation Sans, sans-serif", "size": 12, "color": "#2b3542"},
        "paper_bgcolor": "#fff",
        "plot_bgcolor": "#fff",
        "height": HEIGHT_PX,
        "margin": {"l": 56, "r": 20, "t": 28, "b": 44},
        "showlegend": True,
        "legend": {"orientation": "h", "x": 0, "y": 1.02, "yanchor": "bottom"},
        "hoverlabel": {"namelength": -1},
        "xaxis": {**_AXIS, "showgrid": False, "showline": True},
        "yaxis": {**_AXIS, "tickcolor": "#fff"},
    }
}


def line_style(index: int) -> dict[str, Any]:
    """Return the colour and the dashes of a chart's line."""
    return {"color": COLOURS[index % len(COLOURS)], "dash": DASHES[index % len(DASHES)], "width": 1.8}
