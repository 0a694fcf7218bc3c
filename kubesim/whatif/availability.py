"""For how long Services and PodDisruptionBudgets have too few ready Pods."""

from collections import Counter

from kubesim.api import selectors
from kubesim.api.meta import key_of, labels_of, namespace_of
from kubesim.api.selector_index import SelectorIndex
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.draining import BUDGETS
from kubesim.kernel.time import SECOND
from kubesim.types import Object


class Availability:
    """Counts the ready Pods of selectors. One is short while it has fewer than it needs, and fewer than at the start."""

    def __init__(self, needs: dict[str, tuple[selectors.Selector, str, int]]) -> None:
        self._index: SelectorIndex[str] = SelectorIndex()
        for name, (selector, namespace, _) in needs.items():
            self._index.set(name, selector, [namespace])
        self._needed = {name: count for name, (_, _, count) in needs.items()}
        self._counted: dict[str, tuple[str, ...]] = {}  # by the uid of a ready Pod
        self._ready: Counter[str] = Counter()
        self._short_since_ns: dict[str, int] = {}
        self._short_ns: Counter[str] = Counter()

    def start(self) -> None:
        """Take the present counts as the normal state."""
        self._needed = {name: min(count, self._ready[name]) for name, count in self._needed.items()}

    def selecting(self, pod: Object) -> tuple[str, ...]:
        """The names of the selectors that match a Pod."""
        return self._index.selecting(namespace_of(pod), labels_of(pod)) if self._needed else ()

    def count(self, uid: str, ready: Object | None, now_ns: int) -> None:
        """Note that a Pod is ready, or with None that it is not."""
        before = self._counted.pop(uid, ())
        if ready is not None:
            self._counted[uid] = self.selecting(ready)
            for name in self._counted[uid]:
                self._ready[name] += 1
                if name in self._short_since_ns and self._ready[name] >= self._needed[name]:
                    self._short_ns[name] += now_ns - self._short_since_ns.pop(name)
        for name in before:
            self._ready[name] -= 1
            if self._ready[name] < self._needed[name]:
                self._short_since_ns.setdefault(name, now_ns)

    def shortages(self) -> dict[str, float | None]:
        """The seconds for which each was short, the longest first; None if it still is."""
        found: dict[str, float | None] = dict.fromkeys(sorted(self._short_since_ns))
        for name, short_ns in self._short_ns.most_common():
            found.setdefault(name, round(short_ns / SECOND, 3))
        return found


def of_services(cluster: Cluster) -> Availability:
    """A Service needs one ready Pod."""
    found = (each for each in cluster.objects("services") if each["spec"].get("selector") and each["spec"].get("type") != "ExternalName")
    return Availability({key_of(each): (selectors.from_labels(each["spec"]["selector"]), namespace_of(each), 1) for each in found})


def of_budgets(cluster: Cluster) -> Availability:
    """A PodDisruptionBudget needs its ``desiredHealthy``."""
    found = [(each, each.get("status", {}).get("desiredHealthy", 0)) for each in cluster.objects(BUDGETS)]
    return Availability({key_of(each): (selectors.from_object(each["spec"].get("selector")), namespace_of(each), n) for each, n in found})
