"""Turn the accounting logs of PBS (also Torque and Cobalt), Grid Engine and LSF into rows of the generic table that ``plain`` reads.

Each of these systems writes a line when a job ends, and its log has no header. A regular expression picks the needed values out of such a
line. The names of its groups are the table's header.
"""

import re
from collections.abc import Iterator

from kubesim.workload.traces.tables import Content, Grid, chunked, text_lines

# In the patterns for jobs, white space is ignored unless it has a backslash. For PBS, each line of the form "(?= ... |)" looks ahead for
# one optional pair, wherever it is.
# For each system, the start of a line by which its log is recognised, and the pattern for a job's line. Lines that do not match the
# pattern are other events. A damaged line matches with empty groups, and so causes an error.
PATTERNS = {
    # PBS: "05/01/2024 10:00:00;E;12.server;user=ann qtime=1714557000 ...". E is the end of a job. The pairs may come in any order.
    r"[\d/]{10} [\d:]{8};[A-Z];": r"""(?x) .{19};E;
        (?= .*[;\ ] qtime= (?P<arrival>\S+) |)
        (?= .*[;\ ] start= (?P<start>\S+) |)
        (?= .*[;\ ] end= (?P<end>\S+) |)
        (?= .*[;\ ] user= (?P<owner>\S+) |)
        (?= .*\ Resource_List.nodect= (?P<split_over_nodes>[1-9]\d*) |)
        (?= (?: .*\ total_execution_slots | .*\ Resource_List.ncpus | .*\ Resource_List.nodect ) = (?P<cpu>\d+) |)
        (?= .*\ Resource_List.ngpus= (?P<gpu>\d+) |)
        (?= .*\ Resource_List.mem= (?P<memory>\S+) |)""",
    # Grid Engine: 45 or more values between colons. The fourth is the owner, the ninth to eleventh are times, and the 35th is the slots.
    r"([^:,\s]*:){8}(\d+:){3}([^:\n]*:){33}": r"""(?x) (?=[^\#\s])
        (?: (?:[^:]*:){3} (?P<owner>[^:]*): (?:[^:]*:){4} (?P<arrival>\d+): (?P<start>\d+): (?P<end>\d+):
        (?:[^:]*:){23} (?P<cpu>\d+): )?""",
    # LSF: the event, version, time, job, user id, options, processors, submit time, two planned times, start, and user.
    '"JOB_FINISH" ': r"""(?x) "JOB_FINISH"
        (?: \ \S+\ (?P<end>\d+) (?:\ \S+){3}\ (?P<cpu>\d+)\ (?P<arrival>\d+) (?:\ \S+){2}\ (?P<start>\d+)\ "(?P<owner>[^"]*)" )?""",
}
_PBS_MEMORY = re.compile(r"(\.mem=\d+[kmgt])b")  # PBS writes 4gb for 4 GiB


def log_grids(content: Content) -> Iterator[Grid] | None:
    """Return the table of the jobs in a log, in pieces. Return None if the content is no such log."""
    pattern = next((re.compile(job) for start, job in PATTERNS.items() if any(re.match(start, line) for line in content.head)), None)
    if pattern is None:
        return None
    lines = (_PBS_MEMORY.sub(r"\1ib", line) for line in text_lines(content.blocks()))
    rows = ((number, list(job.groups(""))) for number, job in enumerate(map(pattern.match, lines), 1) if job)
    return content.grids_of(chunked(rows), " ", list(pattern.groupindex))
