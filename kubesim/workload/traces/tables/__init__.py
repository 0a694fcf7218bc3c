"""A column-oriented reader for tables in CSV, JSON, Parquet, SQLite or memory: workload traces, lists of nodes and load time series.

A table passes through four stages:

1. ``Content`` opens the source. A long table passes the other stages in pieces.
2. ``Grid`` splits it into columns, each of which is a ``Cells`` object.
3. ``to_frame`` maps the column headers to kubesim's field names, such as "arrival" or "cpu". The result is a ``Frame``.
4. The module ``values`` converts the columns of the ``Frame`` to numpy arrays.

The names below are those that the readers of the trace formats use.
"""

from kubesim.workload.traces.csv_rows import Column, Row, Warn
from kubesim.workload.traces.tables.cells import JOINER, Cells
from kubesim.workload.traces.tables.content import Content, header_key
from kubesim.workload.traces.tables.delimited import chunked, split_unquoted, text_lines
from kubesim.workload.traces.tables.frame import Frame, NeedsAllRows, SkippedRows, combinations
from kubesim.workload.traces.tables.grid import WHOLE_TABLE, Grid, Piece, in_pieces
from kubesim.workload.traces.tables.headers import set_constants, to_frame
from kubesim.workload.traces.tables.matching import Layout, headers_for, ignored_headers
from kubesim.workload.traces.tables.totals import check_totals_row
