"""Enforce quotas in a replay that has no batch queue: a job is submitted to the scheduler as soon as its owner's quota admits it."""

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

    cdef object submit
    cdef Order order
    cdef Quota quota
    cdef Wakeup wakeup

    def __init__(self, player, Order order not None):
        self.submit = player.submit
        self.order = order
        self.quota = order.job_filter.quota
        self.wakeup = Wakeup(player.kernel, self._decide, priority=PRIORITY_LAST)
        player.gate = self._arrived
        player.on_job_end.append(self._ended)

    def _arrived(self, Py_ssize_t job):
        if self.quota.is_possible(job):
            self.order.update(job, True)
            self.wakeup.set()

    def _ended(self, Py_ssize_t job):
        self.quota.set_charged(job, False)
        self.wakeup.set()

    def _decide(self):
        cdef Py_ssize_t job
        cdef int may_borrow
        for may_borrow in range(1 + self.quota.borrowing):  # first without borrowing, then with it if it is enabled
            self.order.job_filter.reset(True, may_borrow)
            while (job := self.order.peek()) >= 0:
                self.order.update(job, False)
                self.quota.set_charged(job, True)
                self.submit(job)
