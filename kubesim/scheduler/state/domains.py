"""A cache of what scheduler plugins derive from the Node objects alone: topology domains, and masks of rejected nodes.

A *domain* is the set of nodes with the same value of a topology label, such as one zone. A ``Topology`` says which node is in which domain.
Plugins use both to build *steps*, the compiled filters and scores of a scheduling cycle. The cache is emptied when any node changes.
"""

from collections.abc import Callable, Hashable
from typing import Any

import numpy as np

from kubesim._core.scheduler.counts import Topology
from kubesim._core.scheduler.scan import Step
from kubesim._core.scheduler.steps import Reject
from kubesim.api.memo import evict_if_full
from kubesim.scheduler.state.arrays import Bools, Ints, grown
from kubesim.scheduler.state.node_table import NodeTable
from kubesim.scheduler.state.pod_facts import PodInfo
from kubesim.scheduler.state.toleration import NO_EXECUTE, NO_SCHEDULE, first_untolerated

ENTRIES_MAX = 256  # each entry takes up to about 20 bytes per node


class DomainCache:
    """The cache of one profile. ``refresh`` must be called at the start of each cycle."""

    def __init__(self, table: NodeTable) -> None:
        self.table = table
        self._entries: dict[Hashable, Any] = {}
        self._version = -1

    def refresh(self) -> None:
        """Drop everything if a node changed."""
        version = self.table.node_log.end + self.table.row_count  # both only grow, so the sum changes whenever either does
        if version != self._version:
            self._version = version
            self._entries.clear()

    def cached[T](self, key: Hashable, compute: Callable[..., T], *arguments: Any) -> T:
        """``compute(*arguments)``, called once per key until a node changes."""
        found: T | None = self._entries.get(key)
        if found is None:
            evict_if_full(self._entries, ENTRIES_MAX)
            found = self._entries[key] = compute(*arguments)
        return found

    def mask(self, key: Hashable, codes: Callable[[], Ints | Bools]) -> tuple[Step, ...]:
        """Return a cached tuple of one step, which rejects the rows where ``codes()`` is not zero, or () if there is no such row."""
        return self.cached(key, self._mask, codes)

    def _mask(self, codes: Callable[[], Ints | Bools]) -> tuple[Step, ...]:
        codes_N = codes()
        # ``grown`` pads an array with zeros, here to the number of rows that the table has allocated.
        return (Reject(grown(codes_N != 0, self.table.capacity)),) if codes_N.any() else ()

    def per_node(self) -> Topology:
        """The cached topology in which each node is a domain."""
        capacity = self.table.capacity
        key = Topology  # the class serves as a cache key that cannot equal a label's name
        return self.cached(key, lambda: Topology(ids_N=np.arange(capacity), counted_N=np.ones(capacity, bool), has_key_N=None))

    def build(self, key: str, ids_N: Any = None, counted_N: Bools | None = None) -> Topology:
        """Compute the domains of a topology key, without the cache. O(nodes).

        Args:
            key: the node label.
            ids_N: the domain of each row, including the table's unused rows. By default, the label's value decides.
            counted_N: for each row, whether its Pods count towards its domain. By default they do if the node has the label.
        """
        table = self.table
        values_N = table.label_column(key).ids_N  # the label's value on each row as a number; 0 if the node lacks the label
        labelled_N = values_N != 0
        return Topology(
            ids_N=values_N if ids_N is None else ids_N,
            counted_N=labelled_N if counted_N is None else grown(counted_N, table.capacity),
            has_key_N=None if np.count_nonzero(labelled_N) == table.node_count else labelled_N,  # None if all nodes have the label
        )


def with_keys_N(table: NodeTable, keys: tuple[str, ...]) -> Bools:
    """Return a bool array that marks the nodes that have all the labels ``keys``."""
    mask_N = table.named_N(names=None)  # a new mask that marks all nodes
    for key in keys:
        mask_N &= table.take(table.label_column(key).ids_N, None) != 0  # the value ID 0 means that the label is absent
    return mask_N


def eligible_N(table: NodeTable, keys: tuple[str, ...], honors_affinity: bool, honors_taints: bool, pod: PodInfo) -> Bools:
    """Return a bool array that marks the nodes that have all ``keys`` and pass a spread constraint's node inclusion policies."""
    mask_N = with_keys_N(table, keys)
    if honors_affinity:
        mask_N &= pod.facts.node_rules.required.match_rows(table, None)
    if honors_taints:
        tolerations = pod.facts.spec.get("tolerations") or ()
        effects = (NO_SCHEDULE, NO_EXECUTE)
        tolerated_N = table.evaluate_taints(lambda taints: first_untolerated(taints, tolerations, effects) is None, rows=None)
        mask_N &= tolerated_N != 0
    return mask_N
