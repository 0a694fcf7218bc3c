"""The results of a run as tables and metrics. docs/reference/results.md defines every column.

Traces and results are columns. Each module in ``workload/traces/formats/`` fills the same fields, and ``workload/traces/builder.py`` makes
them a ``Trace``. numpy converts regular columns. Irregular cells go to a slower, tolerant parser, once per distinct value; that parser
defines the correct result. Compiled code splits simple CSV lines and the ``csv`` module all others, since importing pandas or pyarrow costs
more than a small replay. A cluster's recording and a direct replay both become ``results/pod_columns.py:PodColumns``, from which all tables
and metrics are computed.
"""

from kubesim.results.results import Results
from kubesim.results.table import Table

__all__ = ["Results", "Table"]
