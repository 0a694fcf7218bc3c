"""The results of a run as tables and metrics. docs/reference/results.md defines every column."""

from kubesim.results.results import Results
from kubesim.results.table import Table

__all__ = ["Results", "Table"]
