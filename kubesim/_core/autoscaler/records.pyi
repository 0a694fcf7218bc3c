from typing import Any

from kubesim._core.scheduler.placement import Demand
from kubesim.scheduler.state.pod_facts import PodFacts, PodInfo

# The phases of a row.
ABSENT: int  # the row has no node
PROBE: int  # a hypothetical node, used to test what would fit on a new one
UPCOMING: int  # launched, but not ready yet
READY: int
UNREADY: int
DELETING: int

class NodeBase:
    name: str
    row: int
    placeholder_pods: list[PodInfo]  # placeholders for the DaemonSet and static Pods that a starting node will get
    def __init__(self, name: str, row: int) -> None: ...

class PodBase:
    demand: Demand  # its resource requests
    mask: Any  # the rows that it is allowed on, or None if they are not computed
    last_fit_row: int  # the row on which it last fitted, or -1
    order: tuple[int, ...]  # a sort key: the largest Pods first, then the oldest
    info: PodInfo  # the scheduler's record of it
    facts: PodFacts  # its parsed spec
    uid: str
    created_ns: int
    cost: float  # Karpenter's cost of evicting it
    is_movable: bool  # it would need another node if its node were removed
    has_simple_constraints: bool  # only resources, node selectors, simple node affinity and taints decide where it fits
    is_freely_evictable: bool  # nothing but a PodDisruptionBudget could block its eviction
    def __init__(self, info: PodInfo, demand: Demand, created_ns: int, number: int) -> None: ...

def eviction_cost(priority: float, deletion_cost: float) -> float: ...

class ColumnsBase:
    """Typed views of the autoscaler's arrays, which have one value per row."""

    def bind(self) -> None:
        """Refresh the views after an array was replaced."""

    def rows(self, *phases: int) -> list[int]:
        """Return the rows that are in these phases."""

class Utilization:
    """The requested share of each node's allocatable resources. The ``_NR`` arrays have a row per node and a column per resource."""
    def __init__(self, used_NR: Any, allocatable_NR: Any, gpus: list[int], threshold: float, gpu_threshold: float) -> None: ...
    def of(self, row: int) -> tuple[float, float]:
        """Return a node's utilization, and the scale-down threshold that applies to it."""

    def low_rows(self, columns: ColumnsBase, takes_ready: bool, takes_unready: bool) -> list[int]:
        """Return the rows of autoscaled nodes at or below their threshold. The flags select ready and unready nodes."""
