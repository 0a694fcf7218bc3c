"""``RankLog``: record the results of a user's rank function, so that a run can be repeated without calling the function again.

An open run, which gets its jobs through ``submit``, sometimes starts a new array loop, which repeats the run so far.

Only the order of a result matters, and that changes little from call to call. So the log keeps the order as a linked list, and records
the links that each call has changed. If the order A B C D becomes A C D E, it records "A is followed by C", "D by E" and "E by none".

The log has an entry for each call. It begins with the bits of the *holdings* that the call has read, since those decide whether
the queue calls again (sorter.pxi). Pairs of a job and its successor follow, and then END. Array suffixes: J jobs, Q the ranked jobs.
"""

cimport cython
from libc.stdint cimport int32_t

from kubesim._core.batch.orders.order cimport RankedOrder
from kubesim._core.batch.orders.ranking cimport HoldingSet, Ranked
from kubesim._core.batch.strategy cimport Strategy

from array import array
from functools import partial

import numpy as np

cdef enum:
    NO_JOB = -1  # the list's sentinel: it precedes the first job, and follows the last
    END = -2


@cython.final
cdef class RankLog:
    """Follows each ranking in each loop of one run."""

    cdef object entries
    cdef Py_ssize_t position       # where the entry for the next call begins; at the end of ``entries``, the function is called
    cdef int32_t[::1] successor_J  # indexed by job + 1, so that NO_JOB has an item too
    cdef bint is_entry_open        # whether the last entry still lacks its links, which are known once the queue has sorted
    cdef object state              # the ``QueueState`` that the function gets in all loops, since it may keep that

    # These belong to the current loop:
    cdef RankedOrder order
    cdef HoldingSet holdings_read

    def __init__(self):
        self.entries = array("i")

    def take_over(self, Strategy strategy not None, state not None):
        """Follow the rankings of a new loop, and rewind the log. ``state`` is that loop's ``QueueState``."""
        cdef RankedOrder order = strategy.order
        self.close_entry()
        if self.order is not None:
            order.ranking.pacing.formula_count = self.order.ranking.pacing.formula_count
        self.order = order
        order.ranking.log = self
        self.holdings_read = state._holdings_read
        if self.state is None:
            self.state = state
        self.state.__dict__ = state.__dict__  # it shows the new loop from now on
        order.ranking.jobs_of = partial(order.ranking.jobs_of.func, self.state)
        self.successor_J = np.full(self.order.is_member_J.shape[0] + 1, NO_JOB, np.int32)
        self.position = 0

    @property
    def is_repeating(self):
        """Whether the current loop has yet to make some of the recorded calls."""
        return self.position < len(self.entries)

    def begin_call(self):
        """Return whether ``repeat_entry`` takes the place of the function. If not, ``end_call`` must follow the call."""
        self.close_entry()
        return self.position < len(self.entries)

    def end_call(self):
        """Begin the entry of a call that has returned."""
        self.entries.append(self.holdings_read.bits)
        self.position += 1
        self.is_entry_open = True

    cdef int close_entry(self) except -1:
        """Record the order that resulted from the last call. ``order.ranked`` may include jobs that had left the queue before it."""
        cdef int32_t previous = NO_JOB
        cdef Ranked item
        if not self.is_entry_open:
            return 0
        for item in self.order.ranked[: self.order.ranked_count]:
            self.link(previous, item.job)
            previous = item.job
        self.link(previous, NO_JOB)
        self.entries.append(END)
        self.position = len(self.entries)
        self.is_entry_open = False
        return 0

    cdef inline int link(self, int32_t job, int32_t successor) except -1:
        if self.successor_J[job + 1] != successor:
            self.successor_J[job + 1] = successor
            self.entries.append(job)
            self.entries.append(successor)
        return 0

    def repeat_entry(self, jobs, now):
        """Read the next entry, and return keys that give the recorded order."""
        cdef Py_ssize_t job
        self.holdings_read.bits |= <int> self.entries[self.position]
        self.position += 1
        while self.entries[self.position] != END:
            job = self.entries[self.position]
            self.successor_J[job + 1] = self.entries[self.position + 1]
            self.position += 2
        self.position += 1

        # If the run has diverged from the log, a job may keep its NaN, for which the queue raises an error.
        keys = np.full(self.order.ranking.count, np.nan)
        cdef double[::1] key_Q = keys
        cdef Py_ssize_t index, place = 0
        job = self.successor_J[NO_JOB + 1]
        while job != NO_JOB:
            index = self.order.ranking.position_of(job)
            if index >= 0:
                key_Q[index] = place
            place += 1
            job = self.successor_J[job + 1]
        return keys
