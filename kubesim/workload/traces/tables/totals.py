"""Recognise a spreadsheet's row of totals at the end of a table, if it has no label such as "Total"."""

import re
from math import isclose

import numpy as np

from kubesim.workload.traces.csv_rows import Row, Warn
from kubesim.workload.traces.tables.frame import NAME_FIELDS, Frame
from kubesim.workload.traces.tables.titled import words

_ORDINARY_NAME = re.compile(r"\w[\w.-]*", re.ASCII)
# A word that labels a row of totals, such as Total, Subtotal, Sum, Summe, Somme, Summary, Gesamt or All.
_TOTALS_WORD = re.compile(r"(?:sub|grand)?tota\w*|s[uo]m(?:m?[ae]|mary)?|gesamt\w*|(?:over)?all")


def check_totals_row(frame: Frame, warn: Warn) -> None:
    """Raise ValueError if each number of the last row is the sum of the cells above it.

    Data can be like that too, as nodes of 4, 4, 8 and 16 CPUs are. So for a program's table, or a row with an ordinary name, only warn.
    """
    last = frame.row(len(frame) - 1)
    last_numbers = {field: last.number(field) for field in last.cells if field not in NAME_FIELDS}  # None for a cell with text
    totals = {field: float(number) for field, number in last_numbers.items() if number}  # a 0 is no sign of a sum
    if len(totals) < 2:  # a single number could equal the sum by chance
        return
    # The sum of a whole column includes the last row, so it is twice the total. A long table is read in pieces of consecutive rows.
    # A piece can only rule a totals row out, by a sum that is already larger than that (2.001 allows for rounding). If it cannot,
    # ``require_all_rows`` raises NeedsAllRows, and the table is read again as a whole.
    if frame.is_piece and all(abs(_sum(frame, field)) <= 2.001 * abs(total) for field, total in totals.items()):
        frame.require_all_rows("a row may hold totals")
    # A table of up to three rows is never rejected, since its last row may well be the sum of the others.
    if len(frame) > 3 and all(isclose(_sum(frame, field), 2 * total, rel_tol=1e-12) for field, total in totals.items()):
        if not (frame.is_from_program or _has_ordinary_name(frame, last)):
            raise ValueError(f"{last.location}: this looks like a totals row, since each number is the sum of its column; remove it")
        warn(f"{last.location}: this row is read like any other, although each number is the sum of its column; remove it if it has totals")


def _has_ordinary_name(frame: Frame, last: Row) -> bool:
    """Whether the last row's name is like that of any row. A label such as "All" is not, nor is the sum of a column of numeric names."""
    name = last.cells.get("name", "")
    if not _ORDINARY_NAME.fullmatch(name) or any(map(_TOTALS_WORD.fullmatch, words(name))):
        return False
    numbers = frame.as_floats("name")
    return numbers is None or not isclose(np.nansum(numbers), 2 * numbers[-1])


def _sum(frame: Frame, field: str) -> float:
    values = frame.as_floats(field)
    return float(np.nansum(frame.convert([field], lambda row: row.number(field)) if values is None else values))
