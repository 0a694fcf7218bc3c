"""Apply a demand file to a cluster, for ``kubesim run`` and ``compare``.

Demand is the load on a workload over time, such as the CPU that its Pods use in total. The file has a time column, a column for each
metric, and optionally a column ``workload`` that names the Deployment or other workload of each row.
"""

from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Self

from kubesim.api.errors import ApiError
from kubesim.api.meta import name_of, namespace_of
from kubesim.cluster.load import AUTOSCALERS, custom_metrics
from kubesim.workload.demand import read_demands, read_grid
from kubesim.workload.traces.tables.grid import Grid

if TYPE_CHECKING:
    from kubesim.cluster.cluster import Cluster

KINDS = {"Deployment": "deployments.apps", "StatefulSet": "statefulsets.apps"}  # searched if a workload is named without a kind


class DemandTable(NamedTuple):
    """A demand file."""

    source: str  # the file name, for messages
    grid: Grid  # its cells; which columns are custom metrics depends on the cluster's HorizontalPodAutoscalers
    end_ns: int | None  # when the longest series ends; None if all are constants

    @classmethod
    def read(cls, source: Any) -> Self:
        """Read a file or a table. Raises ValueError."""
        grid = read_grid(source)
        demands = read_demands(grid, grid.header)  # by workload and metric
        end_ns = max(steps.end_ns for metrics in demands.values() for steps in metrics.values())
        return cls(str(source) if isinstance(source, str | Path) else "demand", grid, end_ns or None)

    def apply(self, cluster: "Cluster") -> None:
        """Set each demand. Raises ValueError for an unknown workload."""
        custom = {metric for _, metric in custom_metrics(cluster.objects(AUTOSCALERS))}
        for name, metrics in read_demands(self.grid, custom).items():
            try:
                if metrics:
                    cluster.set_demand(*_resolve_workload(cluster, name), metrics=metrics)
            except (ApiError, ValueError) as error:
                raise ValueError(f"{self.source}: workload {name!r}: {error}" if name else f"{self.source}: {error}") from None


def _resolve_workload(cluster: "Cluster", text: str) -> tuple[str, str, str]:
    """Return the kind, name and namespace that ``text`` refers to. Raises ValueError unless a bare name matches exactly one workload."""
    parts = text.split("/", 2)  # NAME, KIND/NAME or NAMESPACE/KIND/NAME
    name = parts[-1]
    kind = parts[-2] if len(parts) > 1 else ""
    if kind:
        return kind, name, parts[0] if len(parts) == 3 else "default"
    found = []
    for kind, resource in KINDS.items():
        for obj in cluster.objects(resource):
            if name in ("", name_of(obj)):  # an empty name matches every workload
                found.append((kind, name_of(obj), namespace_of(obj)))
    if len(found) != 1:
        expected = "NAMESPACE/KIND/NAME" if name else "a column called workload"
        raise ValueError(f"{len(found)} Deployments or StatefulSets fit; expected {expected}")
    return found[0]
