# The keys by which the queues "drf" and "fairshare" order their jobs, and the bounds by which a search skips many owners at once.
#
# Each subtree has a lower bound: a key that none of its visible members precedes. When a key grows, because a job has started or time has
# passed, nothing is done until a search visits it and tightens the bound. Only a key that falls is carried up to the root at once.
from libc.float cimport FLT_EPSILON, FLT_MAX, FLT_MIN
from libc.math cimport exp
from libc.stdint cimport int32_t, int64_t

from kubesim._core.batch.orders.shares cimport EXPONENT_MAX


cdef struct Key:  # the higher priority goes first, and then the lower value of each other field in turn
    int64_t priority
    double used_share  # in a bound, it is inflated (see shares.pyx)
    float held_share
    int32_t job        # the index; jobs are numbered by arrival


cdef inline bint key_precedes(const Key *first, const Key *second) noexcept nogil:
    if first.priority != second.priority:
        return first.priority > second.priority
    if first.used_share != second.used_share:
        return first.used_share < second.used_share
    return first.held_share < second.held_share or (first.held_share == second.held_share and first.job < second.job)


cdef inline int compare_keys(const void *first, const void *second) noexcept nogil:
    return -1 if key_precedes(<const Key *> first, <const Key *> second) else 1


cdef inline double deflation_of(double inflation) noexcept:
    """Return the factor that turns an inflated share into a little less than the present one."""
    cdef double rounding_margin = 1e-9  # far more than the relative error of an inflated share
    return (1 - rounding_margin) / inflation


cdef inline void merge_bounds(Key *bound, const Key *other) noexcept:
    """Lower ``bound`` so that it holds for the jobs of ``other`` too.

    Two shares of usage may round to a tie, now or later. Unless that is ruled out, the last two fields are the lower of both bounds.
    """
    if other.priority != bound.priority:
        if other.priority > bound.priority:
            bound[0] = other[0]
    elif can_never_tie(other.used_share, bound.used_share):
        bound[0] = other[0]
    elif not can_never_tie(bound.used_share, other.used_share):
        bound.used_share = min(bound.used_share, other.used_share)
        if other.held_share < bound.held_share or (other.held_share == bound.held_share and other.job < bound.job):
            bound.held_share = other.held_share
            bound.job = other.job


cdef inline bint can_never_tie(double low, double high) noexcept:
    """Return whether the first of two inflated shares rounds to less than the second, until the inflation begins again."""
    cdef double lasting_share_min = FLT_MIN * exp(<double> <int> EXPONENT_MAX)  # one above this keeps all its digits in a float32
    return high > low * (1.0 + 4 * FLT_EPSILON) and high > lasting_share_min and low < FLT_MAX / 2
