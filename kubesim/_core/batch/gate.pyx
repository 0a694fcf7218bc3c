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
    cdef list newcomers  # the jobs that have come since the last ``_submit_admitted``, in that order
    cdef Wakeup wakeup  # ``set()`` schedules one call of ``_submit_admitted``, after the arrivals and ends of the current time

    def __init__(self, feed, Order order not None):
        self.submit = feed.submit
        self.order = order
        self.quota = order.job_filter.quota
        self.newcomers = []
        self.wakeup = Wakeup(feed.kernel, self._submit_admitted, priority=PRIORITY_GATE)
        feed.gate = self._on_job_arrival
        feed.on_job_end.append(self._on_job_end)

    def _on_job_arrival(self, Py_ssize_t job):
        if self.quota.is_possible(job):  # a job that exceeds even an unused quota is never submitted
            self.order.update(job, is_member=True)
            self.newcomers.append(job)
            self.wakeup.set()

    def _on_job_end(self, Py_ssize_t job):
        if self.order.is_member_J[job]:  # it was cancelled
            self.order.update(job, is_member=False)
        self.quota.set_charged(job, is_charged=False)
        self.wakeup.set()

    def _submit_admitted(self):
        cdef int may_borrow
        for may_borrow in range(1 + self.quota.borrowing):  # first without borrowing, then with it if it is enabled
            for job in self.in_order_of_creation(self.admit(may_borrow)):
                self.submit(job)
        self.newcomers.clear()

    cdef list admit(self, bint may_borrow):
        """Charge the waiting jobs that the quotas admit, and return them."""
        cdef Py_ssize_t job
        cdef list admitted = []
        self.order.job_filter.reset(checks_quota=True, may_borrow=may_borrow)
        while (job := self.order.peek()) >= 0:
            self.order.update(job, is_member=False)
            self.quota.set_charged(job, is_charged=True)
            admitted.append(job)
        return admitted

    cdef list in_order_of_creation(self, list admitted):
        """If none of these jobs has had to wait, order them as without quotas. With ``after``, that need not be the order of arrival."""
        if not 1 < len(admitted) <= len(self.newcomers):
            return admitted
        cdef set admitted_set = set(admitted)
        cdef list newcomers = [job for job in self.newcomers if job in admitted_set]
        return newcomers if len(newcomers) == len(admitted) else admitted
