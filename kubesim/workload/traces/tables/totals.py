"""Recognise a spreadsheet's row of totals at the end of a table, if it has no label such as "Total"."""

from math import isclose

import numpy as np

from kubesim.workload.traces.tables.frame import NAME_FIELDS, Frame


def reject_totals_row(frame: Frame) -> None:
    """Raise ValueError if the last row is an unlabelled totals row, in which each number is the sum of the cells above it."""
    last = frame.row(len(frame) - 1)
    # The non-zero numbers of the last row, by field.
    totals = {field: float(total) for field in last.cells if field not in NAME_FIELDS and (total := last.number(field))}
    if len(totals) < 2:  # a single number could equal the sum by chance
        return
    # The sum of a whole column includes the last row, so it is twice the total. A long table is read in pieces of consecutive rows.
    # A piece can only rule a totals row out, by a sum that is already larger than that (2.001 allows for rounding). If it cannot,
    # ``require_all_rows`` raises NeedsAllRows, and the table is read again as a whole.
    if frame.is_piece and all(abs(_sum(frame, field)) <= 2.001 * abs(total) for field, total in totals.items()):
        frame.require_all_rows("a row may hold totals")
    # A table of up to three rows is never rejected, since its last row may well be the sum of the others.
    if len(frame) > 3 and all(isclose(_sum(frame, field), 2 * total, rel_tol=1e-12) for field, total in totals.items()):
        raise ValueError(f"{last.location}: this looks like a totals row, since each number is the sum of its column; remove it")


def _sum(frame: Frame, field: str) -> float:
    values = frame.as_floats(field)
    return float(np.nansum(frame.convert([field], lambda row: row.number(field)) if values is None else values))
