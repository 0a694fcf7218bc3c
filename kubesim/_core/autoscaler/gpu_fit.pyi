from kubesim.scheduler import NodeTable

class GpuFitChecker:
    def __init__(self, table: NodeTable) -> None: ...
