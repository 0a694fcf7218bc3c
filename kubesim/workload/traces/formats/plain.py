"""kubesim's own table, openb's, and any other through a column mapping."""

from kubesim.workload.traces.formats.common import Jobs
from kubesim.workload.traces.options import Reading
from kubesim.workload.traces.rows import PODS
from kubesim.workload.traces.tables.content import Content
from kubesim.workload.traces.tables.headers import refuse_sums, to_frame

FILES = ("pods", "openb_pod_list_default")
NODE_FILES = ("nodes", "openb_node_list_all_node")
TIMES = (("arrival",), ("duration", "end"))
TIMELESS = PODS._replace(required=tuple(each for each in PODS.required if each not in TIMES))


def matches(content: Content) -> bool:
    """Any table may be one."""
    return content.table is not None or (content.is_text and not isinstance(content.json, dict))


def read(content: Content, reading: Reading) -> Jobs:
    """Read the table. It has no header if the mapping names only positions, and the first row has a number at that of the arrival."""
    titles = {column.field: title for title, column in reading.mapped.columns}
    _, first = content.first_row()
    is_positional = all(map(str.isdecimal, titles.values())) and 1 <= int(titles.get("arrival", 0)) <= len(first)
    if is_positional and first[int(titles["arrival"]) - 1][:1].isdigit():
        grid = content.headless_grid([str(position) for position in range(1, len(first) + 1)])
    else:
        grid = content.grid([*PODS.headers(), *titles.values()])
    frame = to_frame(grid, PODS if reading.needs_times else TIMELESS, reading.warn, reading.mapped)
    refuse_sums(frame)
    for field, *others in TIMES:
        if not any(each in frame for each in (field, *others)):
            frame.set(field, 0)
    return Jobs(frame)
