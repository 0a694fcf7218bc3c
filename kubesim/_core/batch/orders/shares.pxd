# Declarations for shares.pyx, which keeps the fair share of each owner of jobs. Array suffixes: P Pods, O owners, R resources.
cimport cython
from libc.stdint cimport int32_t, int64_t, uint8_t

from kubesim._core.batch.orders.holdings cimport Holdings
from kubesim._core.replay.steps cimport Fifo

cdef enum:
    EXPONENT_MAX = 50  # the inflation begins again at 1 once it exceeds e to this power; shrinks to 1


cdef struct Account:
    double weight
    float held_share                 # as of the last ``update_held_share``
    bint has_changed                 # whether it is listed in ``changed``
    int64_t settled_ns               # the time up to which ``used_OR`` counts
    int64_t evaluated_ns             # the time of ``used_share``, or -1
    double used_share
    double lower_bound, upper_bound  # bounds of its inflated share of usage, from ``evaluated_ns`` on


@cython.final
cdef class FairShares:
    cdef Holdings holdings          # of the Pods whose resources the queue has not freed
    cdef Account *accounts          # by owner
    cdef Py_ssize_t owner_count
    cdef int32_t *changed           # the owners whose ``held_share`` is out of date
    cdef Py_ssize_t changed_count
    cdef int64_t now_ns             # the time of the last ``advance``

    cdef const double[::1] total_R  # what all nodes have; infinite in place of 0
    cdef object read_totals
    cdef bint have_nodes_changed    # since ``total_R`` was read

    # Only if ``counts_usage``:
    cdef bint counts_usage
    cdef double decay_rate          # per second
    cdef Fifo charges               # what ``advance`` has yet to apply: each entry is a time, a Pod and its sign
    cdef uint8_t[::1] is_charged_P  # whether the Pod has got a node, and has not ended
    cdef Holdings charged           # those Pods, as of ``now_ns``
    cdef double[:, ::1] used_OR
    cdef int64_t epoch_ns           # when ``inflation`` was 1
    cdef double inflation           # at ``now_ns``

    cdef int on_pod_bound(self, Py_ssize_t pod, int64_t now_ns) except -1
    cdef int on_pod_end(self, Py_ssize_t pod, int64_t now_ns) except -1
    cdef void on_pod_freed(self, Py_ssize_t pod) noexcept
    cdef bint advance(self, int64_t now_ns) except -1
    cdef Py_ssize_t update_held_share(self, float *old_share) noexcept
    cdef float used_share(self, Py_ssize_t owner) noexcept
