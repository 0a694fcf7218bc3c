"""Read Slurm's accounting records, as ``sacct --parsable2`` prints them. Each job becomes a gang (Pods that start together) of one
Pod per node.

``read_trace`` calls ``matches`` to detect the format, and ``read`` to convert the file to a ``Frame``: a table of jobs whose columns
have kubesim's standard field names, such as "arrival" and "cpu". A field whose name starts with "asked_" has what the job requested, as
opposed to what it was allocated. TRES and GRES are Slurm's lists of trackable and generic resources.
"""

import re
from collections.abc import Iterator, Sequence
from itertools import combinations_with_replacement, islice, pairwise

import numpy as np

from kubesim.workload.traces import cells as trace_cells
from kubesim.workload.traces.csv_rows import Row
from kubesim.workload.traces.formats.common import ParsedJobs, deduplicate_names, set_labels, set_time_limits
from kubesim.workload.traces.options import ReadContext
from kubesim.workload.traces.tables import values
from kubesim.workload.traces.tables.content import Content, header_key
from kubesim.workload.traces.tables.frame import Frame
from kubesim.workload.traces.tables.grid import Grid, chunked, from_chunks, text_lines
from kubesim.workload.traces.tables.headers import Layout, headers_for, ignored_headers, to_frame

FILES = ()  # the format has no usual file name
FALLBACKS = {  # sacct's headers for each field, the preferred one first
    **headers_for("name", "JobID", "JobIDRaw"),
    **headers_for("arrival", "Submit", "Eligible"),
    **headers_for("start", "Start"),
    **headers_for("end", "End"),
    **headers_for("duration", "Elapsed", "ElapsedRaw"),
    **headers_for("time_limit", "Timelimit"),
    **headers_for("time_limit", "TimelimitRaw", unit="m"),
    **headers_for("nodes", "NNodes", "AllocNodes"),
    **headers_for("asked_nodes", "ReqNodes"),
    **headers_for("cpu", "AllocCPUS", "NCPUS"),
    **headers_for("asked_cpu", "ReqCPUS"),
    **headers_for("slurm_memory", "ReqMem"),
    **headers_for("allocated", "AllocTRES"),
    **headers_for("requested", "ReqTRES"),
    **headers_for("gres", "AllocGRES"),
    **headers_for("asked_gres", "ReqGRES"),
    **headers_for("owner", "Account", "User"),
    **headers_for("partition", "Partition"),
    **headers_for("qos", "QOS"),
    **headers_for("state", "State"),
    **headers_for("node_list", "NodeList"),
}
IGNORED_HEADERS = ("JobName", "ExitCode", "NTasks", "MaxRSS", "TotalCPU", "CPUTime", "CPUTimeRAW", "Cluster", "Group", "UID", "GID")
# A file must have at least one field of each group.
REQUIRED = (("arrival",), ("duration", "end"), ("cpu", "asked_cpu", "allocated", "requested"))
LAYOUT = Layout(ignored_headers([*FALLBACKS, *IGNORED_HEADERS]), REQUIRED, FALLBACKS)
FREE_TEXT = (  # the columns that may contain the separator "|"
    "jobname",
    "comment",
    "submitline",
    "constraints",
    "workdir",
    "admincomment",
    "systemcomment",
    "extra",
)
COMMAND = "sacct --parsable2 --format JobID,Account,Submit,Start,End,Elapsed,Timelimit,AllocTRES,State"
TIME_PLACEHOLDERS = ("unknown", "unlimited", "partition_limit", "invalid")  # what sacct prints in place of a time
# Prefixes of the trackable resources (TRES) that need no warning, because they are modelled or are not requests.
UNREPORTED_TRES = ("billing", "energy", "vmem", "pages", "fs/", "ic/", "cpu", "mem", "node", "gres/gpu")
SPLITS_MAX = 1000  # the most ways to split a row that are tried when its free text contains the separator "|"
_TIME_CELL = re.compile(r"(?i)[\d:T .+Z-]*|none|" + "|".join(TIME_PLACEHOLDERS))
_CELL_PATTERNS = {  # what a valid cell of each field looks like
    **dict.fromkeys(("arrival", "start", "end", "duration", "time_limit"), _TIME_CELL),
    **dict.fromkeys(("name", "nodes", "asked_nodes", "cpu", "asked_cpu", "slurm_memory"), re.compile(r"(\d.*)?")),
    **dict.fromkeys(("allocated", "requested"), re.compile(r"(\S+=\S+)?")),
    "state": re.compile(r"[A-Z_+]*( by \d+)?"),
}
_FIELDS = {header_key(title): column.field for title, column in FALLBACKS.items() if column}
_AMOUNT = re.compile(r"(\d+(?:\.\d+)?(?:[eE][+-]?\d\d?)?)([KMGTP]?)([cn?]?)")  # number, binary suffix, "c" (per core) or "n" (per node)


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
    """Yield (line number, cells) for each line, beginning with the header."""
    header: list[str] = []
    for number, line in islice(enumerate(text_lines(content.text), 1), skipped_lines, None):
        cells = line.rstrip("\n").split("|")
        header = header or list(map(header_key, cells))
        yield number, _rejoin_free_text(cells, header, f"{content.name}:{number}") if len(cells) > len(header) else cells


def _rejoin_free_text(cells: list[str], header: Sequence[str], where: str) -> list[str]:
    """Repair a row that has more cells than the header, because sacct does not quote a "|" in free text.

    Try each way to assign the surplus bars to the free-text columns, and keep the one in which the other cells are valid. Raises ValueError
    if several are valid and disagree.
    """
    free_text_columns = [index for index, title in enumerate(header) if title in FREE_TEXT]
    fields = {index: _FIELDS[title] for index, title in enumerate(header) if title in _FIELDS}
    choices = list(islice(combinations_with_replacement(free_text_columns, len(cells) - len(header)), SPLITS_MAX))
    plausible_rows = {}
    for extra_bars in choices:  # for each surplus bar, the index of the column that contains it
        rest = iter(cells)
        row = ["|".join(islice(rest, 1 + extra_bars.count(index))) for index in range(len(header))]
        if len(choices) == 1 or all(_CELL_PATTERNS[name].fullmatch(row[index]) for index, name in fields.items() if name in _CELL_PATTERNS):
            plausible_rows[tuple(row[index] for index in fields)] = row
    if len(plausible_rows) > 1 or len(choices) == SPLITS_MAX:
        advice = "export with --delimiter=';', or with one such column"
        raise ValueError(f"{where}: the row has bars that may belong to several columns of free text; {advice}")
    return next(iter(plausible_rows.values()), cells)


def _grid(content: Content) -> Grid:
    if _is_fixed_width(content):
        raise ValueError(f"{content.name}:1: this is sacct's fixed-width output, which cuts values off; expected that of {COMMAND}")
    skipped_lines, separator = content.find_header(FALLBACKS)
    if separator != "|" or content.head[skipped_lines].startswith('"'):
        return content.grid(FALLBACKS)
    return from_chunks(chunked(_rows(content, skipped_lines)), content.name, separator)


def read(content: Content, context: ReadContext) -> ParsedJobs:
    """Read the jobs that started. Job steps are left out, since they are parts of jobs."""
    frame = to_frame(_grid(content), LAYOUT, context.warn, context.mapping)
    if "name" in frame:
        is_step = np.array(["." in name for name in frame.cells["name"].texts()])
        if is_step.any():
            frame.skip(is_step, "steps, whose JobID has a point", lambda _: None, are_parts=True)
    has_start = "start" in frame
    for field in [each for each in ("start", "end", "duration", "time_limit") if each in frame]:
        frame.set(field, [_time_text(text) for text in frame.cells[field].texts()], frame.headers[field][1])
    is_waiting = frame.convert(["state"], lambda row: row.cells.get("state", "").startswith(("PENDING", "PD")), bool)
    is_waiting |= frame.texts("node_list") == "None assigned"  # cancelled while queued; some Slurm versions still record a start
    frame.drop("node_list")
    frame.skip(is_waiting | (has_start & (frame.texts("start") == "")), "jobs that never started", context.warn)
    if "end" in frame and "duration" in frame:
        frame.warn_about_rows(frame.texts("end") == "", "the job was still running, and ends after its elapsed time", context.warn)
    _warn_of_other_resources(frame, context)
    _set_amounts(frame)
    frame.skip(~(frame.numbers("cpu") > 0), "jobs that were given no CPU", context.warn)
    if "time_limit" in frame:
        span = values.seconds(frame, "end") - values.seconds(frame, "start" if has_start else "arrival")
        run = values.seconds(frame, "duration") if "duration" in frame else span
        set_time_limits(frame, run, values.seconds(frame, "time_limit"), context.warn)
    set_labels(frame, ("partition", "qos"))
    deduplicate_names(frame)
    return ParsedJobs(frame)


def _time_text(text: str) -> str:
    """Normalise a time cell: a placeholder such as "Unknown" becomes empty, and MM:SS becomes 0:MM:SS."""
    if text.lower() in TIME_PLACEHOLDERS:
        return ""
    return f"0:{text}" if text.count(":") == 1 and "-" not in text else text


def _warn_of_other_resources(frame: Frame, context: ReadContext) -> None:
    def unmodelled_resources(row: Row) -> set[str]:
        names = (part.partition("=")[0] for part in row.cells.get("allocated", row.cells.get("requested", "")).split(","))
        return {name.partition(":")[0] for name in names if name and not name.startswith(UNREPORTED_TRES)}

    codes, found = frame.distinct(("allocated", "requested"), unmodelled_resources)
    for name in sorted(set().union(*found)):
        frame.warn_about_rows(np.array([name in each for each in found])[codes], f"requests of {name} are not modelled", context.warn)


def _set_amounts(frame: Frame) -> None:
    """Set the fields "nodes", "cpu", "gpu" and "memory" to each job's totals."""
    fields = ("cpu", "nodes", "slurm_memory", "allocated", "requested", "gres", "asked_cpu", "asked_nodes", "asked_gres")
    for field, totals in zip(("nodes", "cpu", "gpu", "memory"), frame.convert(fields, _totals).T):
        if field in fields or field not in frame:  # keep a "gpu" or "memory" column that the user has mapped
            frame.set(field, totals, "b" if field == "memory" else "")


def _totals(row: Row) -> tuple[float, float, float, float]:
    """Return a job's nodes, cores, GPUs and bytes of memory. Allocated amounts take precedence over requested ones."""
    allocated, requested = _resources(row, "allocated"), _resources(row, "requested")
    nodes = max(_count(row, "nodes") or allocated.get("node") or _count(row, "asked_nodes") or requested.get("node", 1), 1)
    cores = _count(row, "cpu") or allocated.get("cpu") or _count(row, "asked_cpu") or requested.get("cpu", 0)
    gpus = _gpus(allocated) or _gres_gpus(row, "gres") or (0 if allocated else _gpus(requested)) or nodes * _gres_gpus(row, "asked_gres")
    memory, per = _amount(row, "slurm_memory", row.cells.get("slurm_memory", "0"), "M")
    memory_bytes = (allocated or requested).get("mem") or memory * {"c": cores, "n": nodes}.get(per, 1)
    return nodes, cores, gpus, min(memory_bytes, trace_cells.AMOUNT_MAX + 1)


def _resources(row: Row, field: str) -> dict[str, float]:
    """Parse a TRES list such as cpu=8,mem=160G, and return the resources that kubesim models."""
    pairs = (part.partition("=")[::2] for part in row.cells.get(field, "").split(","))
    modelled = ((name, text) for name, text in pairs if name in ("cpu", "node", "mem", "gres/gpu") or name.startswith("gres/gpu:"))
    return {name: _amount(row, field, text, "M" if name == "mem" else "")[0] for name, text in modelled}


def _count(row: Row, field: str) -> float:
    """Return the number in a cell. For a range such as 2-4, return its lower end."""
    count, _ = _amount(row, field, row.cells.get(field, "0").partition("-")[0])
    return count


def _gpus(amounts: dict[str, float]) -> float:
    return amounts.get("gres/gpu", sum(amount for name, amount in amounts.items() if name.startswith("gres/gpu:")))


def _gres_gpus(row: Row, field: str) -> int:
    """Return the GPUs in a list such as gpu:v100:2. AllocGRES has a job's total, and ReqGRES its request per node."""
    return sum(map(int, re.findall(r"gpu(?::[^:,(]+)?:(\d+)", row.cells.get(field, ""))))


def _amount(row: Row, field: str, text: str, unit: str = "") -> tuple[float, str]:
    """Parse a number with an optional binary suffix (default ``unit``). Also return "c" if it is per core, or "n" if per node."""
    if (parts := _AMOUNT.fullmatch(text)) is None:
        raise row.error(field, "an amount as sacct writes it, such as 4, 8G or cpu=8,mem=160G")
    number, suffix, per = parts.groups()
    exponent = " KMGTP".index(suffix or unit or " ")
    return float(number) * 1024**exponent, per
