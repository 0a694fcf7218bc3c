"""``Pacing`` decides when a function is worth recording. It counts the function's uses: choices of a node, or rankings of a queue."""

cimport cython

cdef enum:
    EARNING_COUNT = 256  # a formula has paid for its recording after so many uses; shrinks to 4
    SHORTEST_PAUSE = 32  # shrinks to 1
    DOUBTS_MAX = 16      # shrinks to 2
    DOUBTS_MAX_SHARE = 8


@cython.final
cdef class Pacing:
    """The uses of one function. The first ``pause`` of them are plain calls."""

    def __init__(self, int64_t pause):
        self.paused_until = pause
        self.pause = SHORTEST_PAUSE

    cdef void note_change(self) noexcept:
        """Pause after a guard has failed. If that has come early, the pause is four times as long as the last."""
        self.pause = SHORTEST_PAUSE if self.use_count - self.paused_until >= EARNING_COUNT else 4 * self.pause
        self.paused_until = self.use_count + self.pause
        self.doubt_count = 0

    cdef bint note_doubt(self) noexcept:
        """Count a use that a formula has left to the function. Return whether there are too many, and if so, count anew."""
        self.doubt_count += 1
        if self.doubt_count <= max(<int64_t> DOUBTS_MAX, (self.use_count - self.paused_until) // DOUBTS_MAX_SHARE):
            return False
        self.paused_until = self.use_count
        self.doubt_count = 0
        return True
