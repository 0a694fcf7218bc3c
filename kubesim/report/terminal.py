"""Render a report as terminal text of a given width. A report consists of a headline (``answer``) and sections, each with a table.

Each column has a *layout*, which ``alignments`` derives from its cells: "figure" for numbers, "noted" for numbers followed by a note in
parentheses, and "names" or "words" for text. A note, such as the difference from a baseline, is coloured by its cell's ``verdict``.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, repeat, zip_longest
from typing import Any

from rich.console import Console
from rich.text import Text

from kubesim.report.cells import Cell, alignments, cell_text
from kubesim.report.document import Section
from kubesim.report.units import printable

GAP = 2  # the spaces between two columns
WORD_WIDTH_MAX = 48
WORD_FRAGMENT_WIDTH = 16  # a word longer than WORD_WIDTH_MAX may be broken into pieces of this width
NOTE_STYLES = {"good": "green", "bad": "red", "": "dim"}  # by verdict
# Trailing spaces, and any ANSI style codes after them.
_TRAILING_SPACES = re.compile(r" +((?:\x1b\[[\d;]*m)*)$", re.MULTILINE)


def render(answer: str, sections: Iterable[Section], width: int, headings: bool = True, colour: bool = False) -> str:
    """Return the answer and the tables of the sections, with ANSI styles if ``colour``."""
    console = Console(width=width, force_terminal=colour, force_jupyter=False, highlight=False, markup=False, emoji=False)
    lines = [Text(printable(line), style="bold") for line in answer.split("\n")]
    for section in (section for section in sections if section.rows):
        for index, table in enumerate(_split_tables(section, console)):
            has_title = headings and section.heading and index == 0
            title = [Text(f"{printable(section.heading)}:", style="bold")] if has_title else []
            lines += [Text(), *title, *table]
        lines += [Text(printable(section.text), style="dim")] if section.text else []
    with console.capture() as capture:
        console.print(*lines, sep="\n")
    return _TRAILING_SPACES.sub(r"\1", capture.get())


def _split_tables(section: Section, console: Console) -> Iterator[list[Text]]:
    """Yield the lines of a section's table. A table that is too wide is split into several, each of which repeats the first column."""
    layouts, names = alignments(section.rows), chain(section.columns, repeat(""))
    columns = [[Text(printable(name), style="bold"), *map(_styled_cell, cells)] for name, cells in zip(names, zip(*section.rows))]
    min_widths = [_min_width(column, layout) for column, layout in zip(columns, layouts)]
    groups: list[list[int]] = [[0]]  # the column indices of each table
    for index in range(1, len(columns)):
        if len(groups[-1]) > 1 and sum(min_widths[each] + GAP for each in groups[-1]) + min_widths[index] > console.width:
            groups.append([0])
        groups[-1].append(index)
    for group in groups:
        max_widths = [max(cell.cell_len for cell in columns[index]) for index in group]
        widths = _fit_widths([min_widths[index] for index in group], max_widths, console.width)
        rows = list(zip(*(columns[index] for index in group)))
        if not any(section.columns):
            del rows[0]  # the header row is empty
        yield [line for row in rows for line in _row_lines(row, widths, [layouts[index] for index in group], console)]


def _row_lines(row: Sequence[Text], widths: Sequence[int], layouts: Sequence[str], console: Console) -> Iterator[Text]:
    """Yield the lines of one table row, with each cell wrapped to its column's width."""
    wrapped = [[cell] if cell.cell_len <= width else cell.wrap(console, width, overflow="fold") for cell, width in zip(row, widths)]
    for parts in zip_longest(*wrapped, fillvalue=Text()):
        cells = [part.copy() for part in parts]
        for cell, width, layout in zip(cells, widths, layouts):
            cell.align("right" if layout == "figure" else "left", width)
        yield Text(" " * GAP).join(cells)


def _styled_cell(cell: Any) -> Text:
    note = (f" ({printable(cell.note)})", NOTE_STYLES[cell.verdict]) if isinstance(cell, Cell) and cell.note else ""
    return Text.assemble(printable(cell_text(cell)), note)


def _min_width(column: Sequence[Text], layout: str) -> int:
    """Return the narrowest usable width of a column. Numbers must stay on one line; other cells may wrap between words."""
    word_widths = [len(word) for cell in column for word in cell.plain.split()]
    number_widths = [cell.cell_len for cell in column[1:]] if layout in ("figure", "noted") else []  # without the header
    return max(each if each <= WORD_WIDTH_MAX else WORD_FRAGMENT_WIDTH for each in (1, *word_widths, *number_widths))


def _fit_widths(min_widths: Sequence[int], max_widths: Sequence[int], width: int) -> list[int]:
    """Return column widths that fit, by repeatedly narrowing the widest column that is above its minimum."""
    widths = [min(max(each, 1), width) for each in max_widths]
    excess = sum(widths) + GAP * (len(widths) - 1) - width
    for _ in range(excess):
        widest = max(range(len(widths)), key=lambda index: (widths[index] > min_widths[index], widths[index]))
        widths[widest] = max(widths[widest] - 1, 1)
    return widths
