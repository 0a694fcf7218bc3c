"""Let user code choose each Pod's node in the array loop, the compiled replay of a trace.

The replay pauses at a Pod, and offers a ``Decision``: the Pod's index, and which nodes are feasible. The user answers with a node's row, or
with None to leave the choice to the scheduler. If ``feasible`` is [False, True], ``step(1)`` binds the Pod to the second node and runs to
the next decision, whereas ``step(0)`` raises ValueError.

The reference implementation is ``studies/replay/decisions.py:DecisionLoop``, which has the same methods for all other replays.
"""

from cpython.number cimport PyNumber_AsSsize_t
from libc.stdint cimport uint8_t

from kubesim._core.replay.buffers cimport memory_of

from numpy import dtype, frombuffer

NO_DECISION = "the replay has ended, has not begun, or was interrupted; call reset()"

cdef object BOOL = dtype(bool)
cdef object new_object = object.__new__


cpdef Py_ssize_t feasible_index(choice, feasible) except -2:
    """Return a choice as an index if the bool array ``feasible`` is true there, and otherwise -1."""
    cdef Py_ssize_t index
    cdef Py_ssize_t count = len(feasible)
    try:
        index = PyNumber_AsSsize_t(choice, OverflowError)
    except (TypeError, OverflowError):
        return -1
    if not 0 <= index < count or type(choice) is bool:
        return -1
    cdef const uint8_t *is_feasible = <uint8_t *> memory_of(feasible, count)
    return index if is_feasible[index] else -1


cpdef object checked_row(choice, decision):
    """Return the answer to a ``Decision`` as a row or None. Raises ValueError if it is neither."""
    if choice is None:
        return None
    cdef Py_ssize_t row = feasible_index(choice, decision._feasible)
    if row < 0:
        raise ValueError(f"{choice!r} is not a feasible row for {decision}; expected an index at which feasible is true, or None")
    return row


cdef class NodeChoices(JobFeed):
    """The base of ``ArrayLoop``, which sets the fields. A Python subclass sets ``decision_type`` to the class ``Decision``.

    ``paused_pod`` is the index of the Pod that waits for a choice, or -1. ``feasible_N`` has a byte for each node, and ``used_NC`` a row
    of requested resources for each node. ``JobFeed`` is the base class of replays.
    """

    @property
    def is_paused(self):
        """Whether a decision is open. Unlike ``current``, this does not build it."""
        return self.paused_pod >= 0

    @property
    def current(self):
        """The open decision, or None."""
        if self.decision is None and self.paused_pod >= 0:
            # This does what the constructor would, without a call into Python.
            decision = new_object(self.decision_type)
            self.decision = decision
            decision._player = self  # the replay whose state the decision shows
            decision.index = self.paused_pod
            # The slice copies a byte for each node, so the array is read-only and outlasts this pause.
            feasible = frombuffer(self.feasible_N[: len(self.used_NC)], BOOL)
            decision.feasible = feasible
            decision._feasible = feasible  # answers are checked against this, in case the user replaces ``feasible``
        return self.decision

    def step(self, choice):
        """Make the open decision, and return the next, or None."""
        row = None if self.paused_pod < 0 else checked_row(choice, self.current)
        self.choose(-1 if row is None else row)
        return self.current

    cdef int choose(self, Py_ssize_t row) except -1:
        """Bind the paused Pod to a feasible row, or with -1 leave it to the scheduler. Then run to the next pause, or to the end."""
        if self.paused_pod < 0:
            raise RuntimeError(NO_DECISION)
        # Close the decision first, so that a replay that an exception interrupts cannot go on.
        self.paused_pod = -1
        self.decision = None
        self.choices.append(row)
        return self.resume(row)

    cdef int resume(self, Py_ssize_t row) except -1:
        """Carry out the choice of ``choose``, and run on. ``ArrayLoop`` implements this."""
        raise NotImplementedError
