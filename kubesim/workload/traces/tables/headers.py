"""``to_frame`` turns a ``Grid`` (a table's columns by position) into a ``Frame`` (its columns by field), and checks the result.

A *field* is kubesim's standard name for a column, such as "arrival" or "cpu". A *title* is the header of one column. ``Match``
finds the field of each title. Unknown columns cause a warning, or an error if they surely are *demand*: a request or a number of Pods.
Ignoring demand would give results that are wrong but look plausible. ``where`` is the file and line of the header, for messages.

A long table is read in *pieces* of consecutive rows, each with its own grid and frame.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence, Set
from dataclasses import replace
from typing import Any, Self

from kubesim.api.problems import UNKNOWN_COLUMNS, Problem
from kubesim.workload.traces.csv_rows import Advice, MissingColumns, TableError, Warn, decimal_mark
from kubesim.workload.traces.tables import doubts
from kubesim.workload.traces.tables.cells import Cells
from kubesim.workload.traces.tables.content import header_key
from kubesim.workload.traces.tables.frame import NAME_FIELDS, Frame
from kubesim.workload.traces.tables.grid import IN_MEMORY, Grid
from kubesim.workload.traces.tables.guesses import requests
from kubesim.workload.traces.tables.guesses.advice import advice, demand_advice
from kubesim.workload.traces.tables.guesses.candidates import with_start_and_end
from kubesim.workload.traces.tables.matching import CORES, ColumnMapping, Constant, Layout, Match, with_numbers_resolved
from kubesim.workload.traces.tables.readings import column_reading, unit_name
from kubesim.workload.traces.tables.titled import Found, TitledColumn, stem, titles, words

# The fields that the simulation itself uses. All other columns of a file are also kept by header, in ``Frame.extra_columns``.
MODELLED_FIELDS = frozenset(
    ("name", "arrival", "duration", "time_limit", "cancel_after", "cpu", "memory", "gpu", "instances", "nodes", "owner")
)
TEXT_FIELDS = frozenset(("owner", "namespace", "labels", "node_selector", "gpu_model", "zone", "pool", "taints", "topology"))


class UnknownColumns(Problem):
    """The warning that a table has columns with these ``titles``, which give no field."""

    def __new__(cls, where: str, titles: Sequence[str]) -> Self:
        """Make the string."""
        return super().__new__(cls, where, f"ignoring unknown columns: {', '.join(map(repr, dict.fromkeys(titles)))}")

    def __init__(self, where: str, titles: Sequence[str]) -> None:
        super().__init__(where, self.removeprefix(f"{where}: "), code=UNKNOWN_COLUMNS)
        self.titles = titles

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.source, self.titles)


def to_frame(grid: Grid, layout: Layout, warn: Warn, mapping: ColumnMapping = ColumnMapping()) -> Frame:  # noqa: B008
    """Return the columns of a grid by field. Raises ValueError, with the header's line, for missing, duplicate or suspect columns.

    ``layout`` has the titles that the table's format knows, and ``mapping`` the user's options ``--column``.
    """
    where = f"{grid.source}:{grid.header_line}"
    columns = _titled_columns(grid)
    mapped_levels, other_levels = _index_levels(grid, mapping)
    columns += mapped_levels
    mapping = with_numbers_resolved(columns, layout, mapping, warn, where)
    columns += _needed_levels(other_levels, columns, layout, mapping, where)
    match = Match(columns, layout, mapping, where)
    found = match.found
    has_proven_unit = layout.is_any_table and doubts.settle_duration_unit(match)
    if layout.is_any_table:
        doubts.drop_doubtful_columns(match, layout, mapping)
        if grid.source != IN_MEMORY:
            doubts.drop_tags(match, mapping)
    # This is taken first, so that users' functions still find a column such as "RAM (GB)" by its title.
    modelled = [found[field].cells for field in MODELLED_FIELDS.intersection(found) if field not in mapping.constants]
    match.use_stated_units(layout, mapping)
    unknown = _unknown_columns(match.unused, layout)
    _check_columns(grid, layout, match, unknown, {*found, *mapping.constants}, warn, where)
    # A first column without a title is the index that pandas and R write.
    untitled = [column for column in match.unused if not column.title and column != columns[0]]
    if positions := [column.reference for column in untitled if any(column.cells.texts())]:
        warn(f"{where}: ignoring columns without a header, at these positions: {', '.join(positions)}")

    frame = _frame_of(grid, found, has_fixed_units=not layout.is_any_table)
    frame.can_map = layout.can_map
    used = {field: column for field, column in found.items() if field not in mapping.constants}
    if layout.is_any_table:
        doubts.check_units(frame, with_start_and_end(used, unknown), warn, where)
    elif "arrival" in used:  # a known format has fixed units, but its dates may be local
        doubts.check_units(frame, {"arrival": used["arrival"]}, warn, where)
    if has_proven_unit:
        doubts.prefer_spans(frame)
    _keep_extra_columns(frame, columns, modelled)
    for field, column in found.items():
        if column.factor != 1:
            frame.set(field, frame.numbers(field) * column.factor, column.unit.removesuffix(CORES))
    set_constants(frame, mapping.constants)
    doubts.check_waits(frame, found, unknown, where)
    return frame


def _index_levels(grid: Grid, mapping: ColumnMapping) -> tuple[list[TitledColumn], list[TitledColumn]]:
    """Return the levels of a DataFrame's index that are no column too: those that the mapping names, and the others."""
    levels = [TitledColumn(title, title, cells) for title, cells in grid.levels if title not in grid.header]
    named = {header_key(title) for title in (*(title for title, _ in mapping.columns), *mapping.ignored)}
    mapped = [level for level in levels if header_key(level.title) in named]
    return mapped, [level for level in levels if level not in mapped]


def _needed_levels(
    levels: list[TitledColumn], columns: list[TitledColumn], layout: Layout, mapping: ColumnMapping, where: str
) -> list[TitledColumn]:
    """Return the levels of an index whose field no column and no constant gives."""
    if not levels:
        return []
    of_columns = Match(columns, layout, mapping, where)
    of_columns.use_stated_units(layout, mapping)
    of_levels = Match(levels, layout, ColumnMapping(), where)
    of_levels.use_stated_units(layout, mapping)
    supplied = {*of_columns.found, *mapping.constants}
    needed = {level.title for field, level in of_levels.found.items() if field not in supplied}
    return [level for level in levels if level.title in needed]


def _titled_columns(grid: Grid) -> list[TitledColumn]:
    """Return the columns of a grid. An option cannot name one by a title that is empty, is repeated, or has the option's punctuation."""
    columns = []
    title_counts = Counter(grid.header)
    last_words = defaultdict[object, list[str]](list)
    for title in grid.header:
        last_words[stem(title)] += words(title)[-1:]
    rivals = {each: frozenset(endings) for each, endings in last_words.items()}
    for position, (title, cells) in enumerate(zip(grid.header, grid.columns), 1):
        is_ambiguous = re.search("^$|[:,=]", title) or title_counts[title] > 1
        outer_title, _, member = title.partition(".")
        is_nested = member[:1].isalpha() and outer_title in title_counts
        columns.append(
            TitledColumn(title, str(position) if is_ambiguous else title, cells, is_nested=is_nested, rivals=rivals[stem(title)])
        )
    return columns


def _unknown_columns(unused: list[TitledColumn], layout: Layout) -> list[TitledColumn]:
    """Return those columns that have a title, unless the layout maps it to None, which skips it without a warning."""
    ignored_keys = {header_key(title) for title, target in layout.columns.items() if target is None}
    return [column for column in unused if column.title and header_key(column.title) not in ignored_keys]


def _check_columns(
    grid: Grid, layout: Layout, match: Match, unknown: list[TitledColumn], supplied: Set[str], warn: Warn, where: str
) -> None:
    """Raise ValueError if columns conflict, are missing, or are unknown and surely demand. Warn of other unknown columns.

    The messages end with the options that fix them. ``supplied`` has the fields that have a column or a constant.
    """
    header = grid.header
    missing = layout.missing(supplied)
    demands = requests.demand_columns(header, unknown, supplied) if unknown else {}  # by column, the field that it probably gives
    problems = list(match.conflicts.values())
    if missing:
        problems += _missing_columns(header, layout, missing)
    if not (missing and layout.can_map):  # otherwise the options name them, which is enough
        problems += [_unknown_demand(column, field, layout) for column, field in demands.items() if requests.is_surely_demand(column)]
    if layout.is_any_table:
        demands |= requests.demands_in_lists(unknown, {*supplied, *demands.values()})
    if problems:
        wrong = dict.fromkeys(match.conflicts, "ignore") | demands
        remedy = advice(match.found, missing, unknown, wrong) if layout.can_map else Advice()
        raise (MissingColumns if missing else TableError)(where, "", "; ".join(problems), remedy)
    if unknown:
        warn(UnknownColumns(where, [column.title for column in unknown]))
    if demands and layout.can_map:
        warn(f"{where}: the jobs run without what {titles(demands)} may request; {demand_advice(match.found, unknown, demands)}")


def _unknown_demand(column: TitledColumn, field: str, layout: Layout) -> str:
    if layout.can_map:
        return f"column {column.title!r} looks like demand, but is unknown (to skip it: {column.option('ignore')})"
    target = "count or pods" if field == "instances" else field  # this is a table of nodes, for which there are no options
    return f"column {column.title!r} looks like an amount, but is unknown; rename it to {target}, or remove it"


def _missing_columns(header: Sequence[str], layout: Layout, missing: list[Sequence[str]]) -> Iterable[str]:
    """Yield the clauses of an error for the ``missing`` groups of fields. Each group is named by its first field."""
    if all(map(str.isdecimal, header)):  # positions stand in for the titles
        yield "there is no header; expected one (for sacct, leave out --noheader), or the columns by position"
    else:
        first, *others = (repr(group[0]) for group in missing)
        yield f"column {first} is missing"
        yield from (f"so is {other}" for other in others)
        escaped_titles = (title if title.isprintable() else repr(title) for title in header)
        yield f"the columns are {', '.join(escaped_titles):.200}"
    if not layout.is_any_table:
        accepted = [title for title, target in {**layout.columns, **layout.fallbacks}.items() if target and target.field in missing[0]]
        yield f"expected one of {', '.join(accepted)}"


def _frame_of(grid: Grid, found: Found, has_fixed_units: bool) -> Frame:
    """Return the frame of the columns that have a field."""
    cells = {field: column.cells for field, column in found.items()}
    headers = {field: (column.title, column.unit.removesuffix(CORES)) for field, column in found.items()}
    if "arrival" in found:
        for field in found.keys() & ("start", "end"):  # they are on the same clock as the arrival
            headers[field] = (found[field].title, found[field].unit or found["arrival"].unit)
    frame = Frame(grid.source, grid.lines, cells, headers, is_piece=grid.is_piece, rows_before=grid.rows_before)
    frame.is_from_program = grid.is_from_program
    frame.readings = {field: column_reading(field, column, frame.unit(field), has_fixed_units) for field, column in found.items()}
    # Semicolons are usual in locales that write 1.234,5, so in such a file a point may separate thousands.
    frame.point_may_group = grid.separator == ";"
    frame.decimal_mark = _decimal_mark(frame)
    return frame


def _decimal_mark(frame: Frame) -> str:
    """Guess whether the table's numbers use "." or "," as the decimal mark. Return "" if they may use either, and do not show which."""
    columns = {field: column for field, column in frame.cells.items() if field not in NAME_FIELDS}
    # A spreadsheet formats numbers in any column. In a program's table, an owner such as 10.100.200.123 alone is no sign of decimal commas.
    numeric = [column for field, column in columns.items() if not (frame.is_from_program and field in TEXT_FIELDS)]
    may_use_commas = frame.point_may_group or any(column.has(",") or _has_dots_as_thousands_separators(column) for column in numeric)
    if not may_use_commas:
        return "."
    factorized_columns = (column.factorized for column in columns.values() if column.has(".") or column.has(","))
    return decimal_mark({text for _, distinct_texts in factorized_columns for text in distinct_texts})


def _has_dots_as_thousands_separators(column: Cells) -> bool:
    """Whether a cell looks like 1.234.567. ``as_floats`` is None unless all cells are plain numbers; a chunk is many cells joined."""
    return column.has(".") and column.as_floats is None and any(re.search(r"\.\d{3}\.", chunk) for chunk in column.chunks)


def _keep_extra_columns(frame: Frame, columns: list[TitledColumn], modelled: list[Cells]) -> None:
    """Keep the columns that the simulation does not use in a second frame, by title, so that the user's own functions can read them."""
    others = {column.title: column.cells for column in columns if column.title and column.cells not in modelled}
    frame.extra_columns = replace(frame, cells=others, headers={title: (title, "") for title in others}, skipped=[])


def set_constants(frame: Frame, constants: Mapping[str, Constant]) -> None:
    """Give each of these fields its value in every row."""
    for field, (value, unit) in constants.items():
        frame.drop(field)
        frame.set(field, value, unit.removesuffix(CORES))
        if isinstance(value, str):
            frame.describe(field, f"the constant {value}")
        else:
            frame.describe(field, f"the constant {value:.15g}", unit_name(field, unit))


def drop_ignored_column_warnings(warnings: Iterable[str], used: Collection[str]) -> list[str]:
    """Return the warnings, with the ``used`` columns removed from each list of ignored columns. A list left empty is dropped.

    A column that ``to_frame`` has called unknown may be read later after all, for example by the user's function that orders the batch
    queue.
    """
    kept = []
    for warning in warnings:
        if not isinstance(warning, UnknownColumns):
            kept.append(warning)
        elif unused := [title for title in warning.titles if title not in used]:
            kept.append(UnknownColumns(warning.source, unused))
    return kept
