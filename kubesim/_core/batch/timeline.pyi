"""Type stubs for timeline.pyx, which predicts the free resources of each node over time, so that a batch queue can backfill."""

from kubesim._core.batch.node_resources import NodeResources

class Timeline:
    def __init__(self, resources: NodeResources) -> None: ...
    def resize(self) -> int: ...
    def ends(self) -> list[tuple[int, int]]: ...  # the sorted pairs (expected end in ns, Pod index) of the Pods on nodes
