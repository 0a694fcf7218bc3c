"""Training jobs whose GPUs are totals: Helios, Acme, and the reworked traces of Chronus and Tiresias. A job is a gang, a Pod a node."""

import numpy as np

from kubesim.types import Object
from kubesim.workload.traces.formats.common import Jobs, Size, make_nodes, number_repeats, set_labels
from kubesim.workload.traces.options import Reading
from kubesim.workload.traces.rows import PODS
from kubesim.workload.traces.tables import values
from kubesim.workload.traces.tables.content import Content
from kubesim.workload.traces.tables.frame import Frame
from kubesim.workload.traces.tables.headers import Layout, named, skipped, to_frame

FILES, NODE_FILES = ("cluster_log",), ("cluster_gpu_number",)
USUAL_GPUS = 8  # of a node
OUTCOMES = ("state", "queue", "gpu_time", "fail_time", "stop_time")
COLUMNS = {**PODS.columns, **named("nodes", "node_num"), **named("memory_per_pod", "mem_per_pod_GB"), **named("type"), **skipped(OUTCOMES)}
LAYOUT = Layout(COLUMNS, PODS.required, {**named("owner", "vc"), **PODS.fallbacks, **named("name", "job_id"), **named("user")})
QUOTAS = Layout(named("total"), (("total",),), can_map=False)


def matches(content: Content) -> bool:
    """Whether the header is that of Helios or Acme, or has a job's id and GPUs but nothing that is asked for per Pod."""
    has_pod_requests = any(content.has_columns(each) for each in ("cpu", "cpus", "num_cpu", "cpu_milli", "memory", "name", "instances"))
    has_totals = any(content.has_columns("job_id", each, "submit_time") for each in ("gpu_num", "num_gpu")) and not has_pod_requests
    return has_totals or content.has_columns("gpu_num", "node_num", "submit_time")


def read(content: Content, reading: Reading) -> Jobs:
    """Read the jobs that have started. The owner is the virtual cluster, or else the user."""
    frame = to_frame(content.grid(LAYOUT.headers()), LAYOUT, reading.warn, reading.mapped)
    if "start" in frame and "end" in frame:
        start, end = values.seconds(frame, "start"), values.seconds(frame, "end")
        if "duration" not in {column.field for _, column in reading.mapped.columns}:  # Kalos's includes the wait
            frame.set("duration", np.where(end >= start, end - start, values.seconds(frame, "duration")))
        frame.skip(np.isnan(start), "jobs that never started", reading.warn)
    if "nodes" in frame:
        frame.set("nodes", np.fmax(frame.numbers("nodes"), 1))
    elif "instances" not in frame:
        _split(frame, reading)
    if "memory_per_pod" in frame and "memory" not in frame:
        frame.set("memory", frame.numbers("memory_per_pod") * np.fmax(frame.numbers("nodes"), 1), "gb")
    if not frame.headers["arrival"][1] and frame.row(0).number("arrival") is not None:
        reading.warn(f"{frame.source}: the times have no stated unit, and are read as seconds (set another with --column)")
    if "owner" not in frame:
        frame.set("owner", frame.texts("user"))
        frame.drop("user")
    set_labels(frame, ("user", "type"))
    number_repeats(frame)
    return Jobs(frame)


def _split(frame: Frame, reading: Reading) -> None:
    """Give each job as few nodes as hold its GPUs."""
    gpus, sizes = np.nan_to_num(frame.numbers("gpu")), reading.sizes("gpu")
    per_node = sizes[-1] if sizes else USUAL_GPUS
    if "gpu" not in reading.machine:
        frame.note(gpus > per_node, f"the job is split over nodes of {per_node} GPUs (set another with --machine gpu=N)", reading.warn)
    frame.set("nodes", np.maximum(np.ceil(gpus / per_node), 1))


def read_nodes(content: Content, reading: Reading) -> list[Object]:
    """Return nodes for the most GPUs that Helios's virtual clusters had together, if the size of a machine is given."""
    if "cpu" not in reading.machine:
        reading.warn(f"{content.name}: this tells the GPUs, but not the nodes' CPUs; it is used with --machine cpu=N,gpu=N")
        return []
    gpus = np.nanmax(to_frame(content.grid(QUOTAS.headers()), QUOTAS, lambda _: None).numbers("total"), initial=0)
    size = Size(reading.machine["cpu"], reading.machine.get("memory", 0), reading.machine.get("gpu", USUAL_GPUS))
    reading.warn(f"{content.name}: taking the largest total, {gpus:,.0f} GPUs, as nodes of {size.gpus}; the quotas are not applied")
    return make_nodes({size: -(-int(gpus) // size.gpus)}, content.name)
