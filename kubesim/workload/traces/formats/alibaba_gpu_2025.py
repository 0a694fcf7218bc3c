"""Read Alibaba's 2025 trace of GPU inference instances. Each instance becomes a Pod whose owner is its application.

``read_trace`` calls ``matches`` to detect the format, and ``read`` to convert the file to a ``Frame``: a table of jobs whose columns
have kubesim's standard field names, such as "arrival" and "cpu".
"""

from collections.abc import Iterator

import numpy as np

from kubesim.workload.traces.formats.common import ParsedJobs, set_labels
from kubesim.workload.traces.options import ReadContext
from kubesim.workload.traces.rows import PODS
from kubesim.workload.traces.tables import Content, Layout, headers_for, ignored_headers, values

FILES = ("disaggregated_dlrm_trace",)  # the usual file names, without suffixes
# Maps each CSV header to a field. ``headers_for(field, header)`` adds one such mapping to those of a standard table of Pods.
COLUMNS = {
    **PODS.columns,
    **headers_for("name", "instance_sn"),
    **headers_for("owner", "app_name"),
    **headers_for("role"),
    **headers_for("gpu", "gpu_request"),
    **headers_for("memory", "memory_request", unit="gib"),
    **headers_for("per_node", "max_instance_per_node"),
    **headers_for("rdma", "rdma_request"),
    **headers_for("disk", "disk_request"),
    **ignored_headers(("cpu_limit", "gpu_limit", "rdma_limit", "memory_limit", "disk_limit")),
}
LAYOUT = Layout(COLUMNS, PODS.required)


def matches(content: Content) -> bool:
    """Return whether the file has the columns of this trace."""
    return content.has_columns("instance_sn", "cpu_request", "creation_time")


def read(content: Content, context: ReadContext) -> Iterator[ParsedJobs]:
    """Read the instances. An instance that started before the trace arrives at time 0, and one that outlived the trace never finishes."""
    for frame in context.frames(content.grids(LAYOUT.headers()), LAYOUT):
        frame.set("arrival", np.nan_to_num(values.seconds(frame, "arrival")))
        for field, what in (("rdma", "RDMA requests"), ("disk", "disk requests"), ("per_node", "limits of instances per node")):
            frame.warn_about_rows(frame.numbers(field) > 0, f"{what} are not modelled")
        if "owner" in frame:
            frame.set("app", frame.texts("owner"))
            frame.describe("app", *frame.titles("owner"))
        set_labels(frame, ("app", "role"))
        yield ParsedJobs(frame)
