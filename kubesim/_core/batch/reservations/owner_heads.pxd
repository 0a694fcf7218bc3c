# Declarations for owner_heads.pyx, which reserves the quota of the job at the head of each owner's queue.
# ENDLESS is the time "never". Array suffixes: J jobs, O owners, K limited resources.
cimport cython
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.heap cimport Item
from kubesim._core.batch.orders.job_filter cimport QuotaGuard
from kubesim._core.batch.orders.order cimport Order
from kubesim._core.batch.quota cimport Quota
from kubesim._core.batch.reservations.backfill cimport EasyReservation
from kubesim._core.batch.reservations.forecast cimport Forecast


cdef struct OwnerLine:  # the waiting jobs of one owner
    Item *heap          # (position, job); a job that has left stays until it comes to the top
    Py_ssize_t count, capacity
    Py_ssize_t head     # the top of the heap, or -1
    Item reserver       # the first job that can ever start, which mostly is the head; its value is -1 if there is none
    int64_t needed_ns   # when that job gets its quota; 0 if it has enough now, and ENDLESS if it reserves none
    int64_t version     # see ``version_of``; 0 if those two are out of date anyway


@cython.final
cdef class OwnerHeads(QuotaGuard):
    cdef Forecast forecast
    cdef EasyReservation easy
    cdef Quota quota
    cdef OwnerLine *lines           # by owner
    cdef Py_ssize_t owner_count
    cdef int64_t[:, ::1] spare_OK   # what the head leaves of the quota at ``needed_ns``
    cdef const int64_t[::1] position_J  # only if ``has_fixed_positions``
    cdef bint has_fixed_positions
    cdef uint8_t[::1] is_listed_J   # whether a heap has the job
    cdef int64_t trial_passes       # counts the passes over the queue if trials can refuse a head

    cdef int job_changed(self, Py_ssize_t job, Order order) except -1
    cdef int begin(self, Order order, bint has_trials) except -1
    cdef bint is_delayed_by(self, Py_ssize_t unit) except -1
