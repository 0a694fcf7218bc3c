"""Reports of simulation results: a headline, key figures, charts and tables, as self-contained HTML, Markdown or terminal text."""

from kubesim.report.cells import Cell
from kubesim.report.charts import Chart
from kubesim.report.document import Report, Section

__all__ = ["Cell", "Chart", "Report", "Section"]
