"""Build Node objects from a table of nodes (a ``Frame``) whose columns are the fields of ``rows.NODES``, such as "cpu" and "count"."""

from kubesim.types import Object
from kubesim.workload.nodes import NODES_MAX, from_count, node_factory
from kubesim.workload.traces import cells as trace_cells
from kubesim.workload.traces import rows as trace_rows
from kubesim.workload.traces.tables import values
from kubesim.workload.traces.tables.frame import Frame


def nodes_from_frame(frame: Frame) -> list[Object]:
    """Return the Nodes that a table describes. Raises ValueError with the file, line, column and value of a bad cell."""
    if len(frame) > NODES_MAX:
        raise ValueError(f"{frame.source}: there are {len(frame):,} rows; expected at most {NODES_MAX:,} nodes")
    names = values.names(frame, "name") if "name" in frame else [f"node-{number}" for number in range(1, len(frame) + 1)]
    # Rows that differ only in name and count share one Node template.
    template_fields = [field for field in frame.cells if field not in ("name", "count")]
    template_indexes, templates = frame.distinct(template_fields, trace_rows.node_template)
    counts = values.integers(frame, "count", 0, NODES_MAX, default=1).tolist()
    node_factories = [node_factory(template) for template in templates]
    nodes: list[Object] = []
    first_rows: dict[str, int] = {}  # the first row with each name, to detect duplicates
    for row, (name, template_index, count) in enumerate(zip(names, template_indexes.tolist(), counts)):
        if first_rows.setdefault(name, row) != row:
            raise frame.row(row).error("name", f"a name that differs from the one at {frame.location(first_rows[name])}")
        if len(nodes) + count > NODES_MAX:
            trace_cells.integer(frame.row(row), "count", 0, NODES_MAX - len(nodes), default=1)  # raises the error for this cell
        if count == 1:
            nodes.append(node_factories[template_index](name))
        else:
            nodes += from_count(count, templates[template_index], f"{name}-")
    return nodes
