from collections.abc import Callable

from kubesim._core.scheduler.counts import Counter, LabelGroup, TermCounts
from kubesim.api.selectors import Labels, Selector
from kubesim.scheduler.state.pod_index import AffinityTerm, GroupKey, PodQuery, Requirements

class PodCounts:
    term_epoch: int
    generation: int
    groups: dict[GroupKey, LabelGroup]
    counters: dict[PodQuery, Counter]
    counts_by_term: dict[AffinityTerm, TermCounts]
    def __init__(self, selector_of: Callable[[Requirements], Selector], sweep_min: int) -> None: ...
    def add(self, row: int, key: GroupKey, terms: tuple[AffinityTerm, ...], sign: int = 1) -> int: ...
    def terms_selecting(self, namespace: str, labels: Labels, namespace_labels: Labels) -> list[TermCounts]: ...
    def counter(self, query: PodQuery) -> Counter: ...
    def sweep(self) -> int: ...
