from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.nodes.node_resources import NodeResources
from kubesim._core.batch.reservations.timeline import Timeline

class NodeModel:
    is_eager: bool
    def __init__(
        self, resources: NodeResources, timeline: Timeline | None, may_simplify: bool, may_pool: bool, has_quotas: bool
    ) -> None: ...
    @property
    def masks(self) -> list[int]: ...
    def narrow(self, job: int, allowed_N: bytes | None) -> None: ...
    def set_nodes(
        self,
        size_NC: NDArray[np.int64],
        allowed_MN: NDArray[np.bool_],
        narrowed: dict[int, bytes] | None,
        touched_rows: Sequence[int],
        has_other_domains: bool = False,
        changed_rows: list[int] | None = None,
    ) -> bool: ...
    def room_beside(self, pods: list[int] | None) -> NDArray[np.int64]: ...
