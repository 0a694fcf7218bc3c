"""Table cells, for every output format."""

import re
from collections.abc import Sequence
from typing import Any, NamedTuple

from kubesim.report.units import number

_FIGURE = re.compile(r"[-+−]?[\d,.]+( ?[%a-zA-Z]{1,3})?|–|")


class Cell(NamedTuple):
    """A table cell with a second line, whose ``verdict`` ("good", "bad" or "") sets its colour."""

    text: str
    note: str = ""
    verdict: str = ""


def cell_text(value: Any) -> str:
    """Return a value as a table shows it."""
    if isinstance(value, bool):
        return "yes" if value else "no"
    return number(value) if value is None or isinstance(value, int | float) else str(getattr(value, "text", value))


def alignments(rows: Sequence[Sequence[Any]]) -> list[str]:
    """Return "figure" for each column of figures, which are right-aligned, and "words" for the others."""
    return ["figure" if all(_FIGURE.fullmatch(cell_text(cell)) for cell in column) else "words" for column in zip(*rows)]
