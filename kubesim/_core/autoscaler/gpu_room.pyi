from kubesim.scheduler import NodeTable

class GpuRoom:
    def __init__(self, table: NodeTable) -> None: ...
