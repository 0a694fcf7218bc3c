"""``PolledQueue``: the interface through which the array loop, the compiled fast path of replays, runs a batch queue.

Each call of ``step`` carries out one action of the queue, such as starting a job. Other replays notify the queue through Python callbacks,
and run its steps as events of the simulation, which takes about seven Python calls per job. The array loop calls the queue in C instead,
and polls ``is_step_due`` to learn when to run a step.
"""


cdef class PolledQueue:
    """The base of ``Dispatcher``, which documents the methods."""

    cpdef int step(self) except -1:
        raise NotImplementedError

    cpdef int on_job_arrival(self, Py_ssize_t job) except -1:
        raise NotImplementedError

    cdef int on_pod_bound(self, Py_ssize_t pod, Py_ssize_t row) except -1:
        raise NotImplementedError

    cpdef int on_pod_end(self, Py_ssize_t pod, int state) except -1:
        raise NotImplementedError

    cpdef int on_job_end(self, Py_ssize_t job) except -1:
        raise NotImplementedError
