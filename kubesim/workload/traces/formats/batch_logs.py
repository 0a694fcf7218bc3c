"""Turn the accounting logs of PBS (also Torque and Cobalt), Grid Engine and LSF into rows of the generic table that ``plain`` reads.

Each of these systems writes a line when a job ends, and its log has no header. A damaged line gives empty cells, and so causes an error.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from kubesim.workload.traces.options import ReadContext
from kubesim.workload.traces.tables import Content, Frame, Layout, chunked, headers_for, text_lines

Record = Mapping[str, str]  # the cells of a line, by header
PART = "part"  # the header of a cell that is not empty if other lines have this line's work

# PBS: "05/01/2024 10:00:00;E;12.server;user=ann qtime=1714557000 ...". E is the end of a job. The pairs may come in any order.
_PBS_END = re.compile(r".{19};E;([^;]*);?(.*)")
_PBS_KEYS = {"arrival": "qtime", "start": "start", "end": "end", "owner": "user"}
_PBS_MEMORY = re.compile(r"(?i)(?<=\d[kmgt])b")  # PBS writes 4gb for 4 GiB
# In these two patterns, white space is ignored unless it has a backslash.
# Grid Engine: values between colons. The fourth is the owner, the ninth to eleventh are times, and the 35th is the slots. The 42nd names
# a task of a parallel job, as in 1.node7.
_GRID_ENGINE_JOB = re.compile(r"""(?x) (?=[^\#\s])
    (?: (?:[^:]*:){3} (?P<owner>[^:]*): (?:[^:]*:){4} (?P<arrival>\d+): (?P<start>\d+): (?P<end>\d+):
    (?:[^:]*:){23} (?P<cpu>\d+): (?: (?:[^:]*:){6} (?P<part>\d+\.[A-Za-z]) )? )?""")
# LSF: the event, version, time, job, user id, options, processors, submit time, two planned times, start, and user.
_LSF_JOB = re.compile(r"""(?x) "JOB_FINISH"
    (?: \ \S+\ (?P<end>\d+) (?:\ \S+){3}\ (?P<cpu>\d+)\ (?P<arrival>\d+) (?:\ \S+){2}\ (?P<start>\d+)\ "(?P<owner>[^"]*)" )?""")


class BatchLog(NamedTuple):
    """The log of one batch system."""

    signature: str  # a pattern for the start of a line, by which the log is recognised
    parse: Callable[[str], Record | None]  # None for a line about another event
    origins: Mapping[str, str]  # each header of the table, and what the system's documentation calls its values
    parts: str = ""  # what the lines with a ``PART`` are

    def frames(self, content: Content, context: ReadContext, layout: Layout) -> Iterator[Frame]:
        """Yield the jobs in pieces."""
        header = [*self.origins, PART]
        records = enumerate(map(self.parse, text_lines(content.blocks())), 1)
        # A dash is an empty cell too, but a row of them is not passed over as blank.
        rows = ((line, [record.get(title) or "-" for title in header]) for line, record in records if record)
        layout = layout._replace(columns={**layout.columns, **headers_for(PART)})
        for frame in context.frames(content.grids_of(chunked(rows), " ", header), layout):
            frame.skip(frame.texts(PART) != "", self.parts, is_counted_elsewhere=True, warns=False)
            for field, title, unit, _ in list(frame.readings.values()):
                frame.describe(field, self.origins.get(title, title), unit)
            yield frame


def _pbs_record(line: str) -> Record | None:
    if not (match := _PBS_END.match(line)):
        return None
    job_id, text = match.groups()
    pairs = dict(word.split("=", 1) for word in text.split() if "=" in word)
    record = {title: pairs.get(key, "") for title, key in _PBS_KEYS.items()}
    record["memory"] = _PBS_MEMORY.sub("ib", pairs.get("Resource_List.mem", ""))
    record[PART] = job_id if "[]" in job_id else ""  # 7[] is a whole array, and 7[1] one of its jobs
    return record | {title: str(count) for title, count in _pbs_counts(pairs).items() if count}


def _pbs_counts(pairs: Mapping[str, str]) -> dict[str, int]:
    """Return a job's nodes, cores and GPUs, with 0 for unknown. OpenPBS gives totals, and Torque often only a list of nodes."""

    def requested(resource: str) -> int:
        return _count(pairs.get(f"Resource_List.{resource}", ""))

    nodes = cores = gpus = 0
    # A list such as 2:ppn=8:gpus=1+node7:ppn=4 has a number of nodes or a host's name, and then what each of them provides.
    node_list = pairs.get("Resource_List.nodes") or pairs.get("Resource_List.neednodes", "")
    for group in filter(None, node_list.partition("#")[0].split("+")):
        hosts, *properties = group.split(":")
        per_node = dict(each.split("=", 1) for each in properties if "=" in each)
        node_count = _count(hosts) or 1
        nodes += node_count
        cores += node_count * _count(per_node.get("ppn", "1"))
        gpus += node_count * _count(per_node.get("gpus", ""))
    requested_cores = max(cores, requested("ncpus"), requested("procs"))  # a server may add a default, such as ncpus=1, to any job
    return {
        "split_over_nodes": requested("nodect") or nodes,
        "cpu": _count(pairs.get("total_execution_slots", "")) or requested_cores or requested("nodect"),
        "gpu": requested("ngpus") or gpus,
    }


def _count(text: str) -> int:
    return int(text) if text.isdecimal() else 0


def _parser(pattern: re.Pattern[str]) -> Callable[[str], Record | None]:
    return lambda line: match.groupdict("") if (match := pattern.match(line)) else None


_PBS_REQUESTS = {
    "split_over_nodes": "nodect or nodes",
    "cpu": "total_execution_slots, ncpus, ppn, procs or nodect",
    "gpu": "ngpus or gpus",
    "memory": "mem",
}
LOGS = (
    BatchLog(r"[\d/]{10} [\d:]{8};[A-Z];", _pbs_record, _PBS_KEYS | _PBS_REQUESTS, "records of whole arrays"),
    BatchLog(
        r"([^:,\s]*:){8}(\d+:){3}([^:\n]*:){33}",
        _parser(_GRID_ENGINE_JOB),
        {"owner": "owner", "arrival": "submission_time", "start": "start_time", "end": "end_time", "cpu": "slots"},
        "tasks of parallel jobs",
    ),
    BatchLog(
        '"JOB_FINISH" ',
        _parser(_LSF_JOB),
        {"end": "Event Time", "cpu": "numProcessors", "arrival": "submitTime", "start": "startTime", "owner": "userName"},
    ),
)


def find_log(content: Content) -> BatchLog | None:
    """Return the kind of log that the content is, or None."""
    return next((log for log in LOGS if any(re.match(log.signature, line) for line in content.head)), None)
