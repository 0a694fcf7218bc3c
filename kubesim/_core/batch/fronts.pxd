# A *Pareto front* of the free amounts of some nodes, for the batch queue. The caller owns its memory.
#
# For nodes with (4, 8), (2, 16) and (2, 4) of free cpu and memory, the front has the *points* (4, 8) and (2, 16): those that no other node
# equals or exceeds in every resource. A Pod can fit on a node only if it fits within a point. Array suffixes: F points, R resources.
from libc.stdint cimport int64_t

cdef enum:
    POINTS_MAX = 32  # further points are merged into the last, which only makes the bound looser


cdef struct Front:
    int64_t *points_FR  # has room for POINTS_MAX
    Py_ssize_t point_count
    Py_ssize_t width    # the length of a point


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
    """Add a point that lies outside the front, and drop the points that lie within it."""
    cdef Py_ssize_t position, column, kept_count = 0, width = front.width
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
