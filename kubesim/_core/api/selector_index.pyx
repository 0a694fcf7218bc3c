"""The compiled ``SelectorIndex``, which ``kubesim.api.selector_index`` describes. Its reference is in tests/property/controllers/test_selecting.py."""

cdef object BY_KEY = object()  # the bucket that shows whether any selector is filed under a label's key alone


cdef class SelectorIndex:
    """Selectors by key. Treat ``selectors`` as read-only."""

    def __cinit__(self):
        self.selectors, self.locations, self.buckets = {}, {}, {}

    @classmethod
    def __class_getitem__(cls, key_type):
        return cls

    cpdef set(self, key, selector, namespaces):
        """Add or replace the selector for a key, limited to some namespaces (None: all)."""
        cdef dict buckets
        cdef list locations = []
        self.remove(key)
        self.set_count += 1
        self.selectors[key] = selector
        for namespace in (None,) if namespaces is None else namespaces:
            buckets = self.buckets.setdefault(namespace, {})
            for pair in least_used(selector, buckets):
                buckets.setdefault(pair, {})[self.set_count] = key
                locations.append((namespace, pair, self.set_count))
        self.locations[key] = tuple(locations)

    cpdef remove(self, key):
        """Remove the selector for a key. An unknown key is ignored."""
        cdef dict buckets
        if self.selectors.pop(key, None) is None:
            return
        for namespace, pair, number in self.locations.pop(key):
            buckets = self.buckets[namespace]
            del buckets[pair][number]
            if not buckets[pair]:
                del buckets[pair]
            if not buckets:
                del self.buckets[namespace]

    cpdef tuple selecting(self, namespace, labels):
        """The keys of the matching selectors, in insertion order. O(labels + selectors indexed under those labels)."""
        cdef dict candidates = self.candidates(namespace, labels)
        if not candidates:
            return ()
        keys = [candidates[number] for number in sorted(candidates)] if len(candidates) > 1 else candidates.values()
        return tuple([key for key in keys if self.selectors[key].matches(labels)])

    cpdef dict candidates(self, namespace, labels):
        """The keys of the selectors that may match, by insertion number."""
        cdef dict found = {}
        collect(self.buckets.get(namespace), labels, found)
        collect(self.buckets.get(None), labels, found)
        return found


cdef list least_used(selector, dict buckets):
    """Return pairs or a key of which each matching object has one, and under which few selectors are filed. None is any labels."""
    cdef list best = [None]
    cdef Py_ssize_t count, best_count = -1
    for pair in <list> selector.pairs:
        count = len(buckets.get(pair, ()))
        if best_count < 0 or count < best_count:
            best[0] = pair
            best_count = count
    for pairs in <list> selector.choices:
        count = sum([len(buckets.get(pair, ())) for pair in pairs])
        if pairs and (best_count < 0 or count < best_count):
            best = pairs
            best_count = count
    for key in <list> selector.keys if best_count < 0 else ():
        count = len(buckets.get(key, ()))
        if best_count < 0 or count < best_count:
            best = [key, BY_KEY]
            best_count = count
    return best


cdef int collect(dict buckets, labels, dict found) except -1:
    if buckets is None:
        return 0
    bucket = buckets.get(None)
    if bucket is not None:
        found.update(bucket)
    for pair in labels.items():
        bucket = buckets.get(pair)
        if bucket is not None:
            found.update(bucket)
    if BY_KEY in buckets:
        for key in labels:
            found.update(buckets.get(key, ()))
    return 0
