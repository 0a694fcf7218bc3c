"""The compiled part of ``PodIndex`` (scheduler/state/pod_index.py), which describes the counts and checks them against a rebuild.

A *query* is a ``PodQuery``, or a plain tuple that equals one: (((namespaces, requirements), ...), whether terminating Pods count).
"""

from libc.stdint cimport int32_t

from kubesim._core.api.selector_index cimport SelectorIndex
from kubesim._core.scheduler.counts cimport Counts, LabelGroup

from kubesim._core.scheduler.counts import Counter, TermCounts

cdef enum:
    # Indexing one more label visits all groups. So once queries have named this many, all labels are indexed.
    NAMED_LABELS_MAX = 16  # shrinks to 2


cdef class PodCounts:
    """All groups, counters and term counts of one node table.

    They are indexed by label, so the Pods of a new workload need not be compared with the selectors of all other workloads.
    """

    def __init__(self, selector_of, Py_ssize_t sweep_min):
        self.selector_of, self.sweep_min, self.sweep_threshold = selector_of, sweep_min, sweep_min
        self.groups, self.counters, self.counts_by_term, self.groups_by_label = {}, {}, {}, {}
        self.counters_by_selector, self.term_counts_by_selector = SelectorIndex(), SelectorIndex()
        self.nominated_terms = {}

    cpdef int add(self, int32_t row, tuple key, tuple terms, int32_t sign=1) except -1:
        """Count a Pod on a row, or remove it with ``sign=-1``. O(matching counters + its terms)."""
        cdef LabelGroup group = self.groups.get(key)
        if group is None:
            group = new_group(self, key)
        group.add(row, sign)
        for counter in group.counters:
            (<Counts> counter).add(row, sign)
        for term in terms:
            self.counts_of_term(term).add(row, sign)
        return 0 if group.size else drop_group(self, key)

    cpdef Counts counts_of_term(self, term):
        """Return the counts of the Pods that have this term, creating empty counts for a new term."""
        counts = self.counts_by_term.get(term)
        if counts is None:
            counts = self.counts_by_term[term] = TermCounts(term)
            # A term with a namespace selector may apply anywhere, so it is indexed under all namespaces (None).
            namespaces = term[NAMESPACES] if term[NAMESPACE_REQUIREMENTS] is None else None
            self.term_counts_by_selector.set(counts, self.selector_of(term[REQUIREMENTS]), namespaces)
            self.term_epoch += 1
        return counts

    def add_nominated(self, tuple terms not None, int sign):
        """Keep the terms of a nominated Pod known although it is on no row, or stop that with ``sign=-1``."""
        for term in terms:
            self.counts_of_term(term)
            count = self.nominated_terms.pop(term, 0) + sign
            if count:
                self.nominated_terms[term] = count

    cpdef list terms_selecting(self, namespace, labels, namespace_labels):
        """Return the counts of each term that selects a Pod with this namespace and these labels, the oldest term first."""
        cdef list found = []
        for counts in self.term_counts_by_selector.selecting(namespace, labels):
            term = counts.term
            if namespace in term[NAMESPACES] or self.selector_of(term[NAMESPACE_REQUIREMENTS]).matches(namespace_labels):
                found.append(counts)
        return found

    cpdef Counts counter(self, query):
        """Return the counter of a query. The first call visits the groups that have the query's rarest label; later ones are O(1)."""
        cdef LabelGroup group
        cdef dict candidates = self.groups, with_pair
        counter = self.counters.get(query)
        if counter is not None:
            return counter
        counter = self.counters[query] = Counter(query)
        self.has_counters = True
        namespaces, requirements = query[0][0]
        selector = self.selector_of(requirements)
        self.counters_by_selector.set(counter, selector, namespaces)
        for label, value in selector.pairs:
            with_pair = groups_with(self, label, value)
            if len(with_pair) < len(candidates):
                candidates = with_pair
        for pairs in selector.choices:
            by_value = [groups_with(self, label, value) for label, value in pairs]
            if sum(map(len, by_value)) < len(candidates):
                candidates = {key: group for with_pair in by_value for key, group in with_pair.items()}
        for label in selector.keys if candidates is self.groups else ():
            candidates = {key: group for with_pair in groups_by_value(self, label).values() for key, group in with_pair.items()}
        for key, group in candidates.items():
            if matches(self, query, key):
                group.counters += (counter,)
                counter.add_all(group)
        return counter

    cdef bint selects(self, selector, namespace, labels) except -1:
        """Return whether a ``PodSelector`` selects a Pod."""
        namespaces, requirements = selector
        return (namespaces is None or namespace in namespaces) and bool(self.selector_of(requirements).matches(labels))

    cpdef int sweep(self) except -1:
        """Drop the empty counters and term counts if they are the majority. Call it before a scheduling cycle. Amortized O(1)."""
        cdef Py_ssize_t total = len(self.counters) + len(self.counts_by_term)
        if total < self.sweep_threshold:
            return 0
        queries = [query for query, counter in self.counters.items() if not (<Counts> counter).size]
        terms = [term for term, counts in self.counts_by_term.items() if not (<Counts> counts).size and term not in self.nominated_terms]
        if 2 * (len(queries) + len(terms)) > total:
            for query in queries:
                self.counters_by_selector.remove(self.counters.pop(query))
            for term in terms:
                self.term_counts_by_selector.remove(self.counts_by_term.pop(term))
            self.generation += 1
            self.term_epoch += 1
        self.sweep_threshold = max(self.sweep_min, 2 * (len(self.counters) + len(self.counts_by_term)))
        return 0


cdef bint matches(PodCounts index, query, tuple key) except -1:
    """Return whether a query counts the Pods of a group."""
    selectors, counts_terminating = query
    namespace, pairs, is_terminating = key
    if is_terminating and not counts_terminating:
        return False
    labels = dict(pairs)
    for selector in selectors:
        if not index.selects(selector, namespace, labels):
            return False
    return True


cdef LabelGroup new_group(PodCounts index, tuple key):
    cdef LabelGroup group = LabelGroup()
    index.groups[key] = group
    if not index.has_counters:
        return group
    namespace, pairs, is_terminating = key
    for counter in index.counters_by_selector.selecting(namespace, dict(pairs)):
        query = counter.query
        if (len(query[0]) == 1 and not is_terminating) or matches(index, query, key):  # the index has matched the first selector
            group.counters += (counter,)
    file_group(index, key, group, adds_labels=has_all_labels(index))
    return group


cdef inline bint has_all_labels(PodCounts index) except -1:
    return len(index.groups_by_label) >= NAMED_LABELS_MAX


cdef int file_group(PodCounts index, tuple key, LabelGroup group, bint adds_labels) except -1:
    for label, value in key[1]:
        by_value = index.groups_by_label.setdefault(label, {}) if adds_labels else index.groups_by_label.get(label)
        if by_value is not None:
            (<dict> by_value).setdefault(value, {})[key] = group
    return 0


cdef int drop_group(PodCounts index, tuple key) except -1:
    cdef dict by_value
    del index.groups[key]
    for label, value in key[1]:
        by_value = index.groups_by_label.get(label)
        if by_value is not None:
            del by_value[value][key]
            if not by_value[value]:
                del by_value[value]
            if not by_value and len(index.groups_by_label) > NAMED_LABELS_MAX:
                del index.groups_by_label[label]
    return 0


cdef dict groups_with(PodCounts index, label, value):
    return groups_by_value(index, label).get(value) or {}


cdef dict groups_by_value(PodCounts index, label):
    """Return the groups that have a label, by its value and their key."""
    cdef dict by_value = index.groups_by_label.get(label)
    if by_value is None:
        by_value = {}
        if not has_all_labels(index):
            index.groups_by_label[label] = by_value
            adds_labels = has_all_labels(index)
            for key, group in index.groups.items():
                file_group(index, key, group, adds_labels)
    return by_value
