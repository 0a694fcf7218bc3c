"""Type stubs for the node autoscalers' check of whether a Pod's GPU request fits on a node. gpu_fit.pyx has the documentation."""

from kubesim.scheduler import NodeTable

class GpuFitChecker:
    def __init__(self, table: NodeTable) -> None: ...
