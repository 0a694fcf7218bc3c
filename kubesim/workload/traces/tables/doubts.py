"""Settle the doubts about a table's columns. A doubt is an error only if no reading of the table is possible, and otherwise a warning.

``found`` has the column of each field, and ``where`` is the file and line of the header, for messages.
"""

import re
from collections.abc import Sequence, Set

from kubesim.workload.traces.cells import EXPECTED_UNIT
from kubesim.workload.traces.csv_rows import Warn
from kubesim.workload.traces.tables.cells import Cells
from kubesim.workload.traces.tables.content import header_key
from kubesim.workload.traces.tables.frame import Frame
from kubesim.workload.traces.tables.guesses import units
from kubesim.workload.traces.tables.guesses.advice import advice
from kubesim.workload.traces.tables.matching import ColumnMapping, Layout, Match
from kubesim.workload.traces.tables.readings import AS_WRITTEN, unit_name
from kubesim.workload.traces.tables.stated_units import bracketed_unit
from kubesim.workload.traces.tables.titled import REQUEST_FIELDS, Found, TitledColumn, titles

_EXPECTED_IN_DEFAULT_UNIT = {
    "arrival": "seconds; for milliseconds, name the column arrival_ms or map it with a unit (a trace spans at most 10 years)",
    "duration": "a run time from 0 to 10 years",
    "memory": EXPECTED_UNIT,
}
_AMOUNT = re.compile(r"\+?[\d.,]+(?:[eE][+-]?\d+)? ?m?$")
_START_OF_AMOUNT = re.compile(r"[+.\d]")


def drop_doubtful_columns(match: Match, layout: Layout, mapping: ColumnMapping) -> None:
    """Stop using the doubtful columns that only a fallback header gives, and that the table can do without.

    For example, a column "elapsed" in milliseconds is not needed beside a start and an end.
    """
    for field in ("arrival", "duration", "cpu", "gpu"):
        column = match.found.get(field)
        other_fields = {*match.found, *mapping.constants} - {field}
        if column is None or layout.missing(other_fields | match.percentage_fields):
            continue
        is_fallback = header_key(column.title) in map(header_key, layout.fallbacks)
        if is_fallback and not (column.unit or mapping.title_of(field)) and _is_doubtful(match, field):
            match.unused.append(match.found.pop(field))
            match.fall_back_on_percentages(layout, mapping)


def _is_doubtful(match: Match, field: str) -> bool:
    found = match.found
    column = found[field]
    if field in REQUEST_FIELDS:  # with even one amount, any other cell is a bad cell
        if column.sample().size:
            return False
        texts = set(column.cells.factorized[1]) - {"", "0", "0.0"}
        # In the only column for a field, a cell such as "4 cores" is taken for a misspelt amount.
        amount = _AMOUNT if field in match.percentage_fields else _START_OF_AMOUNT
        return bool(texts) and not any(map(amount.match, texts))
    contradicts_spans = field == "duration" and units.has_spans(found) and field in units.doubtful_units(found)
    return contradicts_spans or not units.is_readable(column, field)


def warn_of_percentages(found: Found, mapping: ColumnMapping, warn: Warn, where: str) -> None:
    """Warn of each column such as "%cpu" that is read only because the table has no other request."""
    for field, column in found.items():
        if "%" in column.title and not mapping.title_of(field):
            remedy = column.option(field, units.HUNDREDTHS if field == "cpu" else "%")
            warn(f"{where}: column {column.title!r} is read as the {field}, but may be a percentage, as in {remedy}")


def warn_of_capitals(found: Found, mapping: ColumnMapping, layout: Layout, warn: Warn, where: str) -> None:
    """Warn of each extended resource whose header has lost its capitals. In Kubernetes, that makes it another resource."""
    for field, column in found.items():
        name = column.title.rpartition("/")[2]
        if field != column.title.lower() or "/" not in field or name == name.lower() or mapping.title_of(field):
            continue
        resource = f"{field.rpartition('/')[0]}/{name}"  # a domain has no capitals
        keep = column.option(resource) if layout.can_map else "Node objects or a template"
        remedy = f"use {field} everywhere, or keep the capitals with {keep}"
        warn(f"{where}: column {column.title!r} is read as {field}, which is another resource than {resource}; {remedy}")


def unread_index(index_titles: Sequence[str], layout: Layout, supplied: Set[str], where: str) -> str:
    """Say which parts of a DataFrame's index would give a field that is not ``supplied``. Return "" if there are none."""
    if not index_titles:
        return ""
    levels = [TitledColumn(title, title, Cells()) for title in index_titles]
    found = Match(levels, layout, ColumnMapping(), where).found
    unread = [level for field, level in found.items() if field not in supplied]
    if not unread:
        return ""
    return f"ignoring the DataFrame's index {titles(unread)}; call reset_index() to read it, or reset_index(drop=True) to discard it"


def warn_of_unread_units(frame: Frame, found: Found, mapping: ColumnMapping, warn: Warn, where: str) -> None:
    """Warn of each column such as "Duration (min)" that is mapped without a unit, and so is read in another than its title states."""
    for field, column in found.items():
        if column.unit or column.factor != 1 or not mapping.title_of(field):
            continue
        stated = bracketed_unit(column.title, field)
        used = frame.readings[field].unit
        if stated and used not in (AS_WRITTEN, unit_name(field, stated.lower())):
            remedy = column.option(field, stated)
            warn(f"{where}: column {column.title!r} is read as {used}; for the unit of its header, write {remedy}")


def check_units(frame: Frame, found: Found, warn: Warn, where: str) -> None:
    """Warn of each column whose values are doubtful in the default unit. Raise ValueError if they are impossible in it."""
    for field, unit in units.doubtful_units(found).items():
        column = found[field]
        # Local dates, and durations such as 12:34, can be read in several ways. There is no safe default, so the user has to choose.
        if column.cells.as_floats is None:
            expected = "an ISO timestamp or a format, or for a duration the unit sec (MM:SS) or min (HH:MM)"
            raise frame.row(0).error(field, f"{expected}; {advice(found)}")
        is_impossible = units.is_impossible(column.cells.as_floats, field)
        if is_impossible.any():
            frame.require(field, ~is_impossible, f"{_EXPECTED_IN_DEFAULT_UNIT[field]}; {advice(found)}")
        if not frame.rows_before:  # only the first piece warns
            remedy = column.option(field, unit)
            if unit == units.OPEN_UNIT:
                remedy += f"; {units.unit_choices(field)}"
            warn(f"{where}: column {units.assumption(column, field)}, but its values suggest another unit, as in {remedy}")
