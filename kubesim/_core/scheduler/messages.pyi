from collections.abc import Iterable

from kubesim.scheduler.state.node_table import NodeTable

class FailureMessages:
    def __init__(
        self,
        table: NodeTable,
        histogram: dict[str, int],
        plugins: Iterable[str],
        fit: str,
        gpu_devices: str,
        reasons: tuple[str, str, str],
        limit_reasons: tuple[tuple[str, str], ...],
    ) -> None: ...
