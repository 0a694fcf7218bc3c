"""Reports: an answer, figures, charts and tables, as one self-contained HTML file or as Markdown."""

from kubesim.report.cells import Cell
from kubesim.report.charts import Chart
from kubesim.report.document import Report, Section

__all__ = ["Cell", "Chart", "Report", "Section"]
