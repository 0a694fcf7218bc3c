"""Build the ``accounting`` table of a trace replay, which shows how much of the input was read, left out and replayed."""

from kubesim.results.table import Table
from kubesim.workload.traces.trace import Trace

READ, LEFT_OUT, REPLAYED = "read", "left out", "replayed"
DIGITS = 6


def accounting(trace: Trace, arrived_count: int) -> Table:
    """Return one row for the whole input, one for each reason why jobs were left out, and one for the ``arrived_count`` replayed jobs."""
    work = trace.work()
    late = work.totals("jobs that arrive after the end of the run", slice(arrived_count, None))
    parts = [(READ, trace.read or work.totals(""))]
    parts += [(LEFT_OUT, each) for each in (*trace.left_out, late) if each.rows or each.core_hours or each.gpu_hours]
    parts.append((REPLAYED, work.totals("", slice(arrived_count))))
    return Table.from_rows(
        {"part": part, "reason": reason, "rows": rows, "core_hours": _rounded(cores), "gpu_hours": _rounded(gpus)}
        for part, (reason, rows, cores, gpus) in parts
    )


def _rounded(hours: float | None) -> float | None:
    return None if hours is None else round(hours, DIGITS)
