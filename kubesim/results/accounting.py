"""Build the ``accounting`` table for a replay of a workload trace: how many jobs, core hours and GPU hours were read, left out and
replayed.
"""

from collections import Counter

from kubesim.report.units import format_count
from kubesim.results.table import Table
from kubesim.workload.traces.accounting import WorkTotals
from kubesim.workload.traces.trace import Trace

READ, LEFT_OUT, REPLAYED = "read", "left out", "replayed"
HOURS_DECIMALS = 6


def accounting(trace: Trace, arrived_count: int) -> Table:
    """Return one row for the whole input, one for each reason why jobs were left out, and one for the ``arrived_count`` replayed jobs."""
    work = trace.work()
    late_totals = work.totals("jobs that arrive after the end of the run", slice(arrived_count, None))
    # Each part is (label, totals). The first argument of ``totals`` is the reason why the jobs were left out, or "" if they were not.
    parts = [(READ, trace.read or work.totals(""))]
    parts += [(LEFT_OUT, each) for each in (*trace.left_out, late_totals) if each.rows or each.core_hours or each.gpu_hours]
    parts.append((REPLAYED, work.totals("", slice(arrived_count))))
    return Table.from_rows(totals_row(part, totals) for part, totals in parts)


def totals_row(part: str, totals: WorkTotals) -> dict[str, object]:
    reason, rows, core_hours, gpu_hours = totals
    return {"part": part, "reason": reason, "rows": rows, "core_hours": _rounded(core_hours), "gpu_hours": _rounded(gpu_hours)}


def _rounded(hours: float | None) -> float | None:
    return None if hours is None else round(hours, HOURS_DECIMALS)


def input_summary(table: Table, verb: str = "Replayed") -> str:
    """Say which rows of the input were not replayed, and why. Return "" if each row was one job, or the run had no trace."""
    rows_by_part: Counter[str] = Counter()
    left_out: Counter[str] = Counter()
    for row in table:
        rows_by_part[row["part"]] += row["rows"]
        if row["part"] == LEFT_OUT:
            left_out[row["reason"]] += row["rows"]
    read = rows_by_part[READ]
    replayed = rows_by_part[REPLAYED]
    # ``saturate`` and methods such as ``Trace.head`` select jobs without recording a reason.
    left_out["jobs that were not selected"] = read - replayed - left_out.total()
    reasons = "; ".join(f"{reason} ({count:,})" for reason, count in left_out.most_common() if count > 0)
    if not reasons and read == replayed:
        return ""
    counts = f"{verb} {format_count(replayed, 'job')} from the trace's {format_count(read, 'row')}."
    return f"{counts} Left out: {reasons}." if reasons else counts
