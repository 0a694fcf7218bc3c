# Let the tree and the cache of scores alternate. Where the bounds rule out little, as when most nodes tie, the cache is faster.
#
# The tree has short turns. After one that has cost more than the cache possibly could, the cache gets a short turn. The cheaper of the
# two then gets a long one. Costs are estimated nanoseconds, from counts of the work, so that a run stays deterministic.
from libc.stdint cimport int64_t

cdef enum:
    SHORT_TURN = 128  # in Pods; shrinks to 2
    LONG_TURN = 8192  # shrinks to 8
    LEAST_POD_COST = 400  # what a Pod costs without the tree, on the smallest cluster

cdef enum Turn:
    TREE_ON_TRIAL, CACHE_ON_TRIAL, TREE_HAS_WON, CACHE_HAS_WON


cdef struct Turns:
    Turn turn
    Py_ssize_t pods_left     # in this turn
    double work_at_start     # the cost of all earlier turns
    double tree_cost         # for a Pod, in the tree's last trial


cdef inline bint is_turn_of_tree(const Turns *turns) noexcept nogil:
    return turns.turn == TREE_ON_TRIAL or turns.turn == TREE_HAS_WON


cdef inline void begin_turn(Turns *turns, double work, Py_ssize_t row_count) noexcept nogil:
    """Begin the next turn. ``work`` is the cost of all scores and searches so far."""
    cdef double cost = (work - turns.work_at_start) / <double> SHORT_TURN
    cdef double filter_cost = LEAST_POD_COST + 0.3 * row_count  # the cache needs the set of all feasible rows
    if turns.turn == TREE_ON_TRIAL:
        turns.tree_cost = cost
        turns.turn = CACHE_ON_TRIAL if cost > filter_cost else TREE_ON_TRIAL
    elif turns.turn == CACHE_ON_TRIAL:
        turns.turn = CACHE_HAS_WON if filter_cost + cost < turns.tree_cost else TREE_HAS_WON
    else:
        turns.turn = TREE_ON_TRIAL
    turns.pods_left = SHORT_TURN if turns.turn == TREE_ON_TRIAL or turns.turn == CACHE_ON_TRIAL else LONG_TURN
    turns.work_at_start = work
