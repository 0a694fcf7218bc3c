"""Record what happens to each Pod in a *direct replay*, which runs a workload trace without an API server.

An *attempt* is one Pod object. A Pod of the trace gets a new attempt each time it is submitted, for example after a preemption.

The *log*, ``log_FA``, is a table with the times, the node and the state of every attempt (F fields by A attempts). It becomes the results
of the replay. Its times count from the start of the trace, and ``NEVER`` marks a value that is not set.
"""

cimport cython

from kubesim._core.replay.feed cimport COMPLETED, NEVER, STARTING, UNSCHEDULED

from operator import attrgetter

import numpy as np


@cython.final
@cython.freelist(64)
cdef class Attempt:
    """One Pod object, from its creation to its end. Its uid is its ``number`` in decimal."""


@cython.final
cdef class AttemptLog:
    """The log, and indexes of the attempts that still exist."""

    def __init__(self, Py_ssize_t pod_count):
        self.log_FA = np.empty((FIELD_COUNT, pod_count + 1), np.int64)
        self.by_number = []
        self.by_pod = [None] * pod_count
        self.node_numbers = {}

    def add_node(self, name):
        """Return the number of a node, and give it one if it has none."""
        return self.node_numbers.setdefault(name, len(self.node_numbers))

    cdef Attempt add(self, Py_ssize_t pod, int64_t time_ns):
        """Record a new attempt of the Pod with the index ``pod`` in the trace, and return the attempt."""
        cdef Attempt attempt = Attempt.__new__(Attempt)
        cdef Py_ssize_t field, number = len(self.by_number)
        if number == self.log_FA.shape[1]:
            longer = np.empty((FIELD_COUNT, number + number // 4 + 1), np.int64)
            longer[:, :number] = self.log_FA
            self.log_FA = longer
        for field in range(FIELD_COUNT):
            self.log_FA[field, number] = NEVER
        self.log_FA[POD, number] = pod
        self.log_FA[CREATED_NS, number] = time_ns
        self.log_FA[STATE, number] = UNSCHEDULED
        self.log_FA[WAIT_REASON, number] = 0  # no scheduling failure yet
        attempt.number = number
        attempt.pod = pod
        attempt.node = NEVER
        attempt.nominated = ""
        attempt.start_ns = NEVER
        self.by_pod[pod] = attempt
        self.by_number.append(attempt)
        return attempt

    cdef int bind(self, Attempt attempt, node_name, int64_t time_ns) except -1:
        """Record that an attempt was bound to a node."""
        attempt.node = self.node_numbers[node_name]
        attempt.binding = self.binding_count
        self.binding_count += 1
        if self.by_node is not None:
            self.by_node.setdefault(attempt.node, set()).add(attempt)
        self.log_FA[BOUND_NS, attempt.number] = time_ns
        self.log_FA[NODE, attempt.number] = attempt.node
        self.log_FA[STATE, attempt.number] = STARTING
        return 0

    cdef int end(self, Attempt attempt, int state, int64_t time_ns) except -1:
        """Record that an attempt has ended in ``state``."""
        attempt.has_ended = True
        self.by_pod[attempt.pod] = None
        if self.by_node is not None and attempt.node != NEVER:
            self.by_node[attempt.node].remove(attempt)
        self.log_FA[ENDED_NS, attempt.number] = time_ns
        self.log_FA[STATE, attempt.number] = state
        return 0

    cpdef Attempt attempt(self, str uid):
        """Return the attempt with a uid. Raise KeyError once the scheduler has seen it end."""
        cdef Py_ssize_t number = 0
        cdef Py_UCS4 digit
        for digit in uid:  # a faster ``int(uid)``
            number = 10 * number + <int> digit - <int> ord("0")
        if not 0 <= number < len(self.by_number) or self.by_number[number] is None:
            raise KeyError(uid)
        return <Attempt> self.by_number[number]

    def on_node(self, name):
        """Return the attempts on a node in order of binding, or for the name "" those without a node."""
        cdef Attempt attempt
        if not name:
            return [attempt for attempt in self.by_pod if attempt is not None and attempt.node == NEVER]
        if self.by_node is None:  # most replays never ask, so the index is built on first use
            self.by_node = {}
            for attempt in self.by_pod:
                if attempt is not None and attempt.node != NEVER:
                    self.by_node.setdefault(attempt.node, set()).add(attempt)
        return sorted(self.by_node.get(self.node_numbers[name], ()), key=attrgetter("binding"))

    def completed_count(self):
        """Return how many attempts have done all their work."""
        cdef Py_ssize_t number, count = 0
        for number in range(len(self.by_number)):
            count += self.log_FA[STATE, number] == COMPLETED
        return count

    def columns(self):
        """Return a view (F, A) of the log, which has the numeric fields of ``Attempts``."""
        return self.log_FA.base[:, : len(self.by_number)]
