"""Slurm's accounting, from ``sacct --parsable2``. A job is a gang with a Pod for each node."""

import re
from collections.abc import Iterator
from itertools import islice, pairwise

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
    **named("nodes", "NNodes", "AllocNodes", "ReqNodes"),
    **named("cpu", "AllocCPUS", "NCPUS", "ReqCPUS"),
    **named("slurm_memory", "ReqMem"),
    **named("allocated", "AllocTRES"),
    **named("requested", "ReqTRES"),
    **named("gres", "AllocGRES", "ReqGRES"),
    **named("owner", "Account", "User"),
    **named("partition", "Partition"),
    **named("qos", "QOS"),
    **named("state", "State"),
    **named("node_list", "NodeList"),
}
OTHERS = ("JobName", "ExitCode", "NTasks", "MaxRSS", "TotalCPU", "CPUTime", "CPUTimeRAW", "Cluster", "Group", "UID", "GID")
LAYOUT = Layout(skipped([*FALLBACKS, *OTHERS]), (("arrival",), ("duration", "end"), ("cpu", "allocated", "requested")), FALLBACKS)
FREE_TEXT = ("jobname", "comment", "submitline", "constraints", "workdir")  # columns that may contain bars
COMMAND = "sacct --parsable2 --format JobID,Account,Submit,Start,End,Elapsed,Timelimit,AllocTRES,State"
NO_TIME = ("unknown", "unlimited", "partition_limit", "invalid")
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


def _rows(text: str, skipped_lines: int) -> Iterator[tuple[int, list[str]]]:
    """sacct quotes nothing, so surplus bars belong to a column of free text."""
    header: list[str] = []
    for number, line in islice(enumerate(text_lines(text), 1), skipped_lines, None):
        cells = line.rstrip("\n").split("|")
        header = header or list(map(key, cells))
        if (surplus := len(cells) - len(header)) > 0 and (free := [header.index(each) for each in FREE_TEXT if each in header]):
            cells[free[0] : free[0] + surplus + 1] = ["|".join(cells[free[0] : free[0] + surplus + 1])]
        yield number, cells


def _grid(content: Content) -> Grid:
    if _is_fixed_width(content):
        raise ValueError(f"{content.name}:1: this is sacct's fixed-width output, which cuts values off; expected that of {COMMAND}")
    skipped_lines, separator = content.header_place(FALLBACKS)
    if separator != "|" or content.head[skipped_lines].startswith('"'):
        return content.grid(FALLBACKS)
    return from_chunks(chunked(_rows(content.text, skipped_lines)), content.name, separator)


def read(content: Content, reading: Reading) -> Jobs:
    """Read the jobs that have started. Steps are parts of jobs, and are left out."""
    frame = to_frame(_grid(content), LAYOUT, reading.warn, reading.mapped)
    if "name" in frame and (is_step := np.array(["." in name for name in frame.cells["name"].texts()])).any():
        frame.skip(is_step, "steps, whose JobID has a point", lambda _: None)
    has_start = "start" in frame
    for field in [each for each in ("start", "end", "duration", "time_limit") if each in frame]:
        frame.set(field, [_time_text(text) for text in frame.cells[field].texts()], frame.headers[field][1])
    is_waiting = frame.convert(["state"], lambda row: row.cells.get("state", "").startswith(("PENDING", "PD")), bool)
    is_waiting |= frame.texts("node_list") == "None assigned"  # cancelled in the queue, which some versions give a start
    frame.drop("node_list")
    frame.skip(is_waiting | (has_start & (frame.texts("start") == "")), "jobs that never started", reading.warn)
    if "end" in frame and "duration" in frame:
        frame.note(frame.texts("end") == "", "the job was still running, and ends after its elapsed time", reading.warn)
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


def _set_amounts(frame: Frame) -> None:
    fields = ("cpu", "nodes", "slurm_memory", "allocated", "requested", "gres")
    for field, totals in zip(("nodes", "cpu", "gpu", "memory"), frame.convert(fields, _totals).T):
        if field in fields or field not in frame:  # else the user has mapped it
            frame.set(field, totals, "b" if field == "memory" else "")


def _totals(row: Row) -> tuple[float, float, float, float]:
    """A job's nodes, cores, GPUs and bytes."""
    field = "allocated" if "allocated" in row.cells else "requested"
    resources = dict(part.partition("=")[::2] for part in row.cells.get(field, "").split(","))
    amounts = {name: _amount(row, field, text)[0] for name, text in resources.items() if name.startswith(("cpu", "node", "gres/gpu"))}
    nodes = max(_amount(row, "nodes", row.cells.get("nodes", "0").partition("-")[0])[0] or amounts.get("node", 1), 1)
    cores = _amount(row, "cpu", row.cells.get("cpu", "0"))[0] or amounts.get("cpu", 0)
    gpus = amounts.get("gres/gpu", sum(amount for name, amount in amounts.items() if name.startswith("gres/gpu:")))
    gpus = gpus or nodes * sum(map(int, re.findall(r"gpu(?::[^:,(]+)?:(\d+)", row.cells.get("gres", ""))))
    memory, per = _amount(row, "slurm_memory", row.cells.get("slurm_memory", "0"), "M")
    asked = memory * {"c": cores, "n": nodes}.get(per, 1)
    given = _amount(row, field, resources.get("mem", "0"), "M")[0]
    return nodes, cores, gpus, min(given or asked, trace_cells.AMOUNT_MAX + 1)


def _amount(row: Row, field: str, text: str, unit: str = "") -> tuple[float, str]:
    """A number with its suffix, a power of 1,024, and whether it is per core ("c") or node ("n")."""
    if (parts := _AMOUNT.fullmatch(text)) is None:
        raise row.error(field, "an amount as sacct writes it, such as 4, 8G or cpu=8,mem=160G")
    return float(parts[1]) * 1024 ** " KMGTP".index(parts[2] or unit or " "), parts[3]
