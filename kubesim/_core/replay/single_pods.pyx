"""The way from one choice of a node to the next, in a direct replay where a choice only binds one Pod at once.

That rules out gangs, batch queues, custom plugins, and scheduling cycles that take time. ``studies/replay/decisions.py:DecisionLoop`` is
the general way. It takes over at a Pod that fits nowhere, and at the end. In cluster mode it does all, and so serves as the reference.
"""

cimport cython
from cpython.number cimport PyNumber_AsSsize_t
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memchr

from kubesim._core.replay.buffers cimport memory_of
from kubesim._core.replay.feed cimport TraceFeed
from kubesim._core.scheduler.batches cimport BatchRunner
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.waiting cimport QueuedPod

cdef object new_object = object.__new__


cpdef Py_ssize_t feasible_index(choice, feasible) except -2:
    """Return a choice as an index if the bool array ``feasible`` is true there, and otherwise -1."""
    cdef Py_ssize_t index, count = len(feasible)
    try:
        index = PyNumber_AsSsize_t(choice, OverflowError)
    except (TypeError, OverflowError):
        return -1
    return index if 0 <= index < count and (<uint8_t *> memory_of(feasible, count))[index] and type(choice) is not bool else -1


@cython.final
cdef class SinglePods:
    """Makes the decisions, of the class ``kind``, for a ``DirectPlayer`` on which ``prepare_stops`` was called."""

    cdef TraceFeed feed
    cdef BatchRunner batches
    cdef object scheduler, kind, feasible_N, run_batch
    cdef list node_names
    cdef int64_t last_stop_ns

    def __init__(self, player not None, kind):
        self.feed, self.scheduler, self.kind, self.last_stop_ns = player, player.scheduler, kind, player.last_stop_ns
        self.batches, self.run_batch = self.scheduler.batches, self.scheduler.batches.run
        self.feasible_N, self.node_names = player.engine.filters.feasible_N, player.amounts.table.names

    cdef object decision_for(self, PodInfo info):
        """Return the decision about a Pod, or None if it fits nowhere."""
        cycle = self.batches.cycles.get(info.facts.scheduler_name)
        feasible = None if cycle is None else cycle.feasible(info)
        if feasible is None:
            feasible = self.feasible_N(info)
        if not memchr(memory_of(feasible, len(self.node_names)), True, len(self.node_names)):
            return None
        feasible.setflags(False)
        decision = new_object(self.kind)  # as its constructor would, without a call into Python
        decision._player, decision.index = self.feed, info.index
        decision.feasible = decision._feasible = feasible
        return decision

    def chosen_node(self, choose, PodInfo info not None):
        """Return the name of the node whose row ``choose`` returns for a Pod's decision, or None."""
        decision = self.decision_for(info)
        row = None if decision is None else choose(decision)
        return None if row is None else self.node_names[row]

    def bind_and_advance(self, row):
        """Bind the Pod at which the scheduler has paused to a feasible row. Return the next decision, or None if there is none yet."""
        cdef QueuedPod queued = self.scheduler.paused_pod
        if queued is None:
            raise RuntimeError("the scheduler has not paused")
        self.scheduler.paused_pod, self.batches.is_busy = None, False
        self.batches.outcomes.bind(queued, self.node_names[row])
        self.run_batch()
        if not self.batches.is_busy:  # it has not paused again at once
            self.feed.kernel.stop_requested = False
            self.feed.kernel.dispatch(self.last_stop_ns, -1, True)
            self.feed.kernel.stop_requested = False
        queued = self.scheduler.paused_pod
        return None if queued is None else self.decision_for(queued.info)
