# The part of a ``LaneOrder`` that follows the fair shares. lane_order.pyx includes this file, and share_keys.pxd explains the bounds.
#
# A search skips the subtrees whose bound is behind the best job so far, or that the filter rules out. So it visits only a few owners.
# For example, six jobs of one priority wait, so that a key is (share, job). The lanes of A and B are under one subtree, beside that of C:
#
#     owner  jobs   share  first key
#     A      0, 3   0.75   (0.75, 0)
#     B      1, 4   0.25   (0.25, 1)    which is also the bound of A and B
#     C      2, 5   0.5    (0.5, 2)
#
# A search finds job 1, and skips the lanes of A and C. That job starts, and B's share grows to 1, which changes no bound. So the next
# search enters the subtree of A and B again, finds job 0, and tightens the bound to (0.75, 0). C precedes that, so it returns job 2.
#
# The order yields the same jobs as a ``RankedOrder`` with the same keys would. Keys change only when ``begin`` or ``rank_again`` ranks the
# jobs, and a job that joins is not yielded before then.

cdef Key BEFORE_ALL = Key(INT32_MAX, 0, 0, 0)
cdef Key AFTER_ALL = Key(<int64_t> INT32_MIN - 1, 0, 0, NO_JOB)


cdef inline Key key_of(LaneOrder self, Py_ssize_t owner, Ranked item) noexcept:
    cdef double used_share = self.shares.used_share(owner) if self.shares.counts_usage else 0
    return Key(item.priority, used_share, self.shares.accounts[owner].held_share, item.job)


# ---- searching. The functions that return a bint say whether all visible members of a subtree proved too large -------------------

cdef Py_ssize_t peek_by_shares(LaneOrder self) except -2:
    # Most jobs that were taken have started, or are too large. So one is hidden only if the search will find it again, or just has.
    if self.last_job >= 0 and not self.job_filter.checks_resources:
        hide(self, self.last_job)
    while self.root:
        self.best_key = AFTER_ALL
        search_by_shares(self, self.root, bound_of(self, self.root))
        if self.best_key.job == NO_JOB:
            break
        if not is_passed_over(self, &self.best_key):
            return self.best_key.job
        hide(self, self.best_key.job)
    return -1


cdef inline Py_ssize_t owner_of(LaneOrder self, Py_ssize_t job) noexcept:
    return self.shares.holdings.owner_J[job]


cdef inline bint is_passed_over(LaneOrder self, const Key *found) noexcept:
    """Return whether the scan has passed a job: its key is not after that of the last job taken, whose owner's share may have changed.

    A change of speeds can let a job pass that the filter has ruled out before. A scan does not go back for it.
    """
    if self.last_job < 0:
        return False
    cdef Key key = found[0]
    if owner_of(self, key.job) == owner_of(self, self.last_job):
        key.used_share = self.last_key.used_share
        key.held_share = self.last_key.held_share
    return not key_precedes(&self.last_key, &key)


cdef inline bint search_by_shares(LaneOrder self, Py_ssize_t index, Key bound) except -1:
    """Lower ``best_key`` to the first job that passes the filter, of a lane or of a subtree above the lanes."""
    cdef Subtree *subtree = self.at(index)
    if has_no_candidate(self, subtree):
        return True
    bound.used_share = <float> (bound.used_share * self.deflation)
    if not key_precedes(&bound, &self.best_key):
        return False
    cdef int verdict = PASSES if passes_all(self.job_filter) else check_subtree(self, index)
    cdef bint are_all_too_large = verdict == TOO_LARGE
    if verdict == PASSES:
        are_all_too_large = search_children(self, index) if subtree.owner == SEVERAL else search_lane(self, subtree)
    if are_all_too_large:
        subtree.too_large_at = self.partitions.version
    return are_all_too_large


cdef bint search_children(LaneOrder self, Py_ssize_t index) except -1:
    cdef const Subtree *subtree = self.at(index)
    cdef Key bounds[2]
    bounds[0] = bound_of(self, subtree.children[0])
    bounds[1] = bound_of(self, subtree.children[1])
    # Search the child with the lower bound first, since its result often rules out the other child.
    cdef bint side = key_precedes(&bounds[1], &bounds[0])
    cdef bint are_all_too_large = search_by_shares(self, subtree.children[side], bounds[side])
    are_all_too_large &= search_by_shares(self, subtree.children[not side], bounds[not side])
    self.bound_T[index] = bound_of(self, subtree.children[0])
    bounds[1] = bound_of(self, subtree.children[1])
    merge_bounds(&self.bound_T[index], &bounds[1])
    return are_all_too_large


cdef bint search_lane(LaneOrder self, const Subtree *lane) except -1:
    cdef bint is_filtered = not passes_all(self.job_filter)
    cdef bint are_all_too_large
    cdef Key key
    # The exact key is costly. Until a job is found, it cannot spare a search of the lane.
    if not is_filtered or self.best_key.job != NO_JOB:
        key = key_of(self, lane.owner, lane.first)
        if not key_precedes(&key, &self.best_key):
            return False
    if is_filtered:
        self.best = NO_MEMBER
        are_all_too_large = search_within(self, lane)
        if self.best.job == NO_JOB:
            return are_all_too_large
        key = key_of(self, lane.owner, self.best)
    if key_precedes(&key, &self.best_key):
        self.best_key = key
    return False


# ---- bounds ----------------------------------------------------------------------------------------------------------------------

cdef inline Key bound_of(LaneOrder self, Py_ssize_t index) noexcept:
    cdef const Subtree *subtree = self.at(index)
    if subtree.first.job == NO_JOB:
        return AFTER_ALL
    if subtree.owner == SEVERAL:
        return self.bound_T[index]
    cdef const Account *account = &self.shares.accounts[subtree.owner]
    return Key(subtree.first.priority, account.lower_bound, account.held_share, subtree.first.job)


cdef void carry_bound_up(LaneOrder self, Py_ssize_t lane) noexcept:
    """Make the bounds of all subtrees above a lane hold for its visible members."""
    cdef Key bound = bound_of(self, lane)
    cdef Py_ssize_t index = lane
    while (index := self.at(index).parent):
        merge_bounds(&self.bound_T[index], &bound)


cdef void forget_bounds(LaneOrder self, Py_ssize_t index) noexcept:
    """Lower the bounds in a subtree so far that they hold for any shares."""
    cdef Subtree *subtree = self.at(index)
    if subtree.owner == SEVERAL:
        self.bound_T[index] = BEFORE_ALL
        forget_bounds(self, subtree.children[0])
        forget_bounds(self, subtree.children[1])


# ---- the lanes of each owner -----------------------------------------------------------------------------------------------------

cdef inline bint is_lane(LaneOrder self, Py_ssize_t index) noexcept:
    """Return whether there are shares, and a subtree is a whole lane."""
    cdef const Subtree *subtree = self.at(index)
    if self.shares is None or subtree.owner == SEVERAL:
        return False
    return not subtree.parent or self.at(subtree.parent).owner == SEVERAL


cdef void link_lane(LaneOrder self, Py_ssize_t index) noexcept:
    cdef Subtree *lane = self.at(index)
    lane.previous_lane = NO_SUBTREE
    lane.next_lane = self.first_lane_O[lane.owner]
    self.first_lane_O[lane.owner] = index
    if lane.next_lane:
        self.at(lane.next_lane).previous_lane = index
    else:
        self.waiting[self.waiting_count] = lane.owner
        self.position_O[lane.owner] = self.waiting_count
        self.waiting_count += 1


cdef void unlink_lane(LaneOrder self, Py_ssize_t index) noexcept:
    cdef const Subtree *lane = self.at(index)
    cdef Py_ssize_t last_owner
    if lane.next_lane:
        self.at(lane.next_lane).previous_lane = lane.previous_lane
    if lane.previous_lane:
        self.at(lane.previous_lane).next_lane = lane.next_lane
    else:
        self.first_lane_O[lane.owner] = lane.next_lane
    if not self.first_lane_O[lane.owner]:  # fill its place with the last waiting owner
        self.waiting_count -= 1
        last_owner = self.waiting[self.waiting_count]
        self.waiting[self.position_O[lane.owner]] = last_owner
        self.position_O[last_owner] = self.position_O[lane.owner]


# ---- ranking ---------------------------------------------------------------------------------------------------------------------

cdef int insert_joined_jobs(LaneOrder self) except -1:
    cdef Py_ssize_t job
    while not is_empty(self.joined_jobs):
        job = pop(self.joined_jobs)
        if self.is_member_J[job] and not self.leaf_J[job]:
            insert(self, job)
    return 0


cdef bint update_held_shares(LaneOrder self, bint detects_reordering) noexcept:
    """Update the shares and bounds of the owners whose holdings have changed.

    With ``detects_reordering``, return whether that has changed the order of the members.
    """
    cdef Py_ssize_t owner, lane
    cdef float old_share = 0, new_share
    cdef bint has_changed = False
    while (owner := self.shares.update_held_share(&old_share)) >= 0:
        new_share = self.shares.accounts[owner].held_share
        lane = self.first_lane_O[owner]
        if new_share == old_share or not lane:
            continue
        if detects_reordering and not has_changed:
            has_changed = passes_other_jobs(self, owner, min(old_share, new_share), max(old_share, new_share))
        while lane and new_share < old_share:
            carry_bound_up(self, lane)
            lane = self.at(lane).next_lane
    return has_changed


cdef struct Passing:  # whether two owners' shares of holdings are equal before, and after, one of them rises
    bint was_tied, will_tie


cdef bint passes_other_jobs(LaneOrder self, Py_ssize_t owner, float low, float high) noexcept:
    """Return whether the order of the members changes when an owner's share of holdings goes from ``low`` to ``high``."""
    cdef float used_share = self.shares.used_share(owner)
    # Only an owner with the same share of usage can be passed. This range of inflated shares rules out most others cheaply.
    cdef double inflated_min = (min(used_share, FLT_MAX) * (1.0 - FLT_EPSILON) - FLT_MIN) * self.shares.inflation
    cdef double inflated_max = (used_share * (1.0 + FLT_EPSILON) + FLT_MIN) * self.shares.inflation
    cdef const Account *account
    cdef Py_ssize_t other
    for other in self.waiting[: self.waiting_count]:
        account = &self.shares.accounts[other]
        # The operator ``|`` leaves a single branch, which is easy to predict.
        if (
            (account.lower_bound > inflated_max) | (account.upper_bound < inflated_min)
            | (account.held_share < low) | (account.held_share > high)
        ):
            continue
        if other == owner or self.shares.used_share(other) != used_share:
            continue
        if swaps_owners(self, owner, other, Passing(account.held_share == low, account.held_share == high)):
            return True
    return False


cdef bint swaps_owners(LaneOrder self, Py_ssize_t owner, Py_ssize_t other, Passing passing) noexcept:
    """Return whether a member of ``other`` overtakes one of ``owner``."""
    cdef Py_ssize_t their_lane, our_lane = self.first_lane_O[owner]
    while our_lane:
        their_lane = self.first_lane_O[other]
        while their_lane:
            if swaps_jobs(self, self.at(our_lane), self.at(their_lane), passing):
                return True
            their_lane = self.at(their_lane).next_lane
        our_lane = self.at(our_lane).next_lane
    return False


cdef bint swaps_jobs(LaneOrder self, const Subtree *ours, const Subtree *theirs, Passing passing) noexcept:
    """As ``swaps_owners``, for parts of two lanes. Only jobs of equal priority can swap, so each is split until it has one priority."""
    cdef uint64_t priority_difference = <uint32_t> (self.jobs.priority_J[ours.earliest] ^ self.jobs.priority_J[theirs.earliest])
    cdef const Subtree *wider = ours if ours.bit < theirs.bit else theirs
    cdef const Subtree *half
    cdef int side
    if agrees_up_to(wider, PRIORITY_WORD):
        if priority_difference:
            return False
        # While two shares are tied, the order is by arrival. So when a tie ends, only their jobs that arrived after one of ours overtake.
        # When a tie begins, only those that arrived before one of ours do.
        if passing.was_tied:
            return theirs.latest > ours.earliest
        return theirs.earliest < ours.latest or not passing.will_tie
    if priority_difference >> (<int> WORD_BITS - wider.bit % <int> WORD_BITS):  # they differ in the bits common to each side
        return False
    for side in range(2):
        half = self.at(wider.children[side])
        if swaps_jobs(self, half, theirs, passing) if wider == ours else swaps_jobs(self, ours, half, passing):
            return True
    return False
