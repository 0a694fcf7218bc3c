import numpy as np
from numpy.typing import NDArray

from kubesim.scheduler.state.pod_index import AffinityTerm, PodQuery

class Counts:
    @property
    def size(self) -> int: ...
    @property
    def version(self) -> int: ...
    def add(self, row: int, count: int) -> int: ...
    def at(self, row: int) -> int: ...
    def dense(self, row_count: int) -> NDArray[np.int64]: ...

class Counter(Counts):
    query: PodQuery
    def __init__(self, query: PodQuery) -> None: ...

class TermCounts(Counts):
    term: AffinityTerm
    def __init__(self, term: AffinityTerm) -> None: ...

class LabelGroup(Counts):
    counters: tuple[Counter, ...]

class Topology:
    def __init__(self, ids_N: NDArray[np.signedinteger], counted_N: NDArray[np.bool_], has_key_N: NDArray[np.bool_] | None) -> None: ...
