"""Enforce the quotas of job owners while a workload trace (a table of recorded jobs) is replayed without a batch queue.

A job is submitted to the scheduler as soon as its owner's quota admits it. Jobs are identified by their index in the trace.
"""

cimport cython

from kubesim._core.batch.orders.order cimport Order
from kubesim._core.batch.quota cimport Quota
from kubesim._core.kernel.event_queue cimport Wakeup
from kubesim._core.replay.steps cimport PRIORITY_GATE


@cython.final
cdef class QuotaGate:
    """Holds back arriving jobs until their quota admits them. It registers itself with ``feed``, which creates the trace's Pods.

    A job counts against its quota until it has ended. Jobs within their owner's quota are submitted before jobs that borrow from others.
    """

    cdef object submit  # creates a job's Pods
    cdef Order order    # the waiting jobs, sorted; its ``job_filter`` makes ``peek`` skip those that the quota does not admit
    cdef Quota quota
    cdef Wakeup wakeup  # ``set()`` schedules one call of ``_submit_admitted``, after the arrivals and ends of the current time

    def __init__(self, feed, Order order not None):
        self.submit = feed.submit
        self.order = order
        self.quota = order.job_filter.quota
        self.wakeup = Wakeup(feed.kernel, self._submit_admitted, priority=PRIORITY_GATE)
        feed.gate = self._on_job_arrival
        feed.on_job_end.append(self._on_job_end)

    def _on_job_arrival(self, Py_ssize_t job):
        if self.quota.is_possible(job):  # a job that exceeds even an unused quota is never submitted
            self.order.update(job, is_member=True)
            self.wakeup.set()

    def _on_job_end(self, Py_ssize_t job):
        if self.order.is_member_J[job]:  # it was cancelled
            self.order.update(job, is_member=False)
        self.quota.set_charged(job, is_charged=False)
        self.wakeup.set()

    def _submit_admitted(self):
        cdef Py_ssize_t job
        cdef int may_borrow
        for may_borrow in range(1 + self.quota.borrowing):  # first without borrowing, then with it if it is enabled
            self.order.job_filter.reset(checks_quota=True, may_borrow=may_borrow)
            while (job := self.order.peek()) >= 0:  # the first waiting job that the quota admits, or -1
                self.order.update(job, is_member=False)
                self.quota.set_charged(job, is_charged=True)
                self.submit(job)
