"""``Domains``: count the room for a job with a ``topology``, and choose the domains of its Pods.

A *domain* is the nodes with one value of a label, such as a rack. A *segment* is some consecutive Pods of the job, which must share a
domain. The *room* of a domain is the number of the job's Pods that fit there. The job fits if the rooms hold enough whole segments.

For example, three racks have room for 5, 9 and 3 Pods. With segments of 4 they hold 1 + 2 + 0 segments, and so a job of 12 Pods. A job
of 8 puts its first segment into the first rack, which has the least room that holds it, and its second into the next.

The reference is the plugin in scheduler/runtime/gang_topology.py. Array suffixes: J jobs, N nodes, L the labels that topologies name,
D domains.
"""

cimport cython
from cpython.mem cimport PyMem_Free

from kubesim._core.batch.memory cimport reallocate

import numpy as np


@cython.final
cdef class Domains:
    """For each test of a job, call ``clear_room``, then ``add_room`` for each node, and then perhaps ``choose``.

    Args:
        label_J: The index of the label that each job's topology names, or -1 if it has none.
        segment_size_J: The number of Pods in each of its segments, unless the job is smaller.
        size_J: The number of its Pods.
        domain_LN: See ``set_nodes``.
    """

    def __init__(self, label_J, segment_size_J, size_J, domain_LN):
        self.label_J = label_J
        self.segment_size_J = segment_size_J
        self.size_J = size_J
        self.set_nodes(domain_LN)

    def __dealloc__(self):
        PyMem_Free(self.items)
        PyMem_Free(self.chosen)

    def set_nodes(self, domain_LN):
        """Set each node's domain for each label. The domains of a label are numbered from 0, in the order of their first nodes."""
        self.domain_LN = domain_LN
        self.count_L = domain_LN.max(axis=1) + 1
        self.count = domain_LN.max() + 1
        self.rows_LN = np.ascontiguousarray(domain_LN.argsort(axis=1, kind="stable"), np.int32)
        self.first_LD = np.array([np.bincount(domain_N + 1, minlength=self.count + 1).cumsum() for domain_N in domain_LN], np.int64)
        self.version_LD = np.ones((len(domain_LN), self.count), np.int64)
        self.layout_version += 1
        self.items = <Domain *> reallocate(self.items, self.count * sizeof(Domain))
        self.chosen = <int32_t *> reallocate(self.chosen, self.count * sizeof(int32_t))

    cdef Py_ssize_t choose(self, int64_t segment_size, int64_t pod_count) noexcept nogil:
        """Give each segment in turn the domain with the least room that holds it. Return the length of ``chosen``.

        Return 0 if some segment finds no domain. A domain that has taken a segment has even less room, so it takes the next segments too,
        until it is full.
        """
        cdef Py_ssize_t number, best_number = 0, position = 0
        cdef Domain *domain
        cdef Domain *best
        while pod_count:
            best = NULL
            for number in range(self.count):
                domain = &self.items[number]
                if domain.room >= segment_size and not domain.pod_count and (best == NULL or domain.room < best.room):
                    best = domain
                    best_number = number
            if best == NULL:
                return 0
            best.pod_count = min(best.room // segment_size * segment_size, pod_count)
            best.position = position
            self.chosen[position] = best_number
            position += 1
            pod_count -= best.pod_count
        return position
