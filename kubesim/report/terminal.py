"""A report as text of a given width."""

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, repeat, zip_longest
from typing import Any

from rich.console import Console
from rich.text import Text

from kubesim.report.cells import Cell, alignments, cell_text
from kubesim.report.document import Section
from kubesim.report.units import printable

GAP = 2
WORD_WIDTH_MAX = 48
BROKEN_WIDTH = 16  # a longer word may be broken into pieces of this width
NOTE_STYLES = {"good": "green", "bad": "red", "": "dim"}
_PADDING = re.compile(r" +((?:\x1b\[[\d;]*m)*)$", re.MULTILINE)


def render(answer: str, sections: Iterable[Section], width: int, headings: bool = True, colour: bool = False) -> str:
    """Return the answer and the tables of the sections, with ANSI styles if ``colour``."""
    out = Console(width=width, force_terminal=colour, force_jupyter=False, highlight=False, markup=False, emoji=False)
    lines = [Text(printable(line), style="bold") for line in answer.split("\n")]
    for section in (section for section in sections if section.rows):
        for number, table in enumerate(_tables(section, out)):
            title = [Text(f"{printable(section.heading)}:", style="bold")] if headings and section.heading and not number else []
            lines += [Text(), *title, *table]
        lines += [Text(printable(section.text), style="dim")] if section.text else []
    with out.capture() as capture:
        out.print(*lines, sep="\n")
    return _PADDING.sub(r"\1", capture.get())


def _tables(section: Section, out: Console) -> Iterator[list[Text]]:
    """The lines of one table; or, where its columns cannot fit side by side, of several that repeat the first column."""
    layouts, names = alignments(section.rows), chain(section.columns, repeat(""))
    columns = [[Text(printable(name), style="bold"), *map(_text, cells)] for name, cells in zip(names, zip(*section.rows))]
    least = [_least_width(column, layout) for column, layout in zip(columns, layouts)]
    groups: list[list[int]] = [[0]]
    for index in range(1, len(columns)):
        if len(groups[-1]) > 1 and sum(least[each] + GAP for each in groups[-1]) + least[index] > out.width:
            groups.append([0])
        groups[-1].append(index)
    for group in groups:
        widths = _widths([least[index] for index in group], [max(cell.cell_len for cell in columns[index]) for index in group], out.width)
        rows = list(zip(*(columns[index] for index in group)))[0 if any(section.columns) else 1 :]
        yield [line for row in rows for line in _lines(row, widths, [layouts[index] for index in group], out)]


def _lines(row: Sequence[Text], widths: Sequence[int], layouts: Sequence[str], out: Console) -> Iterator[Text]:
    wrapped = [[cell] if cell.cell_len <= width else cell.wrap(out, width, overflow="fold") for cell, width in zip(row, widths)]
    for parts in zip_longest(*wrapped, fillvalue=Text()):
        cells = [part.copy() for part in parts]
        for cell, width, layout in zip(cells, widths, layouts):
            cell.align("right" if layout == "figure" else "left", width)
        yield Text(" " * GAP).join(cells)


def _text(cell: Any) -> Text:
    note = (f" ({printable(cell.note)})", NOTE_STYLES[cell.verdict]) if isinstance(cell, Cell) and cell.note else ""
    return Text.assemble(printable(cell_text(cell)), note)


def _least_width(column: Sequence[Text], layout: str) -> int:
    """Figures stay on one line; other cells break between words."""
    words = [len(word) for cell in column for word in cell.plain.split()]
    whole = [cell.cell_len for cell in column[1:]] if layout in ("figure", "noted") else []
    return max(each if each <= WORD_WIDTH_MAX else BROKEN_WIDTH for each in (1, *words, *whole))


def _widths(least: Sequence[int], most: Sequence[int], width: int) -> list[int]:
    """Return column widths that fit, by repeatedly narrowing the widest column that is above its minimum."""
    widths = [min(max(each, 1), width) for each in most]
    for _ in range(sum(widths) + GAP * (len(widths) - 1) - width):
        widest = max(range(len(widths)), key=lambda index: (widths[index] > least[index], widths[index]))
        widths[widest] = max(widths[widest] - 1, 1)
    return widths
