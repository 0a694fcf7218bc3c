"""Enforce per-owner quotas while a workload trace is replayed without a batch queue.

A job is submitted to the scheduler as soon as its owner's quota admits it. Jobs are identified by their index in the trace.
"""

cimport cython

from kubesim._core.batch.order cimport Order
from kubesim._core.batch.quota cimport Quota
from kubesim._core.kernel.event_queue cimport Wakeup

from kubesim._core.batch.dispatcher import PRIORITY_LAST


@cython.final
cdef class QuotaGate:
    """Holds back arriving jobs until their quota admits them. The constructor registers the callbacks on the replay's ``player``.

    A job counts against its quota until it has ended. Jobs within their owner's quota are submitted before jobs that borrow from others.
    """

    cdef object submit  # creates a job's Pods
    cdef Order order    # the waiting jobs, sorted; ``update(job, True)`` adds a job, and ``update(job, False)`` removes it
    cdef Quota quota
    cdef Wakeup wakeup  # ``set()`` schedules one call of ``_submit_admitted``, after the other events of the current time

    def __init__(self, player, Order order not None):
        self.submit = player.submit
        self.order = order
        self.quota = order.job_filter.quota
        self.wakeup = Wakeup(player.kernel, self._submit_admitted, priority=PRIORITY_LAST)
        player.gate = self._on_job_arrival
        player.on_job_end.append(self._on_job_end)

    def _on_job_arrival(self, Py_ssize_t job):
        if self.quota.is_possible(job):  # a job that exceeds even an unused quota is never submitted
            self.order.update(job, True)
            self.wakeup.set()

    def _on_job_end(self, Py_ssize_t job):
        self.quota.set_charged(job, False)
        self.wakeup.set()

    def _submit_admitted(self):
        cdef Py_ssize_t job
        cdef int may_borrow
        for may_borrow in range(1 + self.quota.borrowing):  # first without borrowing, then with it if it is enabled
            self.order.job_filter.reset(True, may_borrow)  # True: check the quota
            while (job := self.order.peek()) >= 0:  # the first waiting job that the quota admits, or -1
                self.order.update(job, False)
                self.quota.set_charged(job, True)
                self.submit(job)
