# Summarise the free amounts of many nodes by their Pareto front, so that the batch queue can rule out a Pod without testing each node.
#
# For nodes with (4, 8), (2, 16) and (2, 4) of free cpu and memory, the front is (4, 8) and (2, 16), since no other node equals or exceeds
# these in every resource. A Pod can fit only if some point of the front is at least its request in every resource (``is_within``). So this
# front rules out a request of (3, 12).
#
# The caller owns the memory of the points. Array suffixes: F points, R resources.
from libc.stdint cimport int64_t

cdef enum:
    # A further point is merged with the last, by their maxima. The front then rules out fewer Pods, but none wrongly.
    POINTS_MAX = 32  # shrinks to 1


cdef struct Front:
    int64_t *points_FR  # allocated for POINTS_MAX points
    Py_ssize_t point_count
    Py_ssize_t width    # the number of resources in a point


cdef inline bint is_within(const int64_t *values, const int64_t *bounds, Py_ssize_t width) noexcept:
    cdef Py_ssize_t column
    for column in range(width):
        if values[column] > bounds[column]:
            return False
    return True


cdef inline bint is_within_front(const Front *front, const int64_t *amounts_R) noexcept:
    cdef Py_ssize_t point
    for point in range(front.point_count):
        if is_within(amounts_R, front.points_FR + point * front.width, front.width):
            return True
    return False


cdef inline void add_point(Front *front, const int64_t *new) noexcept:
    """Add a point that is within no other point, and drop the points that are within the new one."""
    cdef Py_ssize_t position, column
    cdef Py_ssize_t kept_count = 0
    cdef Py_ssize_t width = front.width
    cdef int64_t *point
    for position in range(front.point_count):
        point = front.points_FR + position * width
        if not is_within(point, new, width):
            for column in range(width):
                front.points_FR[kept_count * width + column] = point[column]
            kept_count += 1
    cdef bint is_full = kept_count == POINTS_MAX
    front.point_count = kept_count if is_full else kept_count + 1
    point = front.points_FR + (front.point_count - 1) * width
    for column in range(width):
        point[column] = max(new[column], point[column]) if is_full else new[column]
