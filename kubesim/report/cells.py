"""The text and alignment of a report's table cells, shared by the HTML, Markdown and terminal formats."""

import re
from collections.abc import Sequence
from typing import Any, NamedTuple

from kubesim.report.units import number

# Matches a number with an optional unit, the dash of a missing value, or an empty cell.
_NUMERIC_CELL = re.compile(r"[-+−]?[\d,.]+( ?[%a-zA-Z]{1,3})?|–|")


class Cell(NamedTuple):
    """A table cell with a note, whose ``verdict`` ("good", "bad" or "") sets its colour."""

    text: str
    note: str = ""
    verdict: str = ""


def cell_text(value: Any) -> str:
    """Return a value as a table shows it."""
    if isinstance(value, bool):
        return "yes" if value else "no"
    return number(value) if value is None or isinstance(value, int | float) else str(getattr(value, "text", value))


def alignments(rows: Sequence[Sequence[Any]]) -> list[str]:
    """Return the layout of each column.

    The layouts are "figure" (numbers, right-aligned), "noted" (numbers with notes), "names" (short text, not wrapped) and "words"
    (wrapped).
    """
    return [_alignment(column) for column in zip(*rows)]


def _alignment(column: Sequence[Any]) -> str:
    texts = [cell_text(cell) for cell in column]
    if any(isinstance(cell, Cell) and cell.note for cell in column):
        return "noted"
    if all(map(_NUMERIC_CELL.fullmatch, texts)):
        return "figure"
    return "names" if max(map(len, texts)) <= 32 else "words"
