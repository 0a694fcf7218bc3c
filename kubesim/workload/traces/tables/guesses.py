"""Guess from its header and its values what a column of a table of jobs means, and in which unit.

A guess is never applied. It goes into an error or a warning, as an option ``--column`` that the user can check and copy.

A *field* is kubesim's name for what a column means, such as "arrival". A *demand* is a column that looks like a request or a number of
Pods. A *bare* number has no unit. ``found`` always maps each field that is known so far to its column.
The unit "machine" means a fraction of one machine. To find a time or a demand, a header's words are joined in lower case, without a
unit, and then matched against patterns: "Run Time (ms)" is "runtime".
"""

import re
import shlex
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from datetime import datetime
from itertools import product
from typing import NamedTuple

import numpy as np

from kubesim.kernel.time import SECOND, format_duration
from kubesim.workload.traces.cells import MEMORY_SUFFIXES, TIME_UNITS, UNITLESS_MEMORY_BYTES_MIN
from kubesim.workload.traces.csv_rows import EMPTY
from kubesim.workload.traces.tables.cells import Cells
from kubesim.workload.traces.tables.values import SPAN_NS_MAX, TIME_NS_MAX, timestamps


class TitledColumn(NamedTuple):
    """A column of a table, with the unit and the factor that its header or the user has given."""

    title: str  # in a table without a header, its position counted from 1
    reference: str  # how an option names it: by its title or, if that is ambiguous, by its position
    cells: Cells
    unit: str = ""
    factor: float = 1


Found = Mapping[str, TitledColumn]
Demands = Mapping[TitledColumn, str]  # a column -> the field that it probably gives
_FILLER_WORDS = (  # words that may surround the name of a resource in a header
    "(?:n|nb|no|nr|num|number|of|count|cnt|req|requests?|requested|required|demand|plan|alloc|allocated|total|per|job|pod|task|size|vm|amount)"
)
REQUEST_FIELDS = ("cpu", "memory", "gpu")
REQUEST_HEADERS = {  # field -> a pattern for the words in a header that suggest this field
    "gpu": r"v?gpus?|acc|accelerators?|cards",
    "cpu": r"v?cpus?|cores?|cpucores|procs?|processors?|(?:hw)?threads|slots",
    "memory": r"(?:mem|memory|ram)(?:[kmgt]i?b|bytes)?",
    "instances": r"instances?|inst|replicas?|workers?|tasks|pods|nodes?|hosts|machines|servers|parallelism|worldsize",
}
_LIST_HEADER = r"(?i).*(?:[gt]res|resources?|requests?)"  # of a column whose cells may list several requests by name
# Matches a whole cell that is such a list. The group is the amount of the resource "{}", if the list has it.
_LISTED_AMOUNT = r"""(?x)
    ^(?= \W*[a-z] .* [:=][ '"]*\d )     # a list begins with a name, and has a number after a colon or an equals sign
    (?: .*? \b(?:{}) (?::[\w.-]+)?      # the resource, perhaps with a model, as in gpu:v100:2
        ['"]?[:=][ '"]* (\d[\w.+-]*) )?  # its amount, with any unit or exponent
    .*"""
_PER_NODE = r"per.?node|^(?!.*alloc).*gres"  # in the header of a request for each node. Slurm's GRES are such, unless they are allocated
_HINTS = {  # field -> a pattern for any part of a header
    "arrival": "submi|arriv",
    "duration": "duration|elapsed|run.?time",
    "gpu": "gpu|[gt]res",
    "cpu": r"(?<!%)cpu|(?<!s)core",  # neither "%cpu" nor "score"
    "memory": "mem",
    "nodes": "nodes|node.?(?:count|num)",
}
_NO_IDENTIFIER = "(?!(?:node|instance|worker|replica|inst)$)"  # as a whole header, these words are identifiers, not counts
# Words that may end the header of a time, as in "created_at".
_TIME = "(?:time|timestamp|ts|date|datetime|at|on)"
TIME_HEADERS = {  # field -> patterns for a header without its unit, the likeliest first
    # A word for submitting, or a short form such as "qtime". Failing that, a start, or any plain time such as "timestamp".
    "arrival": (rf".*(?:submi|arriv|creat|queued|enqueue|release).*|(?:sub|q|c){_TIME}", rf".*(?:start|begin|launch).*|(?:job)?{_TIME}|t"),
    "duration": (
        # The lookahead rules out requested, estimated, CPU and waiting times. The second pattern is looser, and has no such check.
        r"(?!.*(?:req|limit|max|est|pred|cpu|gpu|wait|queue)).*(?:duration|(?:run|running|real)time|exec|elapsed|length|servicetime|lifetime|wallclock).*",
        r".*(?:duration|runtime|wall|burst|processing).*|dur|run|len",
    ),
    # The lookahead rules out words that merely contain "end", such as "suspended".
    "end": (rf"(?!.*(?:pend|spend|depend)).*(?:end|ended|finish|stop|complet|delet|terminat)(?:ed|ion)?{_TIME}?",),
    "start": (r".*(?:start|begin|launch).*",),
}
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
# A date that is not in ISO form, as in 05/01/2024, 5-Jan-2024 or Fri Jan 5. The formats that are tried on it have "{}" for the time of day.
_LOCAL_DATE = r"\d\d?[-/. ]\w+[-/. ]\d|[A-Z][a-z]{2} "
DATE_FORMATS = (
    "%m/%d/%Y{}",
    "%d/%m/%Y{}",
    "%m/%d/%y{}",
    "%d/%m/%y{}",
    "%d.%m.%Y{}",
    "%d-%m-%Y{}",
    "%d-%b-%Y{}",
    "%d %b %Y{}",
    "%a %b %d{} %Y",
)
TIME_FORMATS = (" %H:%M:%S", " %H:%M", " %H:%M:%S.%f", " %I:%M:%S %p", " %I:%M %p", "")
CONSTANTS = {"arrival": "0", "duration": "1h"}  # offered where no column could give the field
TIME_WORDS = {  # a unit -> a pattern for its names in a header
    "ns": "ns|nanos|nanosecs?|nanoseconds?",
    "us": "us|micros|microsecs?|microseconds?",
    "ms": "ms|msecs?|millis|millisecs?|milliseconds?",
    "s": "s|secs?|seconds?",
    "min": "m|mins?|minutes?",
    "h": "h|hrs?|hours?",
    "d": "d|days?",
}
_BYTE_WORDS = {"B": "bytes"} | {unit: unit.lower() for unit in MEMORY_SUFFIXES}
# field -> unit -> a pattern for the words in a header that name this unit
UNIT_WORDS = {"cpu": {"m": "milli.*"}, "memory": _BYTE_WORDS} | dict.fromkeys(TIME_HEADERS, TIME_WORDS)
UNIX_MILLISECONDS_MIN = 1e11
UNIX_TIME_UNITS = ((1e17, "ns"), (1e14, "us"), (UNIX_MILLISECONDS_MIN, "ms"))  # the least value of a Unix time in each
MEMORY_UNITS = ((2**24, "B"), (2**18, "KiB"), (200, "MiB"), (0, "GiB"))  # the least plausible median in each
WEEK_SECONDS = 604_800
SPAN_SECONDS_MAX = SPAN_NS_MAX / SECOND
SAMPLE_ROWS = 10_000
ROWS_MIN = 100  # fewer durations say little about their unit


def advice(found: Found, missing: Sequence[Sequence[str]] = (), unknown: Sequence[TitledColumn] = (), demands: Demands = {}) -> str:  # noqa: B006
    """Return the end of an error: the options with which a table probably loads.

    One field of each ``missing`` group is still needed, and is looked for among the ``unknown`` columns. ``demands`` gives the probable
    field of some columns; the field "ignore" marks a column whose field another column has already.
    """
    # First choose the columns. ``chosen`` has those that the options will map, by field, and ``ignored`` those that they will skip. If
    # several demands have the same field, the first is chosen. ``remarks`` is the text that precedes the options.
    chosen: dict[str, TitledColumn] = {}
    ignored = [found[field] for field in _unusable_fields(found)]
    for column, field in demands.items():
        if field == "ignore" or chosen.setdefault(field, column) != column:
            ignored.append(column)
    remarks = ""
    # A count of machines is the field "nodes", over which the requests are split. A count of tasks, as Slurm has it, is packed onto nodes
    # by "tasks_per_node". Mapping that field to the count of tasks itself puts all the tasks of a job on one node.
    if _has_words(chosen, "instances", "node|host|machine|server") and _splits_totals({**found, **chosen}):
        chosen["nodes"] = chosen.pop("instances")
    elif _has_words(chosen, "instances", "tasks"):
        if packing := [column for column in unknown if re.search("(?i)tasks?.?per.?node", column.title)]:
            chosen["tasks_per_node"] = packing[0]
        elif _has_words(chosen, "gpu", _PER_NODE):  # as Pods, the tasks would each get all the GPUs of their node
            chosen["tasks_per_node"] = chosen["instances"]
            remarks += "with the options below, each job runs on one node; "
    candidates = _likely_columns(found, missing, [column for column in unknown if column not in demands])
    for field, (first, *rest) in candidates.items():
        chosen[field] = first
        if rest:
            remarks += f"the {field} may also be {titles(rest)}; "
    if not chosen and len(missing) > 2:  # options that are all constants would load the table without reading it
        return "no column looks like one of these; name them, as in --column arrival=HEADER"

    # Each chosen column gets the unit that its header names or its values suggest. Known columns may need a unit too.
    # A field gets an option exactly if it is in ``units``, even with the unit "".
    units = {field: _unit_in_header(column.title, field) for field, column in chosen.items()}
    columns = {**found, **{field: column._replace(unit=units[field]) for field, column in chosen.items()}}
    units |= doubtful_units(columns)
    options = []
    for field, column in sorted(columns.items()):
        unit = units.get(field, "")
        if field in units:
            options.append(option(column, field, unit))
        # Say how bare numbers will be read if their unit is a guess: from the values, or the default of seconds.
        if not column.unit and (unit or field in ("arrival", "duration")) and _sample(column).size:
            remarks += f"with the options below, {assumption(column, field, unit)}; "
    if columns.keys() & ("nodes", "tasks_per_node"):
        options += [f"--column per_node={field}" for field in REQUEST_FIELDS if _is_per_node(columns, field)]
    options += [option(column, "ignore") for column in ignored if column not in chosen.values()]
    options += [f"--column {group[0]}=const:{CONSTANTS.get(group[0], 1)}" for group in missing if chosen.keys().isdisjoint(group)]
    return f"{remarks}check these guesses, and add them (columns= in Python): {' '.join(options)}"


def titles(columns: Iterable[TitledColumn]) -> str:
    """Return the titles of columns as a list for a message."""
    return ", ".join(repr(column.title) for column in columns)


def assumption(column: TitledColumn, field: str, unit: str = "") -> str:
    """Say in which unit a column of bare numbers is read, and what a typical one then means."""
    median = _median(_sample(column))
    unit = unit or {"cpu": "cores", "memory": "bytes"}.get(field, "seconds")
    typical = f"{median:g} {unit}"
    if field in TIME_HEADERS:
        time_ns = round(min(median * TIME_UNITS.get(unit, SECOND), TIME_NS_MAX))
        is_date = field != "duration" and time_ns > SPAN_NS_MAX
        typical = str(np.datetime64(time_ns // SECOND, "s")) if is_date else format_duration(time_ns)
    return f"{column.title!r} is read as {unit} (a typical value is then {typical})"


def is_impossible(numbers: np.ndarray, field: str) -> np.ndarray:
    """Return which bare numbers cannot be in the field's default unit.

    That is memory of less than 1 MiB, or a time of more than 10 years. Unix times of arrival count from the earliest. Any cpu is possible.
    """
    if field == "memory":
        return (numbers > 0) & (numbers < UNITLESS_MEMORY_BYTES_MIN)
    origin = unix_origin(numbers) if field == "arrival" else 0
    return (numbers - origin > SPAN_SECONDS_MAX) & (field != "cpu")


def unix_origin(numbers: np.ndarray) -> float:
    """Return the earliest of a column of Unix times in seconds, or 0 for any other column.

    Among Unix times since 2001, a 0 stands for an unknown time. Among smaller numbers, it shows that they count from the trace's start.
    """
    earliest: float = np.min(numbers, where=numbers > 0, initial=np.inf)
    least_plausible = 1e9 if 0 in numbers else SPAN_SECONDS_MAX  # 1e9 is the Unix time of September 2001
    return earliest if least_plausible < earliest < UNIX_MILLISECONDS_MIN else 0


def unix_time_unit(number: float) -> str:
    """Return the unit in which a number is a Unix time, or "" if it is too small for any unit but seconds."""
    return next((unit for least, unit in UNIX_TIME_UNITS if number >= least), "")


def option(column: TitledColumn, field: str, unit: str = "") -> str:
    """Return the option that maps a column to a field, quoted for a shell."""
    return "--column " + shlex.quote(f"{field}={column.reference}:{unit}".removesuffix(":"))


def demand_columns(header: Sequence[str], unknown: Iterable[TitledColumn], supplied: Set[str]) -> dict[TitledColumn, str]:
    """Return the field of each unknown column that looks like a request or a number of Pods which no other column supplies.

    ``header`` has all titles of the table, and ``supplied`` the fields that already have a column or a constant.
    """
    patterns = {field: pattern for field, pattern in REQUEST_HEADERS.items() if field not in supplied}
    if supplied & {"nodes", "count"}:  # these also give a number: of a job's Pods, and in a table of nodes of equal nodes
        patterns.pop("instances", None)
    if supplied.isdisjoint(REQUEST_FIELDS):  # then a resource without a name, such as "res_0", is taken for processors
        patterns["cpu"] += "|res(?:ources?)?0?"
    first_words = Counter(word for title in header for word in _words(title)[:1])
    # The first word that more than half of the headers share, such as "slurm" in slurm_id and slurm_cpus, or else "".
    prefix = "".join(word for word, count in first_words.items() if 2 * count > len(header))
    demands: dict[TitledColumn, str] = {}
    for column, field in product(unknown, patterns):
        key = _without_unit(column.title, field)
        # The name of the resource, with any filler words around it, as in "requested_cores_per_node".
        pattern = f"(?:{prefix})?{_FILLER_WORDS}*(?:{patterns[field]}){_FILLER_WORDS}*(?:per(?:node|instance|worker))?"
        if re.fullmatch(_NO_IDENTIFIER + pattern, key) and _has_amounts(column.cells, field):
            demands.setdefault(column, field)
    return demands


def unread_options(found: Found, unknown: Sequence[TitledColumn]) -> list[str]:
    """Return an option for each unknown column of numbers whose header hints at a request or a time that no column gives.

    The hints are far looser than those of ``demand_columns``, so they only go into a warning.
    """
    return [
        option(column, field, _unit_in_header(column.title, field))
        for field, column in product(_HINTS, unknown)
        if field not in found and re.search(_HINTS[field], column.title.lower()) and _first_text(column.cells)[:1].isdecimal()
    ]


def demands_in_lists(unknown: Iterable[TitledColumn], supplied: Set[str]) -> dict[TitledColumn, str]:
    """Return the amounts of each request that is not ``supplied``, but that an unknown column such as "req_tres" lists."""
    demands = {}
    for column, field in product(unknown, REQUEST_FIELDS):
        # Looking for "cpu", "mem" or "gpu" is much quicker than parsing the lists.
        if field not in supplied and re.fullmatch(_LIST_HEADER, column.title) and column.cells.has(field[:3]):
            amounts = listed_amounts(column, field)
            if _has_amounts(amounts.cells, field):
                demands[amounts] = field
    return demands


def listed_amounts(column: TitledColumn, field: str) -> TitledColumn:
    """Return a column in which each list of requests is replaced by the amount of one field, or by "" if the list lacks it.

    A list is written as Slurm's TRES (cpu=8,gres/gpu=2), as its GRES (gpu:v100:2), or as a mapping ({'cpus': 0.5}).
    """
    if field not in REQUEST_FIELDS or not any(map(column.cells.has, ":=")):
        return column
    pattern = _LISTED_AMOUNT.format(REQUEST_HEADERS[field])
    texts = (re.sub(r"mem=[\d.]+[KMGT]\b", r"\g<0>i", text) for text in column.cells.texts())  # Slurm's 4G is 4Gi
    return column._replace(cells=Cells.of(re.sub(pattern, r"\1", text) for text in texts))


def doubtful_units(found: Found) -> dict[str, str]:
    """Return the unit that the values suggest for each column without one, where that is not the default."""
    units: dict[str, str] = {}
    # ``clock_unit`` is the unit of the arrivals, given or guessed. They are judged first, since other times tend to share their unit.
    # In ``units``, "" means that the default is plausible. A column that has a unit or a factor gets no entry.
    clock_unit = found["arrival"].unit if "arrival" in found else ""
    for field in ("arrival", "duration", "cpu", "memory"):
        if field in found and not found[field].unit and found[field].factor == 1:
            units[field] = _unit_of_values(found, field, clock_unit)
            clock_unit = units.get("arrival", clock_unit)
    # A clock that starts near 0 probably has the unit of the durations.
    if units.get("arrival") == "" and units.get("duration") and (_sample(found["arrival"]) < SPAN_SECONDS_MAX).any():
        clock_unit = units["arrival"] = units["duration"]
    # If memory is a fraction of a machine and every cpu is below 1, cpu is probably such a fraction too.
    if units.get("memory") == "machine" and "cpu" in units and 0 < _sample(found["cpu"]).max(initial=0) < 1:
        units["cpu"] = "machine"
    if "duration" in units:  # the time from start to end is better evidence than the size of the values
        units["duration"] = _unit_of_spans(found, clock_unit) or units["duration"] or _unit_of_long_jobs(found)
    return {field: unit for field, unit in units.items() if unit not in ("", "B", "s")}


def _unit_of_values(found: Found, field: str, clock_unit: str) -> str:
    """Return the unit or the date format that the values of one column suggest, or "" if the default is plausible."""
    column = found[field]
    values = _sample(column)
    if not values.size:  # no positive bare numbers, so the column may have clock times or dates
        if field == "duration" and any(re.fullmatch(r"\d+:\d\d", text) for text in column.cells.head.texts()):
            return "sec"  # MM:SS
        return date_format(column.cells) if field == "arrival" else ""
    median = _median(values)
    if field == "memory":
        if "nodes" in found and not _is_per_node(found, field) and (node_counts := found["nodes"].cells.as_floats) is not None:
            per_node = column.cells.as_floats / np.fmax(node_counts, 1)  # of a job's total, only a node's part shows the unit
            median = _median(per_node[per_node > 0])
        unit = "machine" if values.max() <= 1 else next(unit for least, unit in MEMORY_UNITS if median >= least)
        return "MiB" if unit == "KiB" and _has_words(found, field, "req_mem|mem_req") else unit  # as Slurm names and counts it
    if field == "cpu":
        return "m" if median >= 500 and not (values % 50).any() else ""
    # The field is a time. If some are over 10 years as seconds, milliseconds are the last resort.
    unit_if_too_long = "ms" if is_impossible(column.cells.as_floats, field).any() else ""
    if field == "arrival":
        # Unix times are close together for their size. Large times that are not count from the trace's start, in the next finer unit.
        if median >= UNIX_MILLISECONDS_MIN and _median(abs(values - median)) > median / 5:
            median *= 1000
        return unix_time_unit(median) or unit_if_too_long
    # The field is the duration. It shares a fine unit with the arrivals, or else gets one in which a typical job is not absurdly long.
    if clock_unit in ("ms", "us", "ns"):
        return clock_unit
    if median > 100 * WEEK_SECONDS:
        return "us"
    are_whole_thousands = not (values % 1000).any() and len(set(values)) > 10  # whole seconds, written as milliseconds
    if median > WEEK_SECONDS or are_whole_thousands:
        return "ms"
    # Many small numbers with decimals, such as 0.25 and 1.5, are more likely hours than seconds.
    is_mostly_fractions = len(values) >= ROWS_MIN and (values % 1 > 0).mean() > 0.5
    return "h" if median < 5 and is_mostly_fractions else unit_if_too_long


def _unit_of_spans(found: Found, clock_unit: str) -> str:
    """Return the unit in which most durations are about the time from start to end, or "" if there is none."""
    if "start" not in found or "end" not in found:
        return ""
    start, end = (_seconds(found[field].cells.head, found[field].unit or clock_unit) for field in ("start", "end"))
    for unit in ("s", "ms", "us", "ns", "min", "h"):
        if np.isclose(_seconds(found["duration"].cells.head, unit), end - start, rtol=0.2).mean() > 0.5:
            return unit
    return ""


def _unit_of_long_jobs(found: Found) -> str:
    """Return "ms" if a typical job, read in seconds, runs over an hour and 100 times as long as all jobs take to arrive."""
    arrival = found.get("arrival")
    span_seconds = np.ptp(_seconds(arrival.cells, arrival.unit)) if arrival else 0  # NaN if it is unknown, which no duration exceeds
    plausible_seconds = max(100 * span_seconds, 3600) if span_seconds else 36_000  # jobs that arrive at once may well take hours
    durations = _sample(found["duration"])
    return "ms" if len(durations) >= ROWS_MIN and _median(durations) > plausible_seconds else ""


def date_format(cells: Cells) -> str:
    """Return the format of a column of dates that are not in ISO form, or "".

    If the day and the month could be swapped, take the order in which the dates are closer together.
    """
    if not re.match(_LOCAL_DATE, _first_text(cells)):
        return ""
    spans = {}
    for day, time in product(DATE_FORMATS, TIME_FORMATS):
        candidate = day.format(time)
        with suppress(ValueError):
            moments = [datetime.strptime(text, candidate) for text in cells.texts() if text]  # noqa: DTZ007
            spans[candidate] = max(moments) - min(moments)
    return min(spans, key=spans.__getitem__, default="")


def _seconds(cells: Cells, unit: str) -> np.ndarray:
    """Return a column of numbers or ISO timestamps as seconds. For any other column, return one NaN."""
    times_ns = timestamps(cells) if cells.as_floats is None else cells.as_floats * TIME_UNITS.get(unit, SECOND)
    return np.array([np.nan]) if times_ns is None else times_ns / SECOND


def _sample(column: TitledColumn) -> np.ndarray:
    """Return the first positive numbers of a column, or none if it is not numeric."""
    numbers = column.cells.as_floats
    return np.empty(0) if numbers is None else numbers[numbers > 0][:SAMPLE_ROWS]


def _median(numbers: np.ndarray) -> float:
    """Return the lower median. The first call of ``np.median`` would import numpy.ma, which takes longer than reading a small table."""
    return float(np.sort(numbers)[(len(numbers) - 1) // 2])


def _first_text(cells: Cells) -> str:
    """Return the first cell that is not empty."""
    return next((text for text in cells.texts() if text.lower() not in EMPTY), "")


def _words(title: str) -> list[str]:
    """Return the words of a header in lower case. A capital begins a word, except within a unit such as GiB."""
    # For example, "reqMemGiB" gives "req", "mem" and "gib". A percent sign is a word of its own.
    return re.findall(r"[^\W_]+|%", re.sub(r"(?<=[a-z])(?<![KMGT]i)(?=[A-Z])", " ", title).lower())


def _without_unit(title: str, field: str) -> str:
    """Return the words of a header joined together, without those that name a unit of the field."""
    units = "|".join(UNIT_WORDS.get(field, {}).values())
    return "".join(word for word in _words(title) if not re.fullmatch(units, word))


def _unit_in_header(title: str, field: str) -> str:
    """Return the unit of the field that a word of the header names, or ""."""
    for unit, pattern in UNIT_WORDS.get(field, {}).items():
        if any(re.fullmatch(pattern, word) for word in _words(title)):
            return unit
    return ""


def _has_amounts(cells: Cells, field: str) -> bool:
    """Whether a column has a number that would change the demand: any but 0, and for a number of Pods any but 0 and 1.

    Slurm's amounts per node or per core, such as 4Gn and 4Gc, do not count, since no option could read them.
    """
    harmless = r"[01](\.0)?" if field == "instances" else r"0(\.0)?"
    _, distinct_texts = cells.factorized
    # A cell counts if it begins with a digit or a point, is not harmless, and does not end in "n" or "c".
    return any(re.match(rf"(?!{harmless}$|.*[nc]$)[\d.]", text) for text in distinct_texts)


def _unusable_fields(found: Found) -> Iterator[str]:
    """Yield the optional fields whose columns would cause the next error."""
    if "priority" in found and re.search(r"[A-Za-z]|\.0*[1-9]", _first_text(found["priority"].cells)):  # such as High or 0.7
        yield "priority"
    if "name" in found and found.keys().isdisjoint(("namespace", "after")):  # a namespace may tell names apart, and "after" needs them
        codes, distinct_names = found["name"].cells.factorized
        if len(distinct_names) < len(codes) or max(map(len, distinct_names)) > 63:
            yield "name"


def _splits_totals(found: Found) -> bool:
    """Return whether there are requests, and they are those of a whole job or of each node, unlike cpus_per_task."""
    headers = [found[field].title.lower() for field in REQUEST_FIELDS if field in found]
    return bool(headers) and not re.search(r"per(?!.?node)", " ".join(headers))


def _is_per_node(found: Found, field: str) -> bool:
    """Return whether a request seems to be that of each node. In a table of Slurm's tasks, so are the memory and the GPUs."""
    is_slurm_default = "tasks_per_node" in found and field != "cpu" and not _has_words(found, field, "per")
    return field in found and (is_slurm_default or _has_words(found, field, _PER_NODE))


def _has_words(found: Found, field: str, pattern: str) -> bool:
    """Return whether a field has a column, with the pattern somewhere in its header."""
    return field in found and bool(re.search(pattern, found[field].title.lower()))


def _likely_columns(found: Found, missing: Sequence[Sequence[str]], free: list[TitledColumn]) -> dict[str, list[TitledColumn]]:
    """Return the likeliest of the ``free`` columns for each missing field. The first of each list is removed from ``free``.

    Columns are judged by their headers or, in a table without a header, by their values.
    """
    chosen = {}
    if "start" in found:  # without an arrival, a job arrives when it starts
        free.append(found["start"])
    is_headless = all(column.title.isdecimal() for column in free)
    patterns, matching = (VALUE_PATTERNS, _matching_values) if is_headless else (TIME_HEADERS, _matching_headers)

    # Take the columns that match the field's first pattern that any column matches, and return whether there are any.
    def choose(field: str) -> bool:
        for pattern in patterns.get(field, ()):
            if matches := matching(free, field, pattern):
                chosen[field] = matches
                free.remove(matches[0])
                return True
        return False

    for group in missing:
        has_column = any(map(choose, group))  # stops at the first field that has a column
        if "duration" in group and not has_column:  # a duration's header may be anything, such as the model of a GPU
            spans = list(filter(_has_spans, free))
            if spans:
                chosen["duration"] = spans
                free.remove(spans[0])
    fields = {*found, *chosen}
    # With an end but no start, the duration would count from the arrival, and so include the wait.
    if "end" in fields and fields.isdisjoint(("duration", "start")):
        choose("start")
    return chosen


def _matching_headers(columns: list[TitledColumn], field: str, pattern: str) -> list[TitledColumn]:
    """Return those columns whose header matches the pattern, and that begin with a number or a date."""
    named = [column for column in columns if re.fullmatch(pattern, _without_unit(column.title, field))]
    return [column for column in named if re.match(rf"-?[\d.]|{_LOCAL_DATE}", _first_text(column.cells))]


def _matching_values(columns: list[TitledColumn], field: str, pattern: str) -> list[TitledColumn]:
    """Return those columns in which cells match the pattern, the one with the most matches first."""
    counts = Counter(column for column in columns for text in column.cells.head.texts() if re.fullmatch(pattern, text))
    if field in ("start", "end"):  # a row's times are usually in order, so the end is the last and the start precedes it
        return list(reversed(counts))
    return [column for column, _ in counts.most_common()]


def _has_spans(column: TitledColumn) -> bool:
    """Whether a column is no identifier, and each of its cells is a number that could be a duration."""
    numbers = column.cells.as_floats
    return numbers is not None and (numbers >= 0).all() and "id" not in _words(column.title)
