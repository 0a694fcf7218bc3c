# Place the Pods of a gang that may preempt. The reference is ``GangTrial`` in scheduler/loop/gang_cycle.py.
#
# Each Pod, a *member*, gets the cycle of a single Pod. If it needs victims, they leave their row (node) for the rest of the trial, so that
# the later members see the room. For example, three members need 4 cores each. The first fits on row 0. The second evicts a Pod of 8 cores
# from row 1, where the third then fits without a victim. The trial is undone, and the members are nominated to rows 0, 1 and 1.
#
# If a member finds no row even by preemption, no Pod is evicted.


cdef struct Cycle:  # the outcome of one Pod's scheduling cycle
    Py_ssize_t row            # where it fits now, or NO_ROW
    Py_ssize_t nominated_row  # otherwise where it fits without the victims that ``VictimSearch`` has listed, or NO_ROW


cdef inline int run_cycle(
    Chooser chooser, VictimSearch victim_search, const Unit *pod, bint may_fit, Cycle *cycle, RejectionCounts *counts
) except -1 nogil:
    """Find a Pod's row, and write ``counts`` if it fits on none. As upstream, the row that its status nominates is tried first."""
    cycle[0] = Cycle(pod.seen.nominated_row, NO_ROW)
    if not may_fit:  # a search has just found no row, but without the cache that ``diagnose`` reads
        chooser.find_cache(&pod.shape)
        cycle.row = NO_ROW
    elif cycle.row == NO_ROW or not chooser.nodes.fits(cycle.row, &pod.shape):
        cycle.row = chooser.choose(&pod.shape)
    if cycle.row == NO_ROW:
        diagnose(chooser, &pod.shape, counts)
        if counts.candidates:  # the rows on which preemption would succeed
            cycle.nominated_row = victim_search.choose_row(&pod.shape, counts)


cdef inline bint is_preempting_gang(const Unit *unit) noexcept nogil:
    """Return whether a unit is a gang that may evict Pods. Only the members of such a gang differ in their status."""
    return unit.size > 1 and is_after_preemption(table_after(unit.shape.info))


@cython.final
cdef class GangTrial:
    """After ``run``, the caller either binds the gang from ``placer``, which needs ``fits_now``, or calls ``undo``."""

    cdef Nodes nodes
    cdef Placer placer
    cdef VictimSearch victim_search
    cdef Fifo evictions            # of ``Eviction``, in the order of the members. If all have a row, they outlast ``undo``
    cdef bint is_complete          # whether each member has a row, which is its ``trial_row``
    # About the members that fit nowhere without victims:
    cdef int32_t refused_count
    cdef Unit *last_refused
    cdef RejectionCounts counts    # the message for that one, which all members get
    cdef int reasons               # a bit for each thing that a row has lacked for any of them

    def __cinit__(self, Placer placer, VictimSearch victim_search):
        self.nodes = placer.nodes
        self.placer = placer
        self.victim_search = victim_search

    def __dealloc__(self):
        PyMem_RawFree(self.evictions.buffer)

    cdef inline bint fits_now(self) noexcept nogil:
        return not self.refused_count

    cdef int run(self, Unit *gang) except -1 nogil:
        """Try the members until one finds no row."""
        cdef Unit *member = gang.next_member
        self.evictions.count = 0
        self.evictions.first = self.evictions.buffer
        self.refused_count = 0
        self.reasons = 0
        while member != NULL and self.place(member):
            member = member.next_member
        self.is_complete = member == NULL

    cdef bint place(self, Unit *member) except -1 nogil:
        """Put a member on a row, and return whether there is one. The room of its nomination stays free until the trial ends."""
        cdef Cycle cycle
        self.nodes.begin_trying(member)
        run_cycle(self.placer.chooser, self.victim_search, member, True, &cycle, &self.counts)
        member.trial_row = cycle.row
        if cycle.row == NO_ROW:
            self.refused_count += 1
            self.last_refused = member
            self.reasons |= reason_bits(&self.counts)
            if cycle.nominated_row == NO_ROW:
                return False
            keep_only_filter_counts(&self.counts)
            self.remove_victims(member)
            member.trial_row = cycle.nominated_row
        self.placer.add(member.trial_row, &member.shape)
        return True

    cdef int remove_victims(self, Unit *member) except -1 nogil:
        cdef Victim victim
        while self.victim_search.victims.count:
            take(&self.victim_search.victims, &victim)
            self.nodes.forget(victim.pod)
            append[Eviction](&self.evictions, Eviction(victim.pod, member))

    cdef int undo(self, Unit *gang) except -1 nogil:
        """Leave the nodes as they were before ``run``."""
        cdef Shape shape = gang.shape
        cdef Py_ssize_t index
        cdef Unit *member = gang.next_member
        self.placer.undo(&shape, gang.pod)
        for index in range(self.evictions.count - 1, -1, -1):
            self.nodes.put_back((<Eviction *> self.evictions.first)[index].victim)
        while member != NULL:
            self.nodes.end_trying(member)
            member = member.next_member

    cdef int list_victims(self, const Unit *member) except -1 nogil:
        """Hand the victims of the next member back to ``victim_search``, from which the scheduler takes them."""
        cdef Eviction eviction
        while self.evictions.count and (<Eviction *> self.evictions.first).preemptor == member:
            take(&self.evictions, &eviction)
            append[Victim](&self.victim_search.victims, Victim(eviction.victim))


cdef inline bint has_nominated_member(const Unit *gang) noexcept nogil:
    cdef const Unit *member = gang.next_member
    while member != NULL and member.nominated_row == NO_ROW:
        member = member.next_member
    return member != NULL
