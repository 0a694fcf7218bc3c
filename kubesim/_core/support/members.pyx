"""The members of one owner, counted by state and by label set, by the difference of every change.

A member has ended (by its phase), is being deleted, is ready (by its condition) or waits to be. To count all of them again is the twin
(``controllers/owned_pods.py:PodGroup.check``).
"""

from bisect import bisect_right, insort

from kubesim._core.support.mappings cimport value_in

cdef enum:
    ENDED = 0
    WAITS = 1
    IS_READY = 2
    GOES = 3

FINISHED, WAITING, READY, TERMINATING = ENDED, WAITS, IS_READY, GOES


cpdef int state_of(object obj) except -1:
    """FINISHED (Succeeded or Failed), TERMINATING (has a deletionTimestamp), READY or WAITING."""
    cdef object status = value_in(obj, "status") or {}, phase = value_in(status, "phase"), condition
    if phase == "Succeeded" or phase == "Failed":
        return ENDED
    if value_in(obj["metadata"], "deletionTimestamp"):
        return GOES
    for condition in value_in(status, "conditions") or ():
        if condition["type"] == "Ready":
            return IS_READY if condition["status"] == "True" else WAITS
    return WAITS


cdef int subtract(dict counts, frozenset labels) except -1:
    cdef object left = counts[labels] - 1
    if left:
        counts[labels] = left
    else:
        del counts[labels]
    return 0


cdef class Group:
    """Members by key. Who extends it says since when one is ready; that is only asked once ``times`` are kept."""

    def __init__(self):
        self.states = {}
        self.labels_active = {}
        self.labels_all = {}
        self.label_set = frozenset()

    def since_ns(self, obj):
        """Since when a member is ready."""
        raise NotImplementedError

    def count(self, int state):
        """How many members are in a state."""
        return self.counts[state]

    cdef frozenset labels_of(self, object obj):
        cdef object labels = value_in(obj["metadata"], "labels")
        if labels is not self.labels:
            self.labels, self.label_set = labels, frozenset((labels or {}).items())
        return self.label_set

    cpdef int enter(self, str key, object obj) except -1:
        """Take a member in. One that has left, but is not removed, has its place again. O(1), O(log n) while times are kept."""
        cdef int state = state_of(obj)
        cdef frozenset labels = self.labels_of(obj)
        self.states[key] = state
        self.counts[state] += 1
        self.labels_all[labels] = self.labels_all.get(labels, 0) + 1
        if state == WAITS or state == IS_READY:
            self.labels_active[labels] = self.labels_active.get(labels, 0) + 1
        if state == IS_READY and self.times is not None:
            insort(self.times, self.since_ns(obj))
        return 0

    cpdef int leave(self, str key, object obj) except -1:
        """Count a member no more; ``obj`` is what was counted."""
        cdef int state = self.states[key]
        cdef frozenset labels = self.labels_of(obj)
        self.counts[state] -= 1
        subtract(self.labels_all, labels)
        if state == WAITS or state == IS_READY:
            subtract(self.labels_active, labels)
        if state == IS_READY and self.times is not None:
            del self.times[bisect_right(self.times, self.since_ns(obj)) - 1]
        return 0

    cpdef bint move(self, str key, object old, object new) except -1:
        """Take in the change of a member whose labels are the same; whether it counts otherwise now, or is ready anew."""
        cdef int before = self.states[key], state = state_of(new)
        if state == before and (state != IS_READY or self.since_ns(old) == self.since_ns(new)):
            return False
        if before == WAITS and state == IS_READY and self.times is None:  # by far the most
            self.states[key] = state
            self.counts[WAITS] -= 1
            self.counts[IS_READY] += 1
        else:
            self.leave(key, old)
            self.enter(key, new)
        return True
