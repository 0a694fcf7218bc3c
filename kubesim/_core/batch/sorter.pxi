# Sort the queue when a decision begins, and again after a start that may have changed the order. dispatcher.pyx includes this file.
#
# A user's rank function is called when a decision begins. If it has read *holdings* (values that a start changes, such as the free
# resources), it is called again after each start. If that changes the order, the decision goes back to the front of the queue. The built-in
# ranks by fair share act like such a function. A unit is a gang, or one Pod of any other job.

from kubesim._core.batch.orders.ranking cimport HoldingSet, Ranking


@cython.final
cdef class Sorter:
    """Tells the strategy to sort the queue, and records which holdings the rank function reads."""

    cdef Strategy strategy
    cdef Ranking ranking  # that of a ``LazyOrder``, or None
    cdef bint ranks_by_shares
    cdef bint rank_reads_holdings  # the last call of the rank function has read a holding
    cdef HoldingSet holdings_read, holdings_ranked_by  # see the attributes of ``Dispatcher``

    def __init__(self, Strategy strategy not None, bint ranks_by_shares):
        self.strategy = strategy
        self.ranking = getattr(strategy.order, "ranking", None)
        self.ranks_by_shares = ranks_by_shares
        self.rank_reads_holdings = ranks_by_shares
        self.holdings_ranked_by = HoldingSet()

    cdef inline int sort(self, int64_t now_ns, bint is_after_start) except -1:
        if self.holdings_read is not None:  # forget earlier reads, which may also be those of a user's policy
            self.holdings_read.bits = 0
        if is_after_start:
            (<InOrderStrategy> self.strategy).rank_again(now_ns)
        else:
            self.strategy.begin(now_ns)
        if self.holdings_read is None:
            return 0
        self.rank_reads_holdings = self.holdings_read.bits != 0
        self.holdings_ranked_by.bits |= self.holdings_read.bits
        return 0

    cdef bint order_still_matters(self, int64_t now_ns, bint has_autoscaler) except -1:
        """After a start, return whether the rest of the decision should follow a new order."""
        if self.strategy.suspends:  # the new order could suspend the unit that has just started, and so on for ever
            return False
        cdef InOrderStrategy strategy = <InOrderStrategy?> self.strategy
        if strategy.phase != SCANNING:  # the user has chosen the job, or the decision ends with a preemption
            return False
        # Sorting by fair shares is cheaper than ``can_start_any``, so skip that test if a needless sort is harmless.
        # So is a formula that runs on the owners, but there the user's plugins must see the trials of that test, as with plain calls.
        cdef bint may_be_cheap = self.ranks_by_shares or (self.ranking is not None and not strategy.has_trials)
        if may_be_cheap and is_needless_sort_harmless(strategy, has_autoscaler):
            if self.ranks_by_shares or self.ranking.is_cheap_to_repeat(now_ns):
                return True
        return strategy.can_start_any(counts_preemption=True)


cdef inline bint is_needless_sort_harmless(InOrderStrategy strategy, bint has_autoscaler) noexcept:
    """Return whether sorting again leaves all results unchanged if none of the ranked jobs can start."""
    if has_autoscaler:  # it sees the order
        return False
    if not strategy.jobs.ending_count:  # no running unit will end, so the queue may give up whichever job is first
        return False
    return not strategy.keeps_reservations  # those are booked in the queue's order
