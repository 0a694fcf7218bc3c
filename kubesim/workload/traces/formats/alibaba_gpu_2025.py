"""Alibaba's inference instances of 2025. An instance is a Pod, and its application is its owner."""

import numpy as np

from kubesim.workload.traces.formats.common import Jobs, set_labels
from kubesim.workload.traces.options import Reading
from kubesim.workload.traces.rows import PODS
from kubesim.workload.traces.tables import values
from kubesim.workload.traces.tables.content import Content
from kubesim.workload.traces.tables.headers import Layout, named, skipped, to_frame

FILES = ("disaggregated_dlrm_trace",)
COLUMNS = {
    **PODS.columns,
    **named("name", "instance_sn"),
    **named("owner", "app_name"),
    **named("role"),
    **named("gpu", "gpu_request"),
    **named("memory", "memory_request", unit="gib"),
    **named("per_node", "max_instance_per_node"),
    **skipped(f"{resource}_limit" for resource in ("cpu", "gpu", "rdma", "memory", "disk")),
}
LAYOUT = Layout(COLUMNS | named("rdma", "rdma_request") | named("disk", "disk_request"), PODS.required)


def matches(content: Content) -> bool:
    """Whether the header is the trace's."""
    return content.has_columns("instance_sn", "cpu_request", "creation_time")


def read(content: Content, reading: Reading) -> Jobs:
    """Read the instances. One that ran before the trace began arrives at 0, and one that outlived it never finishes."""
    frame = to_frame(content.grid(LAYOUT.headers()), LAYOUT, reading.warn, reading.mapped)
    frame.set("arrival", np.nan_to_num(values.seconds(frame, "arrival")))
    for field, what in (("rdma", "RDMA requests"), ("disk", "disk requests"), ("per_node", "limits of instances per node")):
        frame.note(frame.numbers(field) > 0, f"{what} are not modelled", reading.warn)
    if "owner" in frame:
        frame.set("app", frame.texts("owner"))
    set_labels(frame, ("app", "role"))
    return Jobs(frame)
