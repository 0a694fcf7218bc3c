# Declarations for gains.pyx, which tells which kept reservations may be able to move. A node's *row* is its index.
# Jobs that fit in the same places have the same shape.
cimport cython
from libc.stdint cimport int32_t, int64_t, uint64_t

from kubesim._core.batch.nodes.node_resources cimport UnitRequest
from kubesim._core.batch.nodes.partitions cimport Partition
from kubesim._core.batch.reservations.timeline_search cimport TimelineSearch


cdef struct Gain:  # a node has more room during [start_ns, end_ns) than was planned
    int64_t row, start_ns, end_ns


cdef struct Refusal:  # no Pod of a shape, that runs for at least ``length_ns``, can use a gain from a start before ``before_ns``
    int64_t gain_count  # the gain's number plus 1
    int64_t shape, length_ns, before_ns


cdef struct Mover:  # a reservation that would like to start earlier
    const UnitRequest *pod  # one of its Pods, or all of them if there is a single node
    int64_t shape           # equal for reservations whose ``pod`` has equal amounts
    int64_t length_ns
    int64_t from_ns         # the first start that its quota allows
    int64_t start_ns        # its present start
    uint64_t own_rows       # ``row_bit`` of each node that it has


@cython.final
cdef class GainLog:
    cdef TimelineSearch search
    cdef Gain *gains         # a ring with the latest ones
    cdef int64_t count       # of all gains so far
    cdef int64_t read_count  # ``count`` when a reservation last saw the log
    cdef Refusal *refusals   # a cache, by shape and gain; NULL until it is first needed

    # After ``offers_start``:
    cdef int64_t from_ns, before_ns  # the new start would be in this range
    cdef Partition nodes             # and use one of these nodes; a row may repeat
    cdef int32_t *rows               # the memory of ``nodes``

    cdef void add(self, Gain gain) noexcept
    cdef bint has_all_since(self, int64_t seen_count) noexcept
    cdef int64_t first_start_since(self, int64_t seen_count) noexcept
    cdef bint offers_start(self, const Mover *mover, int64_t seen_count) except -1


cdef inline uint64_t row_bit(int64_t row) noexcept:
    return <uint64_t> 1 << (row & 63)
