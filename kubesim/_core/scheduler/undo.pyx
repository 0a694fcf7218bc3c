"""The undo log of the node table. It supports *trials*: changes that are made to see their effect, and are then reverted.

The node table is the scheduler's cache of nodes, with one row per node. Preemption, gang scheduling and the autoscalers all run trials.

A change is either recorded with the function that reverts it, or *deferred*. A deferred change updates only the used resources of a row,
which is all that most filters read. ``complete`` makes the full change when a filter needs it. This saves time, because an autoscaler
tries and reverts millions of moves that are never completed.

tests/scheduler/test_trial.py and tests/autoscaler/test_search.py compare the result with a scheduler that never made the changes.
"""

cimport cython

from kubesim._core.scheduler.placement cimport Demand, Rows

from functools import partial


@cython.final
@cython.freelist(64)
cdef class Change:
    """One entry of the log. ``undo`` is the function that reverts it, or None while it is deferred.

    A deferred change also keeps the arguments of its ``UndoLog.defer`` call, in attributes of the same names.
    """


@cython.final
cdef class UndoLog:
    """The changes made to one node table since the outermost trial began.

    ``rows`` holds the table's resource amounts. The first ``complete_count`` changes are known to have been made in full.
    ``added_pods_by_row`` maps a row to the Pods that ``defer`` has added to it.
    """

    def __init__(self, Rows rows not None):
        self.rows = rows
        self.changes = []
        self.added_pods_by_row = {}

    def mark(self):
        """Return the current position, for ``undo``."""
        return len(self.changes)

    def record(self, function, *arguments):
        """Have ``undo`` call ``function(*arguments)``."""
        cdef Change change = Change.__new__(Change)
        change.undo = partial(function, *arguments)
        self.changes.append(change)

    cpdef int defer(self, apply, subject, Py_ssize_t row, Demand demand, int sign) except -1:
        """Add the Pod ``subject`` to a row (``sign`` 1) or remove it (-1), but for now update only the row's used resources.

        ``demand`` holds the Pod's requests. If ``complete`` is called, ``apply(subject, row)`` makes the full change, and returns the
        function that reverts it.
        """
        cdef Change change = Change.__new__(Change)
        if demand is not None:
            self.rows.add_usage(row, demand, sign)
        change.apply = apply
        change.subject = subject
        change.demand = demand
        change.row = row
        change.sign = sign
        self.changes.append(change)
        if sign > 0:
            self.added_pods_by_row.setdefault(row, []).append(subject)
        return 0

    cpdef int complete(self) except -1:
        """Make all deferred changes in full."""
        cdef Change change
        while self.complete_count < len(self.changes):
            change = <Change> self.changes[self.complete_count]
            if change.undo is None:
                restore_amounts(self.rows, change)  # ``apply`` updates the used resources again
                change.demand = None
                change.undo = change.apply(change.subject, change.row)
            self.complete_count += 1
        return 0

    cpdef int undo(self, Py_ssize_t mark) except -1:
        """Revert the changes made since ``mark``, newest first."""
        cdef Change change
        while len(self.changes) > mark:
            change = <Change> self.changes.pop()
            self.complete_count = min(self.complete_count, len(self.changes))
            if change.sign > 0:
                (<list> self.added_pods_by_row[change.row]).pop()
            if change.undo is None:
                restore_amounts(self.rows, change)
            else:
                change.undo()
        return 0

    def keep_all(self):
        """Make all changes permanent, and empty the log."""
        self.complete()
        self.changes.clear()
        self.added_pods_by_row.clear()
        self.complete_count = 0

    def arrived(self, Py_ssize_t row):
        """Return the Pods that have arrived on a row during the open trials: its entry in ``added_pods_by_row``."""
        return self.added_pods_by_row.get(row, ())


cdef inline int restore_amounts(Rows rows, Change change) except -1:
    """Revert the update that ``defer`` made to the used resources of the change's row."""
    return 0 if change.demand is None else rows.add_usage(change.row, change.demand, -change.sign)
