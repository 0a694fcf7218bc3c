# Declarations for pod_counts.pyx, which counts the Pods on each row by their labels and by their affinity terms.
from libc.stdint cimport int32_t, int64_t

from kubesim._core.api.selector_index cimport SelectorIndex
from kubesim._core.scheduler.counts cimport Counts

cdef enum:  # the fields of an ``AffinityTerm``
    KIND, TOPOLOGY_KEY, NAMESPACES, NAMESPACE_REQUIREMENTS, REQUIREMENTS, WEIGHT


cdef class PodCounts:
    cdef readonly int64_t term_epoch   # grows when ``counts_by_term`` changes
    cdef readonly int64_t generation   # grows when ``sweep`` drops counts; code that keeps a reference to one must then look it up again
    cdef readonly bint has_counters    # while this is false, residents.pyx updates ``groups`` without calling ``add``
    cdef readonly dict groups          # group key -> LabelGroup
    cdef readonly dict counters        # query -> Counter
    cdef readonly dict counts_by_term  # AffinityTerm -> TermCounts
    cdef dict groups_by_label          # label -> value -> group key -> LabelGroup; for the labels that queries have named, or all
    cdef SelectorIndex counters_by_selector  # by the first selector of their query
    cdef SelectorIndex term_counts_by_selector
    cdef dict nominated_terms          # AffinityTerm -> how many nominated Pods have it
    cdef readonly object selector_of   # requirements -> Selector
    cdef Py_ssize_t sweep_min, sweep_threshold  # ``sweep`` does nothing while there are fewer counters and terms than the threshold

    cpdef int add(self, int32_t row, tuple key, tuple terms, int32_t sign=*) except -1
    cpdef Counts counts_of_term(self, term)
    cpdef list terms_selecting(self, namespace, labels, namespace_labels)
    cpdef Counts counter(self, query)
    cpdef int sweep(self) except -1
    cdef bint selects(self, selector, namespace, labels) except -1
