"""Give a helpful error if a user passes the text of ``kubectl get``, ``describe`` or ``top`` in place of a manifest:

    $ kubectl get nodes
    NAME     STATUS   ROLES    AGE   VERSION
    node-1   Ready    <none>   12d   v1.36.0

Such text lacks fields that the scheduler reads. So it is not parsed, and the error names the command that prints the whole objects.
Only a table with custom columns can have the sizes of nodes, and ``aligned_rows`` reads that. Slurm's ``sinfo`` gets such an error too.
"""

import re

from kubesim._base.spelling import spell_option
from kubesim.api.problems import refusal

HEAD_LENGTH = 2000  # only so many characters are examined
DUMP_ADVICE = f"`kubesim snapshot -o FILE` for {spell_option('--from')}"
NODES_ADVICE = f"run `kubectl get nodes -o yaml` for {spell_option('--nodes-file')}, or {DUMP_ADVICE}, which also has the nodes' Pods"
OBJECTS_ADVICE = f"run `kubectl get KIND NAME -o yaml`, or {DUMP_ADVICE}"
TABLE_ADVICE = f"give a table of nodes with {spell_option('--nodes-file')}; for anything else, {OBJECTS_ADVICE}"

# The lines that may precede the output in a paste.
_BLANK_LINE = r"[ \t]*"
_MARKDOWN_FENCE = r"```.*"
_COMMAND_LINE = r".{0,80}\b(?:kubectl|oc|k) (?:\S+ ){0,4}(?:get|describe|top) .*"  # such as "$ kubectl -n shop get pods"
_PREAMBLE = re.compile(rf"(?:(?:{_BLANK_LINE}|{_MARKDOWN_FENCE}|{_COMMAND_LINE})\n)*[ \t]*")
_ALIGNED_HEADER = r"[A-Za-z][\w./()%-]*(?:  +[\w./()%-]+)+ *\n"  # it has no colon, so it cannot begin a YAML mapping

# Each is (how the output starts, the command that printed it, the advice).
_KUBECTL_OUTPUTS = (
    (r"Name:\s+\S+\s+Roles?:", "describe node", NODES_ADVICE),
    (r"(?:Capacity|Allocatable|Allocated resources):[ \t]*\n", "describe node", NODES_ADVICE),  # only one section of it
    (r"NAME\s+STATUS\s+(?:ROLES|AGE\s+VERSION)\b", "get nodes", NODES_ADVICE),
    (r"[\w.-]+ +(?:Not)?Ready\S* +\S+ +\S+ +v1\.", "get nodes", NODES_ADVICE),  # a row without the header
    (r"NAME\s+CPU\(cores\)", "top", NODES_ADVICE),
    (r"Name:\s\s+\S+\s+Namespace:", "describe", OBJECTS_ADVICE),
    (r"(?:NAMESPACE\s+)?NAME\s+READY\s", "get", OBJECTS_ADVICE),
)
# The headers of `sinfo`, `sinfo --Node` and `sinfo --Node --long`. A prompt and a date may precede them.
_SINFO_HEADER = r"(?:.*\n){0,3}[ \t]*(?:PARTITION +AVAIL +TIMELIMIT|NODELIST +NODES +PARTITION +STATE(?:\s*\n|.* MEMORY ))"
SINFO_ADVICE = (
    """for a table with one row per node and a unit for its memory, run """
    """`(echo name cpu memory_mib; sinfo --Node --noheader --format "%N %c %m" | sort -u) > nodes.csv`"""
)


def _kubectl_output(paste: str) -> str:
    """Return a paste without the lines before the output, and with plain spaces. Mail and web pages align text with no-break spaces."""
    return _PREAMBLE.sub("", paste.replace("\xa0", " "), count=1)


def is_aligned_table(text: str) -> bool:
    """Whether a text is a table with spaces between its columns, as from ``kubectl get -o custom-columns``."""
    head = text[:HEAD_LENGTH]
    return "apiVersion" not in head and bool(re.match(_ALIGNED_HEADER, _kubectl_output(head)))


def aligned_rows(text: str, source: str) -> list[dict[str, str]]:
    """Return the rows of such a table, with cells as a CSV file would have them. Raises ManifestError."""
    lines = (line.strip() for line in _kubectl_output(text).splitlines())
    header, *rows = (re.split(r"\s\s+", line) for line in lines if line and not line.startswith(("```", "#")))
    if len(set(header)) < len(header):
        raise refusal(source, "two columns have the same name; expected different names")
    for cells in rows:
        if len(cells) != len(header):
            raise refusal(source, f"the row {cells[0]!r:.60} does not match the header; expected {len(header)} cells, two spaces apart")
    return [dict(zip(header, map(_plain_cell, cells))) for cells in rows]


def _plain_cell(cell: str) -> str:
    """Translate kubectl's notation of a missing value, and of taints: "[map[effect:NoSchedule key:gpu value:true]]"."""
    taints = re.findall(r"map\[effect:(\w+) key:([^\s\]]+)(?: timeAdded:[^\s\]]+)?(?: value:([^\s\]]*))?\]", cell)
    if taints and len(taints) == cell.count("map["):
        return ";".join(f"{key}={value}:{effect}" if value else f"{key}:{effect}" for effect, key, value in taints)
    return "" if cell == "<none>" else cell


def refuse_kubectl_text(text: str, source: str) -> None:
    """Raise ManifestError if a text begins like a table or a description from kubectl, or like a listing from sinfo."""
    head = text[:HEAD_LENGTH]
    if "apiVersion" in head:  # a manifest should not pay for compiling the patterns
        return
    output = _kubectl_output(head)
    for pattern, command, advice in _KUBECTL_OUTPUTS:
        if re.match(pattern, output):
            raise refusal(source, f"this is the text of `kubectl {command}`, which lacks fields that the scheduler reads; {advice}")
    if re.match(_SINFO_HEADER, output):
        raise refusal(source, f"this is a listing of `sinfo`; {SINFO_ADVICE}")
