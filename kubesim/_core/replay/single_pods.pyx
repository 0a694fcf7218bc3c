"""The way from one choice of a node to the next, in a direct replay where a choice only binds one Pod at once.

That rules out gangs, batch queues, custom plugins, and scheduling cycles that take time. ``studies/replay/decisions.py:DecisionLoop`` is
the general way. It has the same methods, and serves as the reference.
"""

cimport cython
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from cpython.number cimport PyNumber_AsSsize_t
from libc.stdint cimport uint8_t
from libc.string cimport memchr, memcpy

from kubesim._core.replay.buffers cimport memory_of

from numpy import dtype, frombuffer

NO_DECISION = "the replay has ended, has not begun, or was interrupted; call reset()"

cdef object BOOL = dtype(bool)
cdef object new_object = object.__new__


cpdef Py_ssize_t feasible_index(choice, feasible) except -2:
    """Return a choice as an index if the bool array ``feasible`` is true there, and otherwise -1."""
    cdef Py_ssize_t index, count = len(feasible)
    try:
        index = PyNumber_AsSsize_t(choice, OverflowError)
    except (TypeError, OverflowError):
        return -1
    return index if 0 <= index < count and (<uint8_t *> memory_of(feasible, count))[index] and type(choice) is not bool else -1


cpdef object checked_row(choice, decision):
    """Return the answer to a ``Decision`` as a row or None. Raises ValueError if it is neither."""
    if choice is None:
        return None
    cdef Py_ssize_t row = feasible_index(choice, decision._feasible)
    if row < 0:
        raise ValueError(f"{choice!r} is no feasible row for {decision}; expected an index at which feasible is true, or None")
    return row


@cython.final
cdef class SinglePods:
    """Makes the decisions, of the class ``kind``, for a ``DirectPlayer`` on which ``prepare_stops`` was called.

    Either ``advance`` and ``step`` pause the scheduler at each Pod that fits somewhere, or the scheduler calls ``chosen_node``.
    """

    def __init__(self, player not None, kind):
        self.feed, self.kind, self.last_stop_ns = player, kind, player.last_stop_ns
        self.batches = player.scheduler.batches
        self.run_batch, self.python_cycle = self.batches.run, self.batches.python_cycle
        self.node_names = player.engine.node_table().names
        self.batches.lift_batch_limit()

    def __dealloc__(self):
        PyMem_Free(self.feasible_N)

    cdef bint filter_nodes(self, PodInfo info) except -1:
        """Fill ``feasible_N`` for a Pod, and return whether it fits on some node.

        Keeping the scheduler's array instead would cost a vector environment several cache misses in each step.
        """
        cdef void *resized
        if self.feasible_N == NULL or self.node_count != len(self.node_names):
            resized = PyMem_Realloc(self.feasible_N, len(self.node_names))
            if resized == NULL:
                raise MemoryError
            self.feasible_N, self.node_count = <uint8_t *> resized, len(self.node_names)
        cycle = self.batches.cycles.get(info.facts.scheduler_name)
        feasible = None if cycle is None else cycle.feasible(info)
        if feasible is None:
            feasible = self.feed.engine.filters.feasible_N(info)
        memcpy(self.feasible_N, memory_of(feasible, self.node_count), self.node_count)
        return memchr(self.feasible_N, True, self.node_count) != NULL

    cdef object decision_for(self, PodInfo info):
        decision = new_object(self.kind)  # as its constructor would, without a call into Python
        decision._player, decision.index = self.feed, info.index
        decision.feasible = decision._feasible = frombuffer(self.feasible_N[: self.node_count], BOOL)  # a read-only copy
        return decision

    def chosen_node(self, choose, PodInfo info not None):
        """Return the name of the node whose row ``choose`` returns for a Pod's decision, or None."""
        row = choose(self.decision_for(info)) if self.filter_nodes(info) else None
        return None if row is None else self.node_names[row]

    # ---- pausing -------------------------------------------------------------------------------------------------------------

    @property
    def current(self):
        """The open decision, or None."""
        if self.decision is None and self.paused is not None:
            self.decision = self.decision_for(self.paused.info)
        return self.decision

    def advance(self):
        """Run to the first decision, and return it, or None."""
        self.batches.python_cycle, self.batches.may_pause = self._offer, True
        self.run_to_pause()
        return self.current

    def step(self, choice):
        """Make the open decision, and return the next, or None."""
        row = None if self.paused is None else checked_row(choice, self.current)
        self.choose(-1 if row is None else row)
        return self.current

    def close(self):
        """Let the scheduler run on without pausing."""
        self.batches.python_cycle, self.batches.may_pause = self.python_cycle, False

    def _offer(self, QueuedPod queued not None, count_max):
        """Pause at a popped Pod, or leave it to the scheduler if it fits nowhere. Return the number of Pods handled."""
        if self.filter_nodes(queued.info):
            self.paused, self.batches.is_busy, self.feed.kernel.stop_requested = queued, True, True
        else:
            self.delegate(queued)
        return 1

    cdef int delegate(self, QueuedPod queued) except -1:
        if not self.batches.attempt_compiled(queued):
            self.batches.may_pause = False
            self.python_cycle(queued, 1)
            self.batches.may_pause = True
        return 0

    cdef int choose(self, Py_ssize_t row) except -1:
        """Bind the paused Pod to a feasible row, or with -1 leave it to the scheduler. Then run to the next pause, or to the end."""
        cdef QueuedPod queued = self.paused
        if queued is None:
            raise RuntimeError(NO_DECISION)
        self.paused, self.decision, self.batches.is_busy = None, None, False
        if row < 0:
            self.delegate(queued)
        else:
            self.batches.outcomes.bind(queued, self.node_names[row])
        self.run_batch()
        return self.run_to_pause()

    cdef int run_to_pause(self) except -1:
        try:
            if self.paused is None and self.feed.ended_count < self.feed.size_J.shape[0]:  # the first ``run_to_stop``, without Python
                self.feed.kernel.stop_requested = False
                self.feed.kernel.dispatch(self.last_stop_ns, -1, True)
            self.feed.kernel.stop_requested = False
            while self.paused is None and self.feed.run_to_stop():
                pass
        except BaseException:
            self.paused = None  # an interrupted replay does not go on
            raise
        return 0
