"""Find the *candidates* for a field that a table of jobs lacks: the columns that may give it, the likeliest first.

A *field* is kubesim's name for what a column means, such as "arrival". Columns are judged by their titles or, in a table without a header,
by their values. A title is matched as its words joined in lower case, without a unit: "Run Time (ms)" is "runtime".
"""

import re
from collections import Counter
from collections.abc import Sequence

import numpy as np

from kubesim.workload.traces.tables.guesses.units import LOCAL_DATE, without_unit
from kubesim.workload.traces.tables.titled import Found, TitledColumn, title_has, words

# Words that may end the header of a time, as in "created_at".
_TIME = "(?:time|timestamp|ts|date|datetime|at|on)"
_SPAN = ".*start(?:to)?(?:stop|end|finish).*"  # a title such as "start_to_end" names a duration, and no moment
_START = f"(?!.*restart|{_SPAN}).*(?:start|begin|launch|spawn).*"
TIME_HEADERS = {  # field -> patterns for a header without its unit, the likeliest first
    # A word for submitting, or a short form such as "qtime". Failing that, a start or a timestamp, and last a plain "time".
    # The lookahead rules out lengths of time, such as "queue_duration" and "interarrival".
    "arrival": (
        rf"(?!.*(?:duration|delay|inter)).*(?:submi|arriv|creat|queued|enqueue|release).*|(?:sub|q|c){_TIME}",
        f"{_START}|(?:job)?(?!time$){_TIME}",
        "time|t",
    ),
    # The lookahead rules out requested, estimated, CPU and waiting times.
    "duration": (
        f"{_SPAN}|(?:job|task)(?:duration|runtime)",  # and not that of the whole workflow
        r"(?!.*(?:req|limit|max|est|pred|cpu|gpu|wait|queue)).*(?:duration|(?:run|running|real)time|exec|elapsed|length|servicetime|lifetime|wallclock).*",
    ),
    # The lookahead rules out words that merely contain "end", such as "suspended". A record is last updated when its job ends.
    "end": (rf"(?!.*(?:pend|spend|depend)).*(?:end|ended|finish|stop|complet|delet|terminat)(?:ed|ion)?{_TIME}*", f"updated{_TIME}?"),
    "start": (_START,),
}
# Tried only if there is no end either, since such a column is often a limit, as "walltime" is in PBS.
_LOOSE_DURATION = r".*(?:duration|runtime|wall|burst|processing).*|dur|run|len"
_IDENTIFIER_WORDS = {"id", "index", "number"}
_CLOCK = r"(?:\d+-)?\d+:\d\d:\d\d"  # such as 1-02:03:04
_MOMENT = r"\d+[-/.]\d+[-/.]\d+[ T]\d.*|1\d{9}(?:\d{3})*(?:\.\d+)?"  # a date with a time of day, or a Unix time
VALUE_PATTERNS = {  # for a table without a header: field -> patterns for the cells of its column, the likeliest first
    "arrival": (_MOMENT, r"[\d.]+[smh]?"),
    "duration": (_CLOCK,),
    "end": (_MOMENT,),
    "start": (_MOMENT,),
    # Typical core counts, then fractions below 1, then any whole number below 100.
    "cpu": (r"2|4|8|12|16|20|24|28|32|36|40|48|64|96|128|256", r"0?\.\d+", r"[1-9]\d?"),
}


def likely_columns(found: Found, missing: Sequence[Sequence[str]], free: list[TitledColumn]) -> dict[str, list[TitledColumn]]:
    """Return candidates for one field of each ``missing`` group, such as ("duration", "end"), if there are any.

    ``free`` has the columns without a field. The best candidate for a field is removed from it, so that no other field takes it too.
    """
    candidates = {}
    if "start" in found:  # without an arrival, a job arrives when it starts
        free.append(found["start"])
    is_headless = all(column.title.isdecimal() for column in free)
    matching = _matching_values if is_headless else _matching_titles

    def propose(field: str, columns: list[TitledColumn]) -> None:
        if columns:
            candidates[field] = columns
            free.remove(columns[0])

    for group in missing:
        for field in group:
            propose(field, matching(free, field))
            if field in candidates:
                break
        if "duration" in group and candidates.keys().isdisjoint(group):
            numeric = list(filter(_could_be_duration, free))
            if is_headless:  # durations vary more than requests and categories do
                numeric.sort(key=lambda column: -len(set(column.sample())))
            propose("duration", _times_named(free, "duration", _LOOSE_DURATION) or numeric)
    best = {field: columns[0] for field, columns in candidates.items()}
    fields = {*found, *best}
    # With an end but no start, the duration would count from the arrival, and so include the wait.
    if "end" in fields and fields.isdisjoint(("duration", "start")) and not title_has(best, "arrival", _START):
        propose("start", matching(free, "start"))
    return candidates


def with_start_and_end(found: Found, unknown: Sequence[TitledColumn]) -> Found:
    """Return ``found`` with the likeliest start and end, if it lacks them. They are not read, but they show the unit of the durations."""
    columns = [*unknown, *found.values()]
    spans = {field: matches[0] for field in ("start", "end") if (matches := _matching_titles(columns, field))}
    return {**spans, **found}


def _matching_titles(columns: list[TitledColumn], field: str) -> list[TitledColumn]:
    """Return the columns of numbers or dates whose title matches a pattern of the field. The first pattern with a match decides."""
    for pattern in TIME_HEADERS.get(field, ()):
        if matches := _times_named(columns, field, pattern):
            return matches
    return []


def _times_named(columns: list[TitledColumn], field: str, pattern: str) -> list[TitledColumn]:
    """Return the columns whose title matches the pattern, and that begin with a number or a date. A column of only -1 is unused."""
    named = [column for column in columns if re.fullmatch(pattern, without_unit(column.title, field)) and not _is_identifier(column)]
    used = [column for column in named if column.cells.as_floats is None or (column.cells.as_floats >= 0).any()]
    return [column for column in used if re.match(rf"-?[\d.]|{LOCAL_DATE}", column.first_text())]


def _matching_values(columns: list[TitledColumn], field: str) -> list[TitledColumn]:
    """Return the columns with cells that match a pattern of the field, most matches first. The first pattern with a match decides."""
    for pattern in VALUE_PATTERNS.get(field, ()):
        counts = Counter(column for column in columns for text in column.cells.head.texts() if re.fullmatch(pattern, text))
        if field in ("start", "end"):  # a row's times are usually in order, so the end is the last and the start precedes it
            return list(reversed(counts))
        if counts:
            return [column for column, _ in counts.most_common()]
    return []


def _could_be_duration(column: TitledColumn) -> bool:
    """Whether each cell is a number that could be a duration. The title may be anything, such as the model of a GPU."""
    numbers = column.cells.as_floats
    if numbers is None or _is_identifier(column):
        return False
    is_row_counter = len(numbers) > 2 and (np.diff(numbers) == 1).all()
    return (numbers >= 0).all() and not is_row_counter


def _is_identifier(column: TitledColumn) -> bool:
    return not _IDENTIFIER_WORDS.isdisjoint(words(column.title))
