"""Alibaba's high-priority and spot GPU jobs of 2026. A job has a Pod for each worker."""

import numpy as np

from kubesim.types import Object
from kubesim.workload.traces.formats.common import Jobs, number_repeats, set_labels
from kubesim.workload.traces.nodes import frame_nodes
from kubesim.workload.traces.options import Reading
from kubesim.workload.traces.rows import NODES, PODS
from kubesim.workload.traces.tables.content import Content
from kubesim.workload.traces.tables.headers import Layout, named, to_frame

FILES, NODE_FILES = ("job_info_df",), ("node_info_df",)
COLUMNS = {**named("name", "job_name"), **named("owner", "organization"), **named("instances", "worker_num"), **named("job_type")}
LAYOUT = Layout({**PODS.columns, **COLUMNS}, PODS.required, PODS.fallbacks)
MACHINES = Layout({**NODES.columns, **named("gpu", "gpu_capacity_num")}, (("cpu",),), NODES.fallbacks, can_map=False)


def matches(content: Content) -> bool:
    """Whether the header is the job list's."""
    return content.has_columns("job_name", "organization", "worker_num")


def read(content: Content, reading: Reading) -> Jobs:
    """Read the jobs. A high-priority job may preempt a spot job."""
    frame = to_frame(content.grid(LAYOUT.headers()), LAYOUT, reading.warn, reading.mapped)
    if "job_type" in frame and "priority" not in frame:
        frame.require("job_type", np.isin(frame.texts("job_type"), ("HP", "Spot")), "HP or Spot")
        frame.set("priority", (frame.texts("job_type") == "HP").astype(int))
    set_labels(frame, ("job_type",))
    number_repeats(frame)
    return Jobs(frame)


def read_nodes(content: Content, reading: Reading) -> list[Object]:
    """Return the nodes. Like the jobs, they have no memory."""
    frame = to_frame(content.grid(MACHINES.headers()), MACHINES, reading.warn)
    if "memory" not in frame:
        frame.set("memory", reading.machine.get("memory", 0), "b")
        if "memory" not in reading.machine:
            reading.warn(f"{content.name}: the nodes have no memory, so only Pods that request none fit")
    return frame_nodes(frame)
