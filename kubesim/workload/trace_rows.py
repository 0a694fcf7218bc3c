"""The columns of a trace, and the Pod or Node that a row describes. openb's columns are aliases of the plain ones."""

from kubesim.api.gpus import GPU, MODEL_LABEL, SHARE_LABEL, SHARE_RESOURCE, WHOLE
from kubesim.types import Object
from kubesim.workload import trace_cells as cells
from kubesim.workload.csv_rows import Column, Row
from kubesim.workload.node_pool import POOL_LABEL, PRICE_ANNOTATION

IMAGE = "trace:1"
GPUS_MAX = 1024
PRIORITY_MAX = 1_000_000_000


def _aliases(field: str, *others: str, unit: str = "") -> dict[str, Column | None]:
    return dict.fromkeys(others if unit else (field, *others), Column(field, unit))


_COMMON = {
    **_aliases("cpu", "cpus", "cores", "cpu_cores", "cpu_request"),
    **_aliases("cpu", "cpu_milli", unit="m"),
    **_aliases("memory", "mem", "memory_request"),
    **{f"{name}_{unit}": Column("memory", unit) for name in ("memory", "mem") for unit in ("mib", "gib", "mb", "gb")},
    **_aliases("memory", "memory_bytes", unit="b"),
    **_aliases("gpu", "gpus", "num_gpu", GPU),
    **_aliases("gpu_model", "gpu_spec"),
    **_aliases("labels"),
}
_TIME_SUFFIXES = {"s": "s", "seconds": "s", "ms": "ms", "minutes": "m", "hours": "h"}
POD_COLUMNS = {
    **_aliases("name", "pod"),
    **_aliases("arrival", "arrival_time", "submit_time", "creation_time"),
    **_aliases("duration", "runtime"),
    **{f"{field}_{suffix}": Column(field, unit) for field in ("arrival", "duration") for suffix, unit in _TIME_SUFFIXES.items()},
    **_aliases("start", "start_time", "scheduled_time"),
    **_aliases("end", "end_time", "deletion_time"),
    **_COMMON,
    **{field: Column(field) for field in ("namespace", "priority", "node_selector", "gpu_milli")},
    **dict.fromkeys(("qos", "pod_phase")),
}
NODE_COLUMNS = {
    **_aliases("name", "node", "sn"),
    **_COMMON,
    **_aliases("gpu_model", "model"),
    **_aliases("price", "price_per_hour"),
    **{field: Column(field) for field in ("count", "pods", "zone", "pool")},
}
POD_REQUIRED = (("arrival",), ("duration", "end"), ("cpu", "memory", "gpu"))
NODE_REQUIRED = (("cpu",), ("memory",))
NOT_IN_TEMPLATE = frozenset(("name", "namespace", "arrival", "duration", "start", "end"))


def gpu_milli(row: Row) -> int:
    """Return the thousandths of a GPU that a Pod's row asks for."""
    gpus = row.number("gpu") if "gpu" in row.cells else 0
    if gpus is None or not 0 <= gpus <= GPUS_MAX or (gpus > 1 and gpus % 1):
        raise row.error("gpu", f"a whole number of GPUs up to {GPUS_MAX}, or a share of one such as 0.5")
    share = cells.integer(row, "gpu_milli", 0, WHOLE)
    return share if share and gpus <= 1 else round(gpus * WHOLE)


def _extended(row: Row) -> dict[str, int]:
    return {field: cells.integer(row, field, 0, cells.AMOUNT_MAX) for field in sorted(row.cells) if "/" in field}


def pod_template(row: Row, with_share_resource: bool) -> tuple[dict[str, str], Object]:
    """Return the labels and the spec of a row's Pod."""
    labels, milli = cells.labels(row, "labels"), gpu_milli(row)
    if milli % WHOLE:
        labels[SHARE_LABEL] = str(milli)
    extended = {**_extended(row), GPU: milli // WHOLE, SHARE_RESOURCE: milli if with_share_resource else 0}
    limits = {name: str(amount) for name, amount in extended.items() if amount}
    requests = {"cpu": cells.amount(row, "cpu"), "memory": cells.amount(row, "memory"), **limits}
    container = {"name": "main", "image": IMAGE, "resources": {"requests": requests, "limits": limits}}
    return labels, {"containers": [container], "terminationGracePeriodSeconds": 0, **_placement(row)}


def _placement(row: Row) -> Object:
    spec: Object = {}
    if priority := cells.integer(row, "priority", -PRIORITY_MAX, PRIORITY_MAX):
        spec.update(priority=priority, priorityClassName=f"priority-{priority}")
    if selector := cells.labels(row, "node_selector"):
        spec["nodeSelector"] = selector
    if "gpu_model" in row.cells:
        models = [cells.label_value(row, "gpu_model", model.strip()) for model in row.cells["gpu_model"].split("|")]
        required = {"nodeSelectorTerms": [{"matchExpressions": [{"key": MODEL_LABEL, "operator": "In", "values": models}]}]}
        spec["affinity"] = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}
    return spec


def node_template(row: Row) -> Object:
    """Return the Node of a row, without its name."""
    for field in ("cpu", "memory"):
        if field not in row.cells:
            raise row.error(field, f"the node's {field}")
    counts = {**_extended(row), GPU: cells.integer(row, "gpu", 0, GPUS_MAX), "pods": cells.integer(row, "pods", 1, 100_000, 110)}
    capacity = {"cpu": cells.amount(row, "cpu"), "memory": cells.amount(row, "memory"), **{key: str(n) for key, n in counts.items() if n}}
    keys = {"gpu_model": MODEL_LABEL, "zone": "topology.kubernetes.io/zone", "pool": POOL_LABEL}
    labels = {key: cells.label_value(row, field, row.cells[field]) for field, key in keys.items() if field in row.cells}
    metadata = {"labels": {**cells.labels(row, "labels"), **labels}}
    if "price" in row.cells:
        price = row.number("price", row.cells["price"].strip("$€£¥ \xa0"))
        if price is None or price < 0:
            raise row.error("price", "a price per hour such as 0.38")
        metadata["annotations"] = {PRICE_ANNOTATION: f"{price.normalize():f}"}
    return {"metadata": metadata, "status": {"capacity": capacity}}
