"""Slurm's accounting, from ``sacct --parsable2``. A job is a gang with a Pod for each node."""

import re
from collections.abc import Iterator, Sequence
from itertools import combinations_with_replacement, islice, pairwise

import numpy as np

from kubesim.workload.traces import cells as trace_cells
from kubesim.workload.traces.csv_rows import Row
from kubesim.workload.traces.formats.common import Jobs, extend_limits, number_repeats, set_labels
from kubesim.workload.traces.options import Reading
from kubesim.workload.traces.tables import values
from kubesim.workload.traces.tables.content import Content, key
from kubesim.workload.traces.tables.frame import Frame
from kubesim.workload.traces.tables.grid import Grid, chunked, from_chunks, text_lines
from kubesim.workload.traces.tables.headers import Layout, named, skipped, to_frame

FILES = ()
FALLBACKS = {
    **named("name", "JobID", "JobIDRaw"),
    **named("arrival", "Submit", "Eligible"),
    **named("start", "Start"),
    **named("end", "End"),
    **named("duration", "Elapsed", "ElapsedRaw"),
    **named("time_limit", "Timelimit"),
    **named("time_limit", "TimelimitRaw", unit="m"),
    **named("nodes", "NNodes", "AllocNodes"),
    **named("asked_nodes", "ReqNodes"),
    **named("cpu", "AllocCPUS", "NCPUS"),
    **named("asked_cpu", "ReqCPUS"),
    **named("slurm_memory", "ReqMem"),
    **named("allocated", "AllocTRES"),
    **named("requested", "ReqTRES"),
    **named("gres", "AllocGRES"),
    **named("asked_gres", "ReqGRES"),
    **named("owner", "Account", "User"),
    **named("partition", "Partition"),
    **named("qos", "QOS"),
    **named("state", "State"),
    **named("node_list", "NodeList"),
}
OTHERS = ("JobName", "ExitCode", "NTasks", "MaxRSS", "TotalCPU", "CPUTime", "CPUTimeRAW", "Cluster", "Group", "UID", "GID")
REQUIRED = (("arrival",), ("duration", "end"), ("cpu", "asked_cpu", "allocated", "requested"))
LAYOUT = Layout(skipped([*FALLBACKS, *OTHERS]), REQUIRED, FALLBACKS)
FREE_TEXT = (
    "jobname",
    "comment",
    "submitline",
    "constraints",
    "workdir",
    "admincomment",
    "systemcomment",
    "extra",
)  # columns that may contain bars
COMMAND = "sacct --parsable2 --format JobID,Account,Submit,Start,End,Elapsed,Timelimit,AllocTRES,State"
NO_TIME = ("unknown", "unlimited", "partition_limit", "invalid")
NO_DEMAND = ("billing", "energy", "vmem", "pages", "fs/", "ic/", "cpu", "mem", "node", "gres/gpu")  # or modelled
READINGS_MAX = 1000  # of a row with surplus bars
_CELL_PATTERNS = {
    **dict.fromkeys(("arrival", "start", "end", "duration", "time_limit"), re.compile(r"(?i)[\d:T .+Z-]*|none|" + "|".join(NO_TIME))),
    **dict.fromkeys(("name", "nodes", "asked_nodes", "cpu", "asked_cpu", "slurm_memory"), re.compile(r"(\d.*)?")),
    **dict.fromkeys(("allocated", "requested"), re.compile(r"(\S+=\S+)?")),
    "state": re.compile(r"[A-Z_+]*( by \d+)?"),
}
_FIELDS = {key(title): column.field for title, column in FALLBACKS.items() if column}
_AMOUNT = re.compile(r"(\d+(?:\.\d+)?(?:[eE][+-]?\d\d?)?)([KMGTP]?)([cn?]?)")


def matches(content: Content) -> bool:
    """Whether the header has sacct's names."""
    if _is_fixed_width(content):
        return True
    has_id = content.has_columns("JobID") or content.has_columns("JobIDRaw")
    has_amounts = any(content.has_columns(each) for each in ("NCPUS", "AllocCPUS", "ReqCPUS", "AllocTRES", "ReqTRES"))
    return has_amounts and (has_id or content.has_columns("Submit")) and not content.has_columns("submit_time")


def _is_fixed_width(content: Content) -> bool:
    """Whether this is sacct's default output, with dashes below the header."""
    return any("JobID" in line and re.fullmatch(r"(-+ +)+-* *", below) for line, below in pairwise(content.head))


def _rows(content: Content, skipped_lines: int) -> Iterator[tuple[int, list[str]]]:
    header: list[str] = []
    for number, line in islice(enumerate(text_lines(content.text), 1), skipped_lines, None):
        cells = line.rstrip("\n").split("|")
        header = header or list(map(key, cells))
        yield number, _rejoined(cells, header, f"{content.name}:{number}") if len(cells) > len(header) else cells


def _rejoined(cells: list[str], header: Sequence[str], place: str) -> list[str]:
    """sacct quotes nothing, so surplus bars belong to columns of free text. The other columns must tell to which."""
    free = [index for index, title in enumerate(header) if title in FREE_TEXT]
    fields = {index: _FIELDS[title] for index, title in enumerate(header) if title in _FIELDS}
    choices = list(islice(combinations_with_replacement(free, len(cells) - len(header)), READINGS_MAX))
    readings = {}
    for owners in choices:
        rest = iter(cells)
        row = ["|".join(islice(rest, 1 + owners.count(index))) for index in range(len(header))]
        if len(choices) == 1 or all(_CELL_PATTERNS[name].fullmatch(row[index]) for index, name in fields.items() if name in _CELL_PATTERNS):
            readings[tuple(row[index] for index in fields)] = row
    if len(readings) > 1 or len(choices) == READINGS_MAX:
        advice = "export with --delimiter=';', or with one such column"
        raise ValueError(f"{place}: the row has bars that may belong to several columns of free text; {advice}")
    return next(iter(readings.values()), cells)


def _grid(content: Content) -> Grid:
    if _is_fixed_width(content):
        raise ValueError(f"{content.name}:1: this is sacct's fixed-width output, which cuts values off; expected that of {COMMAND}")
    skipped_lines, separator = content.header_place(FALLBACKS)
    if separator != "|" or content.head[skipped_lines].startswith('"'):
        return content.grid(FALLBACKS)
    return from_chunks(chunked(_rows(content, skipped_lines)), content.name, separator)


def read(content: Content, reading: Reading) -> Jobs:
    """Read the jobs that have started. Steps are parts of jobs, and are left out."""
    frame = to_frame(_grid(content), LAYOUT, reading.warn, reading.mapped)
    if "name" in frame and (is_step := np.array(["." in name for name in frame.cells["name"].texts()])).any():
        frame.skip(is_step, "steps, whose JobID has a point", lambda _: None, are_parts=True)
    has_start = "start" in frame
    for field in [each for each in ("start", "end", "duration", "time_limit") if each in frame]:
        frame.set(field, [_time_text(text) for text in frame.cells[field].texts()], frame.headers[field][1])
    is_waiting = frame.convert(["state"], lambda row: row.cells.get("state", "").startswith(("PENDING", "PD")), bool)
    is_waiting |= frame.texts("node_list") == "None assigned"  # cancelled in the queue, which some versions give a start
    frame.drop("node_list")
    frame.skip(is_waiting | (has_start & (frame.texts("start") == "")), "jobs that never started", reading.warn)
    if "end" in frame and "duration" in frame:
        frame.note(frame.texts("end") == "", "the job was still running, and ends after its elapsed time", reading.warn)
    _warn_of_other_resources(frame, reading)
    _set_amounts(frame)
    frame.skip(~(frame.numbers("cpu") > 0), "jobs that were given no CPU", reading.warn)
    if "time_limit" in frame:
        span = values.seconds(frame, "end") - values.seconds(frame, "start" if has_start else "arrival")
        run = values.seconds(frame, "duration") if "duration" in frame else span
        extend_limits(frame, run, values.seconds(frame, "time_limit"), reading.warn)
    set_labels(frame, ("partition", "qos"))
    number_repeats(frame)
    return Jobs(frame)


def _time_text(text: str) -> str:
    return "" if text.lower() in NO_TIME else f"0:{text}" if text.count(":") == 1 and "-" not in text else text


def _warn_of_other_resources(frame: Frame, reading: Reading) -> None:
    def others(row: Row) -> set[str]:
        names = (part.partition("=")[0] for part in row.cells.get("allocated", row.cells.get("requested", "")).split(","))
        return {name.partition(":")[0] for name in names if name and not name.startswith(NO_DEMAND)}

    codes, found = frame.distinct(("allocated", "requested"), others)
    for name in sorted(set().union(*found)):
        frame.note(np.array([name in each for each in found])[codes], f"requests of {name} are not modelled", reading.warn)


def _set_amounts(frame: Frame) -> None:
    fields = ("cpu", "nodes", "slurm_memory", "allocated", "requested", "gres", "asked_cpu", "asked_nodes", "asked_gres")
    for field, totals in zip(("nodes", "cpu", "gpu", "memory"), frame.convert(fields, _totals).T):
        if field in fields or field not in frame:  # else the user has mapped it
            frame.set(field, totals, "b" if field == "memory" else "")


def _totals(row: Row) -> tuple[float, float, float, float]:
    """A job's nodes, cores, GPUs and bytes. What it was given counts before what it asked for."""
    given, asked = _resources(row, "allocated"), _resources(row, "requested")
    nodes = max(_count(row, "nodes") or given.get("node") or _count(row, "asked_nodes") or asked.get("node", 1), 1)
    cores = _count(row, "cpu") or given.get("cpu") or _count(row, "asked_cpu") or asked.get("cpu", 0)
    gpus = _gpus(given) or _gres_gpus(row, "gres") or (0 if given else _gpus(asked)) or nodes * _gres_gpus(row, "asked_gres")
    memory, per = _amount(row, "slurm_memory", row.cells.get("slurm_memory", "0"), "M")
    memory_bytes = (given or asked).get("mem") or memory * {"c": cores, "n": nodes}.get(per, 1)
    return nodes, cores, gpus, min(memory_bytes, trace_cells.AMOUNT_MAX + 1)


def _resources(row: Row, field: str) -> dict[str, float]:
    """The modelled amounts of a list such as cpu=8,mem=160G."""
    pairs = (part.partition("=")[::2] for part in row.cells.get(field, "").split(","))
    modelled = ((name, text) for name, text in pairs if name in ("cpu", "node", "mem", "gres/gpu") or name.startswith("gres/gpu:"))
    return {name: _amount(row, field, text, "M" if name == "mem" else "")[0] for name, text in modelled}


def _count(row: Row, field: str) -> float:
    return _amount(row, field, row.cells.get(field, "0").partition("-")[0])[0]


def _gpus(amounts: dict[str, float]) -> float:
    return amounts.get("gres/gpu", sum(amount for name, amount in amounts.items() if name.startswith("gres/gpu:")))


def _gres_gpus(row: Row, field: str) -> int:
    """The GPUs in a list such as gpu:v100:2. AllocGRES has a job's total, and ReqGRES what it asks of each node."""
    return sum(map(int, re.findall(r"gpu(?::[^:,(]+)?:(\d+)", row.cells.get(field, ""))))


def _amount(row: Row, field: str, text: str, unit: str = "") -> tuple[float, str]:
    """A number with its suffix, a power of 1,024, and whether it is per core ("c") or node ("n")."""
    if (parts := _AMOUNT.fullmatch(text)) is None:
        raise row.error(field, "an amount as sacct writes it, such as 4, 8G or cpu=8,mem=160G")
    return float(parts[1]) * 1024 ** " KMGTP".index(parts[2] or unit or " "), parts[3]
