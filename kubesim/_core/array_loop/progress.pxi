# Keep ``Progress``, the record of how much work each Pod has done (_core/replay/progress.pyx), up to date. Take from it when and how each
# unit exits.
#
# Most runs need no such record: a unit then runs for its job's duration, and loses all its work if it is preempted. The record is needed
# for checkpoints and restart costs, and by a batch queue that suspends jobs or ranks them by how long they have run.
#
# Such a run holds the GIL throughout.
#
# A unit has the ``size`` Pods of the trace from index ``pod`` on, and an *attempt* is one life of it. An array in ``_P`` has an entry per
# Pod. A unit is a gang, or one Pod of any other job.


@cython.final
cdef class ProgressTracker:
    """Tells ``progress`` when a unit starts, when its containers exit, and when its attempt ends, which may be by an interruption."""

    cdef Progress progress
    cdef Unit **started_P  # at a unit's first Pod, the attempt that has reached its kubelets and not ended; otherwise NULL

    def __cinit__(self, Progress progress not None, Memory memory):
        self.progress = progress
        self.started_P = <Unit **> memory.zeroed(progress.pod_count * sizeof(Unit *))

    cdef int64_t record_start(self, Unit *unit) except -2 with gil:
        """Return how long a unit will run unless it is interrupted, or NEVER if it has no end."""
        cdef Py_ssize_t pod
        self.started_P[unit.pod] = unit
        for pod in range(unit.pod, unit.pod + unit.size):
            # ``is_scripted`` keeps the record from setting a timer for the exit. The array loop has its own timers.
            self.progress.start(pod, node_name=None, is_scripted=True)
        cdef int64_t left_ns = self.progress.time_left_ns(unit.pod)
        return NEVER if left_ns == ENDLESS else left_ns

    cdef int record_exit(self, const Unit *unit) except -1 with gil:
        """Return the state in which a unit exits now."""
        cdef Py_ssize_t pod
        for pod in range(unit.pod, unit.pod + unit.size):
            self.progress.stop(pod)
        return TIMED_OUT if has_timed_out(&self.progress.unit_P[unit.pod]) else COMPLETED

    cdef int record_end(self, const Unit *unit) except -1 with gil:
        """Close a unit's attempt. If it was interrupted, it loses the work since it was last saved. A queue saves before it suspends."""
        cdef Py_ssize_t pod
        self.started_P[unit.pod] = NULL
        if is_interrupted(unit):
            for pod in range(unit.pod, unit.pod + unit.size):
                self.progress.crash(pod)  # stops the Pod, and takes its unit back to the saved work
        else:
            self.progress.end(unit.pod)
