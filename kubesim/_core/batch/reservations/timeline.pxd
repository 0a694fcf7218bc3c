# Declarations for timeline.pyx, which predicts the free resources of each node over time, for backfilling.
# A reservation sets resources aside for a blocked job from a future start time. A ``UnitRequest`` describes identical Pods that must start
# together, and ``earliest`` searches for their first possible start. ENDLESS is the time "never".
# The suffix of an array's name gives its dimensions: N nodes (rows), C columns (resources, then individual GPUs), P Pods.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.batch.heap cimport Item
from kubesim._core.batch.nodes.final_room cimport FinalRoom
from kubesim._core.batch.nodes.node_resources cimport NodeResources, UnitRequest, emptiness
from kubesim._core.batch.reservations.track cimport Track


cdef struct Booking:  # the part of a reservation on one node; in ``Timeline.booked``, the reserved amounts follow it
    int64_t row, start_ns, end_ns


cdef inline int64_t *booked_amounts(Booking *booking) noexcept:
    return <int64_t *> (booking + 1)


cdef list booked_rows(Timeline timeline, int64_t *bookings, Py_ssize_t booking_count)


@cython.final
cdef class Timeline:
    cdef NodeResources resources
    cdef Track *tracks                        # one per node
    cdef Item *heap                           # scratch space for a heap of nodes
    cdef Py_ssize_t row_count, width          # N and C
    cdef Py_ssize_t changed_row               # see ``take_changed_row``
    cdef int64_t now_ns
    cdef int64_t first_ns                     # the start of the earliest reservation, or ENDLESS
    cdef int64_t[::1] end_ns_P                # the expected end of each Pod with a node
    cdef FinalRoom final                      # has the Pods without an expected end
    cdef int64_t[:, ::1] search_free_NC       # the sum of each node's changes before its ``cursor``
    cdef int64_t[::1] running_free_C          # scratch space while a node's changes are scanned: what is free at the current change
    cdef int64_t[::1] min_free_C              # the minimum of ``running_free_C`` during the last scan
    cdef int64_t[::1] free_now_C              # scratch space for a copy of what is free on a node now
    cdef int64_t[:, ::1] booked               # one row per reservation and node: a ``Booking``, followed by the reserved amounts
    cdef Py_ssize_t booked_count
    cdef const int64_t[::1] least_R           # see ``skip_full_nodes``; None without that
    cdef Py_ssize_t kept_count                # the bookings that were taken out of ``booked``, and so outlast ``clear``

    cpdef int resize(self) except -1
    cdef int add_pod(self, Py_ssize_t pod, int64_t end_ns) except -1
    cdef int remove_pod(self, Py_ssize_t pod) except -1
    cdef int move_end(self, Py_ssize_t pod, int64_t end_ns) except -1
    cdef int clear(self, int64_t now_ns) except -1
    cdef Py_ssize_t take_changed_row(self) noexcept
    cdef const int64_t *min_free_until(self, Py_ssize_t row, int64_t until_ns) noexcept
    cdef int fits_around(self, const UnitRequest *lower, const UnitRequest *upper, int64_t length_ns, int64_t *limit_N) noexcept
    cdef int64_t count_around(self, Py_ssize_t row, const UnitRequest *lower, const UnitRequest *upper, int64_t until_ns) noexcept
    cdef const int64_t *room_during(self, const UnitRequest *request, int64_t start_ns, int64_t length_ns) noexcept
    cdef int64_t next_change(self, const UnitRequest *request, int64_t after_ns) noexcept
    cdef int64_t earliest(self, const UnitRequest *request, int64_t from_ns, int64_t length_ns, int64_t before_ns) noexcept
    cdef int64_t count_from(self, Py_ssize_t row, const UnitRequest *request, int64_t start_ns, int64_t length_ns) noexcept
    cdef int64_t earliest_on(
        self, Py_ssize_t row, const UnitRequest *request, int64_t from_ns, int64_t length_ns, int64_t latest_ns
    ) noexcept
    cdef int reserve(self, const UnitRequest *request, int64_t start_ns, int64_t length_ns) except -1
    cdef int reserve_in(self, Py_ssize_t domain, const UnitRequest *request, int64_t start_ns, int64_t length_ns) except -1
    cdef int book(self, Py_ssize_t row, const UnitRequest *request, int64_t pod_count, int64_t start_ns, int64_t length_ns) except -1
    cdef void keep_booked(self) noexcept
    cdef int hold(self, Booking *booking, int64_t sign) except -1


cdef inline int64_t emptiness_of(Timeline timeline, Py_ssize_t row) noexcept:
    if timeline.tracks[row].emptiness > 0:
        timeline.tracks[row].emptiness = emptiness(timeline.resources, row)
    return timeline.tracks[row].emptiness
