"""A column-oriented reader for tables in CSV, JSON, Parquet or memory. It reads workload traces, lists of nodes and load time series.

A table passes through four stages:

1. ``Content`` opens the source. A long table passes the other stages in pieces.
2. ``Grid`` splits it into columns, each of which is a ``Cells`` object.
3. The module ``headers`` maps the column headers to kubesim's field names, such as "arrival" or "cpu". The result is a ``Frame``.
4. The module ``values`` converts the columns of the ``Frame`` to numpy arrays.
"""

from kubesim.workload.traces.csv_rows import Column, Row, Warn
from kubesim.workload.traces.tables.cells import Cells
from kubesim.workload.traces.tables.content import Content, header_key
from kubesim.workload.traces.tables.frame import Frame, NeedsAllRows, SkippedRows
from kubesim.workload.traces.tables.grid import Grid, chunked, text_lines
from kubesim.workload.traces.tables.headers import Layout, headers_for, ignored_headers, to_frame

__all__ = [
    "Cells",
    "Column",
    "Content",
    "Frame",
    "Grid",
    "Layout",
    "NeedsAllRows",
    "Row",
    "SkippedRows",
    "Warn",
    "chunked",
    "header_key",
    "headers_for",
    "ignored_headers",
    "text_lines",
    "to_frame",
]
