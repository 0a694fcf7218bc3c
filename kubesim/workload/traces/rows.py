"""The columns that kubesim accepts in a workload trace's table of jobs or nodes, and the conversion of rows to Pod templates and Nodes.

Traces name their columns in many ways, so each accepted *header* (such as "submit_time") maps to a ``Column``: a standard *field* (such as
"arrival") and optionally a unit. ``headers_for(field, *headers)`` builds such a mapping. The layouts ``PODS`` and ``NODES`` list all
accepted headers, including those of Alibaba's openb trace. A *fallback* header is used only if no other column supplies its field.
"""

import itertools
from collections.abc import Iterator

import numpy as np

from kubesim.api.gpus import GPU, MODEL_LABEL, WHOLE
from kubesim.api.meta import labels_of, with_metadata
from kubesim.api.segments import SEGMENT_LABEL, WHOLE_JOB
from kubesim.types import Object
from kubesim.workload.node_pool import POOL_LABEL, PRICE_ANNOTATION
from kubesim.workload.nodes import NODES_MAX, from_count, node_factory
from kubesim.workload.traces import cells
from kubesim.workload.traces.csv_rows import Advice
from kubesim.workload.traces.tables import Column, Frame, Layout, Row, headers_for, ignored_headers, values
from kubesim.workload.traces.trace import Template

GPUS_MAX = 1024
PRIORITY_MAX = 1_000_000_000
SINFO_MEMORY_MIB_MAX = 2**26  # no node has 64 TiB, and none as little as 64 MiB
RACK_LABEL = "rack"  # what the column "rack_size" of a table of nodes sets
TIME_FIELDS = ("arrival", "duration", "start", "end", "time_limit", "cancel_after")
TEMPLATE_FIELDS = ("namespace", "labels", "priority", "node_selector", "gpu_model", "topology")
POD_FIELDS = (
    "name",
    *TIME_FIELDS,
    "cpu",
    "memory",
    "gpu",
    "gpu_milli",
    "instances",
    "nodes",
    "tasks_per_node",
    "gang",
    "owner",
    "after",
    *TEMPLATE_FIELDS,
)

_COMMON = {
    **headers_for("cpu", "cpu", "cpus", "cores", "cpu_cores", "cpu_request"),
    **headers_for("cpu", "cpu_milli", unit="m"),
    **headers_for("memory", "memory", "mem", "memory_request"),
    **{f"{name}_{unit}": Column("memory", unit) for name in ("memory", "mem") for unit in ("mib", "gib", "mb", "gb")},
    **headers_for("memory", "memory_bytes", unit="b"),
    **headers_for("gpu", "gpu", "gpus", "num_gpu", GPU),
    **headers_for("gpu_model", "gpu_model", "gpu_spec"),
    **headers_for("labels"),
}
_COMMON_FALLBACKS = {
    **headers_for("cpu", "num_cpu", "num_cpus", "cpu_num", "cpu_count", "num_cores", "ncpus", "vcpus"),
    **headers_for("gpu", "num_gpus", "gpu_num", "gpu_count", "gpu_request", "ngpus"),
}
_TIME_SUFFIXES = {"s": "s", "seconds": "s", "ms": "ms", "us": "us", "ns": "ns", "minutes": "m", "hours": "h", "days": "d"}
_SHORT_TIME_SUFFIXES = {"sec": "s", "secs": "s", "mins": "m", "hrs": "h"}  # without "min", which may be a minimum
_TIME_HEADERS = {
    "arrival": ("arrival", "arrival_time", "submit_time", "creation_time"),
    "duration": ("duration", "runtime"),
    "start": ("start", "start_time", "scheduled_time"),
    "end": ("end", "end_time", "deletion_time"),
    "time_limit": ("time_limit",),
    "cancel_after": ("cancel_after",),
}
POD_COLUMNS = {
    **headers_for("name", "name", "pod"),
    **{header: Column(field) for field, headers in _TIME_HEADERS.items() for header in headers},
    **{f"{field}_{suffix}": Column(field, unit) for field in ("arrival", "duration") for suffix, unit in _TIME_SUFFIXES.items()},
    **_COMMON,
    **{field: Column(field) for field in ("namespace", "priority", "node_selector", "gpu_milli", "instances", "gang", "owner", "after")},
    **headers_for("nodes", "split_over_nodes"),
    **headers_for("topology"),
    **ignored_headers(("qos", "pod_phase")),
}
POD_FALLBACKS = {
    **{
        f"{header}_{suffix}": Column(field, unit)
        for field, headers in _TIME_HEADERS.items()
        for header in headers
        for suffix, unit in (_TIME_SUFFIXES | _SHORT_TIME_SUFFIXES).items()
    },
    **headers_for("arrival", "submission_time", "submitted_time", "submitted_at", "submitted", "submit", "subtime", "created_at"),
    **headers_for("arrival", "ts_submit", unit="ms"),  # the Workflow Trace Archive
    **headers_for("start", "started_at", "started_time", "begin_time"),
    **headers_for("duration", "job_duration", "execution_time", "exec_time", "running_time", "elapsed_time", "elapsed"),
    **_COMMON_FALLBACKS,
    **headers_for("instances", "instance_num", "instances_num", "num_instances", "replicas"),
    **headers_for("owner", "user"),
}
POD_REQUIRED = (("arrival",), ("duration", "end"), ("cpu", "memory", "gpu"))  # a table needs one field of each group
PODS = Layout(POD_COLUMNS, POD_REQUIRED, POD_FALLBACKS, is_any_table=True, reads_stated_units=True)
NODE_COLUMNS = {
    **headers_for("name", "name", "node", "sn"),
    **_COMMON,
    **headers_for("gpu_model", "gpu_model", "model"),
    **headers_for("price", "price", "price_per_hour"),
    **{field: Column(field) for field in ("count", "pods", "zone", "pool", "rack_size")},
}
NODE_FALLBACKS = {
    **_COMMON_FALLBACKS,
    **headers_for("name", "node_name", "host", "hostname", "hostnames", "nodehost", "nodelist"),
    **headers_for("taints", "taints", "taint", "node_taints"),
}
# A table of nodes requires cpu and memory. The user cannot map its headers to fields (``can_map``).
NODES = Layout(NODE_COLUMNS, (("cpu",), ("memory",)), NODE_FALLBACKS, can_map=False, reads_stated_units=True)


def gpu_milli(row: Row, gpus_max: int = GPUS_MAX) -> int:
    """Return the GPUs that a job's row requests, in thousandths of a GPU."""
    # WHOLE is the thousandths in one GPU. A "gpu_milli" cell overrides a request of at most one GPU.
    gpus = row.number("gpu") if "gpu" in row.cells else 0
    milli = 0 if gpus is None else round(gpus * WHOLE)
    if gpus is None or not 0 <= gpus <= gpus_max or (milli > WHOLE and milli % WHOLE):
        raise row.error("gpu", f"a whole number of GPUs up to {gpus_max}, or a share of one such as 0.5")
    share = cells.integer(row, "gpu_milli", 0, WHOLE)
    return share if share and milli <= WHOLE else milli


def pod_template(row: Row) -> Template:
    """Return the namespace, labels and partial Pod spec for the ``TEMPLATE_FIELDS`` of a row."""
    namespace = cells.name(row, "namespace", default="") if "namespace" in row.cells else "default"
    spec: Object = {"terminationGracePeriodSeconds": 0}
    if priority := cells.integer(row, "priority", -PRIORITY_MAX, PRIORITY_MAX):
        spec.update(priority=priority, priorityClassName=f"priority-{priority}")
    if selector := cells.labels(row, "node_selector"):
        spec["nodeSelector"] = selector
    labels = cells.labels(row, "labels")
    expressions: list[Object] = []
    if "gpu_model" in row.cells:
        models = [cells.label_value(row, "gpu_model", model.strip()) for model in row.cells["gpu_model"].split("|")]
        expressions.append({"key": MODEL_LABEL, "operator": "In", "values": models})
    if "topology" in row.cells:
        topology = cells.topology(row, "topology")
        labels[SEGMENT_LABEL] = str(topology.segment_size or WHOLE_JOB)
        expressions.append({"key": topology.label, "operator": "Exists"})
    if expressions:
        required = {"nodeSelectorTerms": [{"matchExpressions": expressions}]}
        spec["affinity"] = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}
    return Template(namespace, labels, spec)


def _node_template(row: Row) -> Object:
    """Return the Node of a row, without its name."""
    for field in ("cpu", "memory"):
        if field not in row.cells:
            raise row.error(field, f"the node's {field}")
    # sinfo prints MiB without a unit. From 1 TiB on, that number is large enough to pass for bytes.
    is_from_sinfo = row.headers["memory"] == ("MEMORY", "") and row.headers.get("name", ("", ""))[0] in ("NODELIST", "HOSTNAMES")
    if is_from_sinfo and 0 < (row.number("memory", row.cells["memory"].rstrip("+")) or 0) < SINFO_MEMORY_MIB_MAX:
        raise row.error("memory", cells.EXPECTED_UNIT, Advice("sinfo prints MiB, so rename the column to memory_mib"))
    counts = {
        **{field: cells.integer(row, field, 0, cells.AMOUNT_MAX) for field in sorted(row.cells) if "/" in field},  # as example.com/fpga
        GPU: cells.integer(row, "gpu", low=0, high=GPUS_MAX),
        "pods": cells.integer(row, "pods", low=1, high=100_000, default=110),
    }
    capacity = {"cpu": cells.amount(row, "cpu"), "memory": cells.amount(row, "memory"), **{key: str(n) for key, n in counts.items() if n}}
    label_of_field = {"gpu_model": MODEL_LABEL, "zone": "topology.kubernetes.io/zone", "pool": POOL_LABEL}
    labels = {key: cells.label_value(row, field, row.cells[field]) for field, key in label_of_field.items() if field in row.cells}
    metadata = {"labels": {**cells.labels(row, "labels"), **labels}}
    if "price" in row.cells:
        price = row.number("price", row.cells["price"].strip("$€£¥ \xa0"))
        if price is None or price < 0:
            raise row.error("price", "a price per hour such as 0.38")
        metadata["annotations"] = {PRICE_ANNOTATION: f"{price.normalize():f}"}
    spec = {"taints": taints} if (taints := cells.taints(row, "taints")) else {}
    return {"metadata": metadata, "spec": spec, "status": {"capacity": capacity}}


def _node_names(frame: Frame, counts: list[int]) -> list[str]:
    """Return the name of each row. One that has none is called node-N: by its number, or by the next that no other node has."""
    if "name" not in frame:
        return [f"node-{number}" for number in range(1, len(frame) + 1)]
    header, _ = frame.headers["name"]
    if header.lower() == "nodelist" and "count" not in frame:  # ``sinfo`` folds equal hosts into one row, such as c[01-16]
        is_one_host = np.array(["[" not in text and "," not in text for text in frame.cells["name"].texts()], bool)
        frame.require("name", is_one_host, "one host in each row, as `sinfo --Node` prints them")
    unnamed = "\0"
    names = values.names(frame, "name", default=unnamed)
    taken = set(names)
    # A row that is called "node" and has a count stands for node-1, node-2 and so on.
    lowest = counts[names.index("node")] + 1 if "node" in taken else 1
    for row, name in enumerate(names):
        if name == unnamed:
            candidates = (f"node-{number}" for number in itertools.count(max(row + 1, lowest)))
            names[row] = next(each for each in candidates if each not in taken)
            taken.add(names[row])
    return names


def nodes_from_frame(frame: Frame) -> list[Object]:
    """Return the Nodes that a table describes. Raises ValueError with the file, line, column and value of a bad cell."""
    if len(frame) > NODES_MAX:
        raise ValueError(f"{frame.source}: there are {len(frame):,} rows; expected at most {NODES_MAX:,} nodes")
    counts = values.integers(frame, "count", 0, NODES_MAX, default=1).tolist()
    rack_sizes = values.integers(frame, "rack_size", 0, NODES_MAX).tolist()
    names = _node_names(frame, counts)
    frame.rows_by_name(names, Advice("a node needs one row, also if it is in several partitions"))  # raises the error for a repeated name
    # Rows that differ only in name and count share one Node template.
    template_fields = [field for field in frame.cells if field not in ("name", "count", "rack_size")]
    template_indexes, templates = frame.distinct(template_fields, _node_template)
    node_factories = [node_factory(template) for template in templates]
    nodes: list[Object] = []
    rack_count = 0
    for row, (name, template_index, count) in enumerate(zip(names, template_indexes.tolist(), counts)):
        if len(nodes) + count > NODES_MAX:
            cells.integer(frame.row(row), "count", 0, NODES_MAX - len(nodes), default=1)  # raises the error for this cell
        if count == 1:
            nodes.append(node_factories[template_index](name))
        else:
            nodes += from_count(count, templates[template_index], f"{name}-")
        if rack_sizes[row] and count:
            nodes[-count:] = _in_racks(nodes[-count:], rack_sizes[row], first_number=rack_count + 1)
            rack_count += -(-count // rack_sizes[row])
    return nodes


def _in_racks(nodes: list[Object], rack_size: int, first_number: int) -> Iterator[Object]:
    """Yield the nodes with the label of a rack. Consecutive nodes share one."""
    for number, rack in enumerate(itertools.batched(nodes, rack_size, strict=False), first_number):
        for node in rack:
            yield with_metadata(node, labels={**labels_of(node), RACK_LABEL: f"rack-{number}"})
