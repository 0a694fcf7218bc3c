"""Arrays that end in ``_N`` have an entry per node. ``Counts`` has the number of matching Pods on each node, and a ``Topology`` assigns the
nodes to domains, such as zones.
"""

import numpy as np
from numpy.typing import NDArray

from kubesim._core.scheduler.counts import Counts, Topology
from kubesim._core.scheduler.scan import Step

class Reject(Step):
    def __init__(self, is_rejected_N: NDArray[np.bool_]) -> None: ...

class MinimumFilter(Step):
    def __init__(self, values_N: NDArray[np.float64], low: float) -> None: ...

class AntiAffinityFilter(Step):
    def __init__(self, counts: Counts, topology: Topology) -> None: ...

class AffinityFilter(Step):
    def __init__(self, counts: Counts, topologies: list[Topology], allows_first_pod: bool) -> None: ...

class SpreadFilter(Step):
    def __init__(self, counts: Counts, topology: Topology, slack: int, domain_count_min: int) -> None: ...

class SearchStart:
    index: int

class Sample(Step):
    def __init__(self, order: NDArray[np.int64], wanted: int, start: SearchStart) -> None: ...

class Score(Step):
    def __init__(self, raw_N: NDArray[np.float64], weight: int, by_maximum: bool, is_reused: bool = False) -> None: ...

class ImageLocalityScore(Step):
    def __init__(self, weight: int, images: list[tuple[Counts, int]], low: int, high: int) -> None: ...

class AffinityScore(Step):
    def __init__(self, weight: int, terms: list[tuple[Counts, Topology, int]]) -> None: ...

class SpreadScore(Step):
    def __init__(self, weight: int, terms: list[tuple[Counts, Topology, int]], needs_all_keys: bool) -> None: ...
