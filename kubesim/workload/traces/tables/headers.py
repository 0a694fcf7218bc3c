"""Match the headers of a table to *fields*, kubesim's standard column names such as "arrival" and "cpu".

``to_frame`` turns a ``Grid`` (columns by position) into a ``Frame`` (columns by field). It applies the user's column mapping first, and
then the headers that the format's ``Layout`` lists. Unknown columns cause a warning, or an error if they look like resource requests.
Headers are compared by their ``header_key``, which ignores case and punctuation. A *title* is the header of one column.

A long table is read in *pieces* of consecutive rows, each with its own grid and frame.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence, Set
from dataclasses import replace
from math import isclose
from types import MappingProxyType
from typing import NamedTuple

import numpy as np

from kubesim.workload.traces.cells import EXPECTED_UNIT
from kubesim.workload.traces.csv_rows import Column, Warn, decimal_mark
from kubesim.workload.traces.tables import guesses
from kubesim.workload.traces.tables.cells import Cells
from kubesim.workload.traces.tables.content import header_key
from kubesim.workload.traces.tables.frame import Frame
from kubesim.workload.traces.tables.grid import Grid
from kubesim.workload.traces.tables.guesses import REQUEST_FIELDS, Found, TitledColumn

Columns = Mapping[str, Column | None]  # by header; None is a column to skip without a warning
# The fields that the simulation itself uses. All other columns of a file are also kept by header, in ``Frame.extra_columns``.
MODELLED_FIELDS = frozenset(("name", "arrival", "duration", "time_limit", "cpu", "memory", "gpu", "instances", "nodes", "owner"))
NON_AMOUNT_FIELDS = frozenset(("name", "arrival", "duration", "start", "end", "time_limit", "owner"))
NAME_FIELDS = ("name", "after")  # their cells are never numbers, whatever they look like
CONSTANT_PREFIX = "const:"
_EXPECTED_IN_DEFAULT_UNIT = {
    "arrival": "seconds; for milliseconds, name the column arrival_ms or map it with a unit (a trace spans at most 10 years)",
    "duration": "a run time from 0 to 10 years",
    "memory": EXPECTED_UNIT,
}
UNKNOWN_COLUMNS = "ignoring unknown columns: "
_EXTENDED_RESOURCE = re.compile(r"\S+\.\S+/\S+")  # such as "nvidia.com/gpu"


class Layout(NamedTuple):
    """The known headers of one kind of table, and the field that each supplies."""

    columns: Columns
    required: Sequence[Sequence[str]] = ()  # the table needs a column for one field of each group
    fallbacks: Columns = MappingProxyType({})  # used only for fields that no other column gives; an earlier entry is preferred
    can_map: bool = True  # whether the user can pass a mapping
    is_any_table: bool = False  # whether the headers may be anything, so that messages guess what they mean

    def headers(self) -> list[str]:
        """Return every known header."""
        return [*self.columns, *self.fallbacks]


class Constant(NamedTuple):
    """A value that a field has in every row."""

    value: float | str
    unit: str = ""


class ColumnMapping(NamedTuple):
    """A user's column mapping. Columns are identified by header, or by position counted from 1."""

    columns: Sequence[tuple[str, Column]] = ()
    ignored: Sequence[str] = ()  # the columns to skip without a warning
    constants: Mapping[str, Constant] = MappingProxyType({})  # by field
    reads_dependencies: bool | None = None  # the value of ``after=true|false``
    per_node: Sequence[str] = ()  # the requests that are given for each of a job's nodes


def to_frame(grid: Grid, layout: Layout, warn: Warn, mapping: ColumnMapping = ColumnMapping()) -> Frame:  # noqa: B008
    """Return the columns of a grid by field. Raises ValueError, with the header's line, for missing, duplicate or suspect columns."""
    where = f"{grid.source}:{grid.header_line}"
    columns = _titled_columns(grid)
    mapping = _with_numbers_resolved(columns, layout, mapping, warn, where)
    found, conflicts, unused = _match(columns, layout, mapping, where)
    # The layout maps a header to None if its column is to be skipped without a warning.
    ignored_keys = {header_key(title) for title, column in layout.columns.items() if column is None}
    unknown = [column for column in unused if column.title and header_key(column.title) not in ignored_keys]
    _check_columns(grid.header, layout, found, found.keys() | mapping.constants.keys(), unknown, conflicts, where)
    if unknown:
        warn(f"{where}: {UNKNOWN_COLUMNS}{guesses.titles(unknown)}")
    # A first column without a title is the index that pandas and R write.
    if unnamed := [column.reference for column in unused if not column.title and column != columns[0] and any(column.cells.texts())]:
        warn(f"{where}: ignoring columns without a header, at these positions: {', '.join(unnamed)}")

    cells = {field: column.cells for field, column in found.items()}
    headers = {field: (column.title, column.unit) for field, column in found.items()}
    if "arrival" in found:
        for field in found.keys() & ("start", "end"):  # they are on the same clock as the arrival
            headers[field] = (found[field].title, found[field].unit or found["arrival"].unit)
    frame = Frame(grid.source, grid.lines, cells, headers, is_piece=grid.is_piece, rows_before=grid.rows_before)
    # Semicolons are usual in locales that write 1.234,5, so in such a file a point may separate thousands.
    frame.point_may_group = grid.separator == ";"
    frame.decimal_mark = _decimal_mark(frame)

    if layout.is_any_table:
        _check_units(frame, found, warn, where)
        if options := guesses.unread_options(found, unknown):
            warn(f"{where}: some ignored columns may be requests or times; these options would read them: {' '.join(options)}")
    elif "arrival" in found:  # a known format has fixed units, but its dates may be local
        _check_units(frame, {"arrival": found["arrival"]}, warn, where)

    # Keep the columns that the simulation does not use in a second frame, by title, so that the user's own functions can read them.
    modelled = [cells[field] for field in MODELLED_FIELDS.intersection(found)]
    others = {column.title: column.cells for column in columns if column.title and column.cells not in modelled}
    frame.extra_columns = replace(frame, cells=others, headers={title: (title, "") for title in others}, skipped=[])

    for field, column in found.items():
        if column.factor != 1:
            frame.set(field, frame.numbers(field) * column.factor, column.unit)
    set_constants(frame, mapping.constants)
    return frame


def _titled_columns(grid: Grid) -> list[TitledColumn]:
    """Return the columns of a grid. An option cannot name one by a title that is empty, is repeated, or has the option's punctuation."""
    columns = []
    for position, (title, cells) in enumerate(zip(grid.header, grid.columns), 1):
        is_ambiguous = re.search("^$|[:,=]", title) or grid.header.count(title) > 1
        columns.append(TitledColumn(title, str(position) if is_ambiguous else title, cells))
    return columns


def set_constants(frame: Frame, constants: Mapping[str, Constant]) -> None:
    """Give each of these fields its value in every row."""
    for field, (value, unit) in constants.items():
        frame.drop(field)
        frame.set(field, value, unit)


def _with_numbers_resolved(columns: list[TitledColumn], layout: Layout, mapping: ColumnMapping, warn: Warn, where: str) -> ColumnMapping:
    """Decide whether a request that is mapped to a whole number, as in ``cpu=2``, is a position or a constant.

    It is a constant if there is no such column, or if that column has times or names.
    """
    numbered = [(title, each) for title, each in mapping.columns if each.field in REQUEST_FIELDS and title.isdecimal()]
    if not numbered:
        return mapping
    pairs = [pair for pair in mapping.columns if pair not in numbered]
    constants = dict(mapping.constants)
    found, _, _ = _match(columns, layout, ColumnMapping(pairs), where)
    non_amounts = [found[field].cells for field in NON_AMOUNT_FIELDS.intersection(found)]
    for number, target in numbered:
        column = _named_column(columns, number)
        hint = f"{target.field}={CONSTANT_PREFIX}{number}"
        if column and column.cells not in non_amounts:
            pairs.append((number, target))
            if column.title != number and not re.search(guesses.REQUEST_HEADERS[target.field], header_key(column.title)):
                warn(f"{where}: {target.field}={number} is the column {column.title!r}; for a constant, write {hint}")
            continue
        constants[target.field] = Constant(int(number) * target.factor, target.unit)
        if not column:
            warn(f"{where}: there is no column {number}, so {target.field}={number} is a constant; {hint} says so")
    return mapping._replace(columns=pairs, constants=constants)


def drop_ignored_column_warnings(warnings: Iterable[str], used: Collection[str]) -> list[str]:
    """Return the warnings, with the ``used`` columns removed from each list of ignored columns. A list left empty is dropped.

    A column that ``to_frame`` has called unknown may be read later after all, for example by the user's function that orders the batch
    queue. Such a warning is ``UNKNOWN_COLUMNS`` followed by quoted titles, as in ``'a', 'b'``. Other warnings are returned unchanged.
    """
    kept = []
    for warning in warnings:
        where, marker, column_list = warning.partition(UNKNOWN_COLUMNS)
        remaining_columns = f"{column_list}, "
        for title in used:
            remaining_columns = remaining_columns.replace(f"{title!r}, ", "")
        if remaining_columns or not marker:
            kept.append(where + marker + remaining_columns.removesuffix(", "))
    return kept


def _named_column(columns: list[TitledColumn], name: str) -> TitledColumn | None:
    """Return the column that the user has named: by its exact title, by its title in any case and punctuation, or by its position."""
    matches = [column for column in columns if column.title == name]
    matches += [column for column in columns if header_key(column.title) == header_key(name)]
    matches += [column for position, column in enumerate(columns, 1) if str(position) == name]
    return matches[0] if matches else None


def _match(
    columns: list[TitledColumn], layout: Layout, mapping: ColumnMapping, where: str
) -> tuple[Found, dict[TitledColumn, str], list[TitledColumn]]:
    """Give the fields their columns: first those that the user has mapped, then those of the layout, and last its fallbacks.

    Return the column of each field, a message for each further column of a field, and the columns that are left over.
    """
    found: dict[str, TitledColumn] = {}
    conflicts = {}
    used = set()

    # If a request's column has lists such as "cpu=8,mem=4G", ``listed_amounts`` picks out the field's amount. Other columns are unchanged.
    def use(column: TitledColumn, target: Column) -> None:
        found[target.field] = guesses.listed_amounts(column, target.field)._replace(unit=target.unit, factor=target.factor)
        used.add(column)

    # An ignored column is given to the dummy field "ignore", which marks it as used.
    for name, target in [*mapping.columns, *((name, Column("ignore")) for name in mapping.ignored)]:
        if (column := _named_column(columns, name)) is None:
            raise ValueError(f"{where}: there is no column {name!r}; expected one of {guesses.titles(columns):.300}")
        use(column, target)
    found.pop("ignore", None)
    mapped_fields = set(found)
    free = [column for column in columns if column not in used and "%" not in column.title]  # "%cpu" is measured use, not a request
    targets = {header_key(title): target for title, target in layout.columns.items()}
    for column in free:
        extended_resource = Column(column.title.lower()) if _EXTENDED_RESOURCE.fullmatch(column.title) else None
        known = targets.get(header_key(column.title), extended_resource)
        if known and known.field not in found:
            use(column, known)
        elif known and known.field not in mapped_fields:
            conflicts[column] = f"columns {found[known.field].title!r} and {column.title!r} both give the {known.field}; expected one"
    free_by_key = {header_key(column.title): column for column in free}
    for title, fallback in layout.fallbacks.items():
        if fallback and fallback.field not in found and header_key(title) in free_by_key:
            use(free_by_key[header_key(title)], fallback)
    return found, conflicts, [column for column in columns if column not in used and column not in conflicts]


def _check_columns(
    header: Sequence[str],
    layout: Layout,
    found: Found,
    supplied: Set[str],
    unknown: list[TitledColumn],
    conflicts: guesses.Demands,
    where: str,
) -> None:
    """Raise one ValueError for all columns that are missing, conflict, or are unknown and look like demand, with options to mend them.

    ``supplied`` has the fields that have a column or a constant. ``conflicts`` has a message for each further column of a field.
    *Demand* is a request or a number of Pods. Ignoring such a column would give results that are wrong but look plausible.
    """
    missing = [group for group in layout.required if supplied.isdisjoint(group)]
    # For each unknown column that looks like demand, the field that it probably gives.
    demands = guesses.demand_columns(header, unknown, supplied)
    if layout.is_any_table:
        demands |= guesses.demands_in_lists(unknown, {*supplied, *demands.values()})
    problems = list(conflicts.values())
    if missing and all(map(str.isdecimal, header)):
        problems.append("there is no header; expected one (for sacct, leave out --noheader), or the columns by position")
    elif missing:
        first, *others = (repr(group[0]) for group in missing)
        problems.append(f"column {first} is missing from {', '.join(header)!r:.200}")
        problems += [f"so is {other}" for other in others]
    if missing and not layout.is_any_table:
        accepted = [title for title, target in {**layout.columns, **layout.fallbacks}.items() if target and target.field in missing[0]]
        problems.append(f"expected one of {', '.join(accepted)}")
    for column, field in demands.items():
        if not layout.can_map:
            target = "count or pods" if field == "instances" else field
            problems.append(f"column {column.title!r} looks like an amount, but is unknown; rename it to {target}, or remove it")
        elif not missing:
            problems.append(f"column {column.title!r} looks like demand, but is unknown (to skip it: {guesses.option(column, 'ignore')})")
    # The advice suggests a field for each column in question: "ignore" for a conflict, and the guessed field for demand.
    if problems and layout.can_map:
        problems.append(guesses.advice(found, missing, unknown, dict.fromkeys(conflicts, "ignore") | demands))
    if problems:
        raise ValueError(f"{where}: {'; '.join(problems)}")


def _check_units(frame: Frame, found: Found, warn: Warn, where: str) -> None:
    """Warn of each column whose values are doubtful in the default unit. Raise ValueError if they are impossible in it."""
    for field, unit in guesses.doubtful_units(found).items():
        column = found[field]
        # Local dates, and durations such as 12:34, can be read in several ways. There is no safe default, so the user has to choose.
        if column.cells.as_floats is None:
            expected = "an ISO timestamp or a format, or for a duration the unit sec (MM:SS) or min (HH:MM)"
            raise frame.row(0).error(field, f"{expected}; {guesses.advice(found)}")
        is_impossible = guesses.is_impossible(column.cells.as_floats, field)
        if is_impossible.any():
            frame.require(field, ~is_impossible, f"{_EXPECTED_IN_DEFAULT_UNIT[field]}; {guesses.advice(found)}")
        if not frame.rows_before:  # only the first piece warns
            remedy = guesses.option(column, field, unit)
            warn(f"{where}: column {guesses.assumption(column, field)}, but its values suggest another unit, as in {remedy}")


def _decimal_mark(frame: Frame) -> str:
    """Guess whether the table's numbers use "." or "," as the decimal mark. Return "" if they may use either, and do not show which."""
    columns = [column for field, column in frame.cells.items() if field not in NAME_FIELDS]
    may_use_commas = frame.point_may_group or any(column.has(",") or _has_dots_as_thousands_separators(column) for column in columns)
    if not may_use_commas:
        return "."
    factorized_columns = (column.factorized for column in columns if column.has(".") or column.has(","))
    return decimal_mark({text for _, distinct_texts in factorized_columns for text in distinct_texts})


def _has_dots_as_thousands_separators(column: Cells) -> bool:
    """Whether a cell looks like 1.234.567. ``as_floats`` is None unless all cells are plain numbers; a chunk is many cells joined."""
    return column.has(".") and column.as_floats is None and any(re.search(r"\.\d{3}\.", chunk) for chunk in column.chunks)


def reject_totals_row(frame: Frame) -> None:
    """Raise ValueError if the last row is an unlabelled totals row, in which each number is the sum of the cells above it."""
    last = frame.row(len(frame) - 1)
    # The non-zero numbers of the last row, by field.
    totals = {field: float(total) for field in last.cells if field not in NAME_FIELDS and (total := last.number(field))}
    if len(totals) < 2:  # a single number could equal the sum by chance
        return
    # The sum of a whole column includes the last row, so it is twice the total. A piece lacks some rows, so it can only rule a totals row
    # out, by a sum that is already larger than that (2.001 allows for rounding). If it cannot, ``require_all_rows`` raises NeedsAllRows,
    # and the table is read again as a whole.
    if frame.is_piece and all(abs(_sum(frame, field)) <= 2.001 * abs(total) for field, total in totals.items()):
        frame.require_all_rows("a row may hold totals")
    # A table of up to three rows is never rejected, since its last row may well be the sum of the others.
    if len(frame) > 3 and all(isclose(_sum(frame, field), 2 * total, rel_tol=1e-12) for field, total in totals.items()):
        raise ValueError(f"{last.location}: this looks like a totals row, since each number is the sum of its column; remove it")


def _sum(frame: Frame, field: str) -> float:
    values = frame.as_floats(field)
    return float(np.nansum(frame.convert([field], lambda row: row.number(field)) if values is None else values))


def headers_for(field: str, *headers: str, unit: str = "") -> dict[str, Column | None]:
    """Return the entries of a ``Layout`` that map each of ``headers`` to ``field``. The default header is the field's name."""
    return dict.fromkeys(headers or (field,), Column(field, unit))


def ignored_headers(headers: Iterable[str]) -> dict[str, Column | None]:
    """Return the entries of a ``Layout`` for columns that are ignored without a warning."""
    return dict.fromkeys(headers)
