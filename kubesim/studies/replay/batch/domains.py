"""Read from the scheduler's node table in which domain each node is, for a batch queue whose jobs have a ``topology``.

_core/batch/nodes/domains.pyx explains the terms. Array suffixes: J jobs, N nodes, L the labels that topologies name, D domains.
"""

import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.nodes.domains import Domains
from kubesim.api.segments import Topology, topology_of
from kubesim.scheduler import NodeTable, domain_numbers
from kubesim.scheduler.state import Ints
from kubesim.studies.replay.batch.intake import DerivedArrays
from kubesim.workload.traces.topologies import NO_LABEL
from kubesim.workload.traces.trace import PODS_MAX, Trace


class NodeDomains:
    """The domains at the latest ``refresh``. ``compiled`` holds them for the queue's test of whether a job fits."""

    def __init__(self, labels: list[str], trace: Trace, derived: DerivedArrays, table: NodeTable) -> None:
        self._labels = labels
        self._trace = trace
        self._table = table
        self._value_LN = self._read_values()
        self._domain_LN = self._read_domains()
        self._label_J = derived.by_template(self._label_of)
        self._segment_size_J = derived.by_template(self._segment_size_of)
        self.compiled = Domains(self._label_J, self._segment_size_J, np.asarray(trace.size_J, np.int64), self._domain_LN)

    def refresh(self) -> bool:
        """Read the labels again. Return whether a node has moved from one domain to another."""
        old_LN = self._value_LN
        self._value_LN = self._read_values()
        if np.array_equal(old_LN, self._value_LN):
            return False
        self._domain_LN = self._read_domains()
        self.compiled.set_nodes(self._domain_LN)
        new_LN = self._value_LN[:, : old_LN.shape[1]]
        return bool(((old_LN != new_LN) & (old_LN != 0) & (new_LN != 0)).any())

    def count_in_segments(self, job: int, count_N: Ints) -> int:
        """Return how many of a job's Pods can start if so many fit on each node."""
        label = self._label_J[job]
        if label == NO_LABEL:
            return int(count_N.sum())
        segment_size = min(self._segment_size_J[job], self._trace.size_J[job])
        return count_in_segments(self._domain_LN[label, : len(count_N)], count_N, segment_size)

    def _topology_of(self, template: int) -> Topology | None:
        return topology_of(self._trace.templates[template].labels, self._trace.templates[template].spec)

    def _label_of(self, template: int) -> int:
        topology = self._topology_of(template)
        return NO_LABEL if topology is None else self._labels.index(topology.label)

    def _segment_size_of(self, template: int) -> int:
        topology = self._topology_of(template)
        return PODS_MAX if topology is None else topology.segment_size_for(PODS_MAX)

    def _read_values(self) -> Ints:
        """Return a number for the value of each label on each node; 0 where it is absent."""
        return np.array([self._table.take(self._table.label_column(label).ids_N, None) for label in self._labels])

    def _read_domains(self) -> NDArray[np.int32]:
        if not self._table.row_count:  # the queue then has one empty node
            return np.zeros((len(self._labels), 1), np.int32)
        return np.array([domain_numbers(self._table, label) for label in self._labels], np.int32)


def count_in_segments(domain_N: NDArray[np.integer], count_N: Ints, segment_size: int) -> int:
    """Return how many Pods can start in whole segments if so many fit on each node."""
    room_D = np.bincount(domain_N, count_N)
    return int((room_D // segment_size).sum() * segment_size)
