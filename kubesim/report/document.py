"""The content of a report on a simulation, independent of whether it is rendered as HTML, Markdown or terminal text."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from kubesim._base.output import write_file
from kubesim.report.charts import Chart

if TYPE_CHECKING:
    from plotly.graph_objects import Figure  # type: ignore[import-untyped]

FORMATS = ("html", "md")
WIDTH = 100  # the line width of plain-text output


class NodeCard(NamedTuple):
    """A node in the picture of a cluster.

    ``amounts`` has (resource, text, requested share) for each bar. ``pods`` has (label, workload), and a workload has one colour.
    """

    name: str
    zone: str
    amounts: Sequence[tuple[str, str, float]]
    pods: Sequence[tuple[str, str]]
    taints: str = ""


@dataclass(frozen=True)
class Section:
    """A heading with an optional paragraph, charts and table. A ``collapsed`` section opens on a click.

    In HTML, ``cards`` are drawn in place of the table.
    """

    heading: str
    columns: Sequence[str] = ()
    rows: Sequence[Sequence[Any]] = ()
    text: str = ""
    charts: Sequence[Chart] = ()
    collapsed: bool = False
    cards: Sequence[NodeCard] = ()


@dataclass(frozen=True)
class Report:
    """A report. Every string is plain text and is escaped on output. ``print(report)`` shows it as the CLI does.

    Attributes:
        title: What was run.
        answer: The result in a sentence or two; it comes first.
        verdict: "good", "bad" or "", for the colour beside the answer.
        figures: The headline figures, as (label, value).
        sections: The supporting tables and charts.
        warnings: Caveats about the result.
    """

    title: str
    answer: str
    verdict: str = ""
    figures: Sequence[tuple[str, str]] = ()
    sections: Sequence[Section] = ()
    warnings: Sequence[str] = ()

    @property
    def charts(self) -> list[Chart]:
        """The charts of all sections. Each has a ``title``, and ``to_plotly()``."""
        return [chart for section in self.sections for chart in section.charts]

    def to_plotly(self, title: str) -> "Figure":
        """Return the first chart with this title as a plotly figure. Raises ValueError, which lists the titles."""
        for chart in self.charts:
            if chart.title.casefold() == str(title).casefold():
                return chart.to_plotly()
        titles = ", ".join(repr(chart.title) for chart in self.charts)
        raise ValueError(f"there is no chart {title!r}; " + (f"expected one of {titles}" if titles else "this report has none"))

    def render(self, form: str = "html") -> str:
        """Return the report as "html", or as "md" (Markdown, without charts)."""
        from kubesim.report.rendering import render

        if form not in FORMATS:
            raise ValueError(f"the report format is {form!r}; expected {' or '.join(FORMATS)}")
        return render(f"report.{form}", report=self)

    def write(self, path: str | Path) -> None:
        """Write the report to a file whose name ends in .html or .md."""
        write_file(path, self.render(Path(path).suffix[1:]).encode())

    def __str__(self) -> str:
        from kubesim.report.terminal import render

        return render(self.answer, [each for each in self.sections if not each.collapsed], WIDTH).rstrip()

    def __repr__(self) -> str:
        return f"<Report: {self.answer}>"

    def _repr_html_(self) -> str:
        from html import escape

        style = "width:100%;height:720px;border:0"
        sandbox = "allow-scripts allow-downloads"
        return f'<iframe sandbox="{sandbox}" title="{escape(self.title)}" style="{style}" srcdoc="{escape(self.render())}"></iframe>'
