"""From the headers of a table to fields: known names, a user's mapping, and columns that must not be ignored."""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from math import isclose
from types import MappingProxyType
from typing import Any, NamedTuple

import numpy as np

from kubesim.workload.traces.csv_rows import Column, Warn, decimal_mark
from kubesim.workload.traces.tables.cells import Cells
from kubesim.workload.traces.tables.content import key
from kubesim.workload.traces.tables.frame import Frame
from kubesim.workload.traces.tables.grid import Grid

Columns = Mapping[str, Column | None]  # by header; None is a column to skip without a warning
MODELLED_FIELDS = frozenset(("name", "arrival", "duration", "time_limit", "cpu", "memory", "gpu", "instances", "nodes", "owner"))
UNKNOWN_COLUMNS = "ignoring unknown columns: "
_EXTENDED = re.compile(r"\S+\.\S+/\S+")
_TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d")
_AMOUNT = "(?:n|nb|no|nr|num|number|of|count|cnt|req|requests?|requested|required|demand|plan|alloc|allocated|total|per|job|pod|task|size)"
_DEMANDS = {
    "gpu": r"v?gpus?|accelerators?|cards",
    "cpu": r"v?cpus?|cores?|cpucores|procs?|processors?",
    "memory": r"(?:mem|memory|ram)(?:[kmgt]i?b|bytes)?",
    "instances": r"instances?|inst|replicas?|workers?|tasks|pods|nodes?|hosts|machines|servers|parallelism|worldsize",
}
_NOT_COUNTS = frozenset(("node", "instance", "worker", "replica", "inst"))  # alone, these name one


class Layout(NamedTuple):
    """What the headers of one kind of table mean."""

    columns: Columns
    required: Sequence[Sequence[str]] = ()  # the table needs a column for one field of each group
    fallbacks: Columns = MappingProxyType({})  # used only for fields that no other column gives, the earliest first
    can_map: bool = True  # whether the user can pass a mapping

    def headers(self) -> list[str]:
        """Return every known header."""
        return [*self.columns, *self.fallbacks]


class Mapped(NamedTuple):
    """A user's mapping: what some headers (or positions from 1) mean, and which to ignore."""

    columns: Sequence[tuple[str, Column]] = ()
    ignored: Sequence[str] = ()


def to_frame(grid: Grid, layout: Layout, warn: Warn, mapped: Mapped = Mapped()) -> Frame:  # noqa: B008
    """Return the columns of a grid by field. Raises ValueError with the header's line."""
    place = f"{grid.source}:{grid.header_line}"
    chosen = {column.field: (_find(grid, title, place), column) for title, column in mapped.columns}
    taken = {index for index, _ in chosen.values()} | {_find(grid, title, place) for title in mapped.ignored}
    found = chosen | _match(grid.header, layout, taken, set(chosen), place)
    _require(found, layout, grid, place)
    silent = {key(title) for title, column in layout.columns.items() if column is None}
    used = taken | {index for index, _ in found.values()}
    if ignored := [index for index, title in enumerate(grid.header) if title and index not in used and key(title) not in silent]:
        for index in ignored:
            _refuse_demand(grid.header[index], grid.columns[index], found, layout, place)
        warn(f"{place}: {UNKNOWN_COLUMNS}{', '.join(repr(grid.header[index]) for index in ignored)}")
    if unnamed := [index + 1 for index in range(1, len(grid.header)) if index not in used and _is_unnamed_data(grid, index)]:
        warn(f"{place}: ignoring columns without a header, at these positions: {', '.join(map(str, unnamed))}")
    cells = {field: grid.columns[index] for field, (index, _) in found.items()}
    headers = {field: (grid.header[index], column.unit) for field, (index, column) in found.items()}
    frame = Frame(grid.source, grid.lines, cells, headers, _decimal_mark(cells, grid.separator), grid.separator == ";")
    modelled = {index for field, (index, _) in found.items() if field in MODELLED_FIELDS}
    others = {title: grid.columns[index] for index, title in enumerate(grid.header) if title and index not in modelled}
    frame.others = replace(frame, cells=others, headers={title: (title, "") for title in others}, skipped=[])
    for field, (_, column) in found.items():
        if column.factor != 1:
            frame.set(field, frame.numbers(field) * column.factor, column.unit)
    return frame


def without_columns(warnings: Iterable[str], used: Collection[str]) -> list[str]:
    """Return the warnings, with these columns no longer named as ignored."""
    found = []
    for warning in warnings:
        place, mark, listed = warning.partition(UNKNOWN_COLUMNS)
        rest = f"{listed}, "
        for title in used:
            rest = rest.replace(f"{title!r}, ", "")
        if rest or not mark:
            found.append(place + mark + rest.removesuffix(", "))
    return found


def _is_unnamed_data(grid: Grid, index: int) -> bool:
    return not grid.header[index] and any(grid.columns[index].texts())


def _find(grid: Grid, title: str, place: str) -> int:
    for titles, wanted in ((grid.header, title), (list(map(key, grid.header)), key(title))):
        if wanted in titles:
            return titles.index(wanted)
    if title.isdecimal() and 1 <= int(title) <= len(grid.header):
        return int(title) - 1
    raise ValueError(f"{place}: there is no column {title!r}; expected one of {', '.join(grid.header)!r:.300}")


def _match(header: Sequence[str], layout: Layout, taken: set[int], given: set[str], place: str) -> dict[str, tuple[int, Column]]:
    by_key = {key(title): column for title, column in layout.columns.items()}
    free = {index: title for index, title in enumerate(header) if index not in taken}
    found: dict[str, tuple[int, Column]] = {}
    for index, title in free.items():
        column = by_key.get(key(title), Column(title.lower()) if _EXTENDED.fullmatch(title) else None)
        if column is not None and column.field not in given:
            if column.field in found:
                other = header[found[column.field][0]]
                raise ValueError(f"{place}: columns {other!r} and {title!r} both give the {column.field}; expected one")
            found[column.field] = index, column
    indices = {key(title): index for index, title in free.items()}
    for title, column in layout.fallbacks.items():
        if column is not None and column.field not in given and key(title) in indices:
            found.setdefault(column.field, (indices[key(title)], column))
    return found


def _require(found: Mapping[str, Any], layout: Layout, grid: Grid, place: str) -> None:
    for group in layout.required:
        if found.keys().isdisjoint(group):
            if any(_TIMESTAMP.search(title) for title in grid.header):
                hint = ", or columns by position, such as --column arrival=4" * layout.can_map
                raise ValueError(f"{place}: this row has a timestamp; expected a header first (for sacct, leave out --noheader){hint}")
            names = ", ".join(_titles(layout.columns, group) or _titles(layout.fallbacks, group) or group[:1])
            hint = f". If this is no known format, name the column: --column {group[0]}=HEADER (columns= in Python)" * layout.can_map
            raise ValueError(f"{place}: column {group[0]!r} is missing from {', '.join(grid.header)!r:.200}; expected one of {names}{hint}")


def _titles(columns: Columns, fields: Sequence[str]) -> list[str]:
    return [title for title, column in columns.items() if column and column.field in fields]


def _refuse_demand(title: str, cells: Cells, found: Mapping[str, Any], layout: Layout, place: str) -> None:
    """Ignoring what a job asks for, or how many Pods it has, would give wrong figures that look right."""
    pattern = f"{_AMOUNT}*(?:{{}}){_AMOUNT}*(?:per(?:node|instance|worker))?"
    field = next((field for field, words in _DEMANDS.items() if re.fullmatch(pattern.format(words), key(title))), None)
    if field is None or field in found or key(title) in _NOT_COUNTS or (field == "instances" and found.keys() & {"nodes", "count"}):
        return
    harmless = ("", "0", "0.0", *(("1", "1.0") if field == "instances" else ()))
    if not any(text[0].isdigit() or text[0] == "." for text in cells.coded[1] if text not in harmless):
        return
    if not layout.can_map:
        target = "count or pods" if field == "instances" else field
        raise ValueError(f"{place}: column {title!r} looks like an amount, but is unknown; rename it to {target}, or remove it")
    options = [f"--column {field}={title}"]
    if field == "instances":
        options = [f"{options[0]} if the requests are those of each Pod", f"--column nodes={title} if they are a gang's totals"]
    advice = ", ".join([*options, f"or --column ignore={title}"])
    raise ValueError(f"{place}: column {title!r} looks like demand, but is unknown; pass {advice} (columns= in Python)")


def _decimal_mark(cells: Mapping[str, Cells], separator: str) -> str:
    columns = [column for field, column in cells.items() if field != "name"]
    is_open = separator == ";" or any(column.has(",") or _groups_with_points(column) for column in columns)
    if not is_open:
        return "."
    return decimal_mark({text for column in columns if column.has(".") or column.has(",") for text in column.coded[1]})


def _groups_with_points(column: Cells) -> bool:
    return column.has(".") and column.plain is None and any(re.search(r"\.\d{3}\.", chunk) for chunk in column.chunks)


def refuse_sums(frame: Frame) -> None:
    """Refuse an unlabelled totals row: a last row whose every number is the sum of its column."""
    last = frame.row(len(frame) - 1)
    totals = {field: float(total) for field in last.cells if field != "name" and (total := last.number(field))}
    if len(frame) > 3 and len(totals) > 1 and all(isclose(_sum(frame, field), 2 * total, rel_tol=1e-12) for field, total in totals.items()):
        raise ValueError(f"{last.place}: this looks like a totals row, since each number is the sum of its column; remove it")


def _sum(frame: Frame, field: str) -> float:
    values = frame.plain(field)
    return float(np.nansum(frame.convert([field], lambda row: row.number(field)) if values is None else values))


def named(field: str, *headers: str, unit: str = "") -> dict[str, Column | None]:
    """Return the entries of a ``Layout`` for the headers of one field."""
    return dict.fromkeys(headers or (field,), Column(field, unit))


def skipped(headers: Iterable[str]) -> dict[str, Column | None]:
    """Return the entries of a ``Layout`` for columns that say nothing about demand."""
    return dict.fromkeys(headers)
