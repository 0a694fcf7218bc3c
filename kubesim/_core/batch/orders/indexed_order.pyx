"""``IndexedOrder``: find the first job of a batch queue that may start, without looking at most of the others.

All jobs of the trace are in a fixed binary tree that keeps similar ones together. The queue's order is fixed too, and the *members* are the
jobs that wait now. Each subtree stores the position of its first member in that order, and the minimum of its members' *profiles*, the
vectors by which a ``JobFilter`` checks them. For example, jobs with (8, 16) and (12, 4) of cpu and memory have the minimum (8, 4). If no
node has that much free, a search skips both.

``take`` hides a member from later searches until ``rewind``. A hidden member counts in the minimum profiles, but searches see only the
visible ones.

A subtree whose members were all too large is not searched again until it gets a new member, or a node of their *partition* (the nodes that
they may use) gains free resources.

Array suffixes give the dimensions: J jobs, Q members, T subtrees, X columns of a profile.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.stdint cimport INT64_MAX, int32_t, int64_t, uint8_t

from kubesim._core.batch.bit_set cimport allocate_bits, next_member, set_member
from kubesim._core.batch.memory cimport zeroed
from kubesim._core.batch.nodes.node_resources cimport partition_of
from kubesim._core.batch.orders.job_filter cimport PASSES, SEVERAL, TOO_LARGE, JobFilter, passes_all
from kubesim._core.replay.buffers cimport memory_of

import numpy as np

cdef enum:
    ROOT = 0
    NO_POSITION = 0x7FFFFFFF  # after every real position
    LEAF_JOBS_MAX = 8         # shrinks to 1


cdef struct Listing:
    int32_t *jobs
    Py_ssize_t count      # may exceed ``count_max``; the further jobs are not written
    Py_ssize_t count_max


@cython.final
cdef class IndexedOrder(Order):
    """An order that is known in advance.

    Args:
        job_filter: Rules out jobs that cannot start.
        position_J: Each job's position in the order.
        code_J: A non-negative number for each job. The tree splits the jobs by the highest bit in which their codes differ. The search is
            fastest if the bits give the partition first, then the owner, and then the profile.
        group_shift: The jobs with an equal ``code >> group_shift`` get a subtree of their own.
    """

    def __init__(self, JobFilter job_filter not None, position_J, code_J, int group_shift=63):
        cdef Py_ssize_t entry, job, count = len(position_J)
        self.job_filter = job_filter
        self.partitions = job_filter.resources.partitions if job_filter.size_width else None
        self.position_J = position_J
        self.group_shift = group_shift
        self.is_member_J = np.zeros(count, np.uint8)
        self.is_taken_J = <uint8_t *> zeroed(count)
        self.taken = <int32_t *> zeroed(count * sizeof(int32_t))
        allocate_bits(&self.untaken, count)
        self.entries = <Entry *> zeroed(count * sizeof(Entry))
        self.entry_J = <int32_t *> zeroed(count * sizeof(int32_t))
        self.job_by_position = <int32_t *> zeroed(count * sizeof(int32_t))
        by_code = code_J.argsort(kind="stable")
        cdef const Py_ssize_t *jobs = <Py_ssize_t *> memory_of(by_code, count * sizeof(Py_ssize_t))
        for entry in range(count):
            job = jobs[entry]
            self.entries[entry] = Entry(job, ROOT, NO_POSITION)
            self.entry_J[job] = entry
            self.job_by_position[self.position_J[job]] = job
        build_tree(self, code_J.take(by_code))

    def __dealloc__(self):
        PyMem_Free(self.subtrees)
        PyMem_Free(self.minimum_TX)
        PyMem_Free(self.entries)
        PyMem_Free(self.entry_J)
        PyMem_Free(self.job_by_position)
        PyMem_Free(self.is_taken_J)
        PyMem_Free(self.taken)
        PyMem_Free(self.untaken.words)

    cdef int update(self, Py_ssize_t job, bint is_member) except -1:
        if not is_member and not self.is_member_J[job]:
            return 0
        self.member_count += <int> is_member - <int> self.is_member_J[job]
        self.is_member_J[job] = is_member
        set_member(&self.untaken, self.position_J[job], is_member and not self.is_taken_J[job])
        if self.job_filter.width and is_member and self.job_filter.quota is None:  # only a demand for quota can grow
            lower_minima(self, job)
        elif self.job_filter.width:
            update_minima(self, self.entries[self.entry_J[job]].leaf)
        if not is_member:
            hide(self, job)
        elif not self.is_taken_J[job]:
            show(self, job)
        return 0

    cdef int rewind(self) except -1:
        cdef Py_ssize_t job
        self.hidden_count = 0
        while self.taken_count:
            self.taken_count -= 1
            job = self.taken[self.taken_count]
            self.is_taken_J[job] = False
            if self.is_member_J[job]:
                set_member(&self.untaken, self.position_J[job], True)
                show(self, job)
        return 0

    cdef Py_ssize_t peek(self) except -2:
        if passes_all(self.job_filter):
            return self.job_by_position[next_member(&self.untaken, self.subtrees[<int> ROOT].position)] if self.untaken.count else -1
        while self.hidden_count < self.taken_count:
            hide(self, self.taken[self.hidden_count])
            self.hidden_count += 1
        self.best_position = NO_POSITION
        search_subtree(self, ROOT)
        return -1 if self.best_position == NO_POSITION else self.job_by_position[self.best_position]

    cdef Py_ssize_t take(self) except -2:
        cdef Py_ssize_t job = self.peek()
        if job >= 0:
            self.is_taken_J[job] = True
            self.taken[self.taken_count] = job
            self.taken_count += 1
            set_member(&self.untaken, self.position_J[job], False)
        return job

    def members_Q(self):
        cdef Py_ssize_t index
        self.rewind()
        members = np.empty(self.member_count, np.int64)
        cdef int64_t *values = <int64_t *> memory_of(members, self.member_count * sizeof(int64_t))
        write_positions(self, ROOT, values)
        members.sort()
        for index in range(self.member_count):
            values[index] = self.job_by_position[values[index]]
        return members

    cdef Py_ssize_t list_passing(self, int32_t *jobs, Py_ssize_t count_max) except -2:
        """Write the visible members that pass the filter to ``jobs``, in any order. Return their number, or -1 if there are too many."""
        cdef Listing listing = Listing(jobs, 0, count_max)
        list_subtree(self, ROOT, &listing)
        return listing.count if listing.count <= count_max else -1


# ---- building ----------------------------------------------------------------------------------------------------------------

cdef int build_tree(IndexedOrder self, sorted_codes) except -1:
    cdef Py_ssize_t cell, job_count = len(sorted_codes)
    cdef const int64_t *codes = <int64_t *> memory_of(sorted_codes, job_count * sizeof(int64_t))
    cdef Py_ssize_t count = count_subtrees(self, codes, 0, job_count)
    self.subtrees = <Subtree *> zeroed(count * sizeof(Subtree))
    self.minimum_TX = <int64_t *> zeroed((count + 1) * self.job_filter.width * sizeof(int64_t))
    for cell in range(count * self.job_filter.width):
        self.minimum_TX[cell] = INT64_MAX
    add_subtree(self, codes, 0, job_count, -1)
    return 0


cdef Subtree *add_subtree(IndexedOrder self, const int64_t *codes, Py_ssize_t start, Py_ssize_t end, Py_ssize_t parent) noexcept:
    """Build the subtree of a range of entries."""
    cdef Py_ssize_t index = self.subtree_count
    cdef Subtree *subtree = &self.subtrees[index]
    self.subtree_count += 1
    subtree[0] = Subtree(NO_POSITION, parent, 0, start, end, SEVERAL, SEVERAL, 0)
    if is_leaf(self, codes, start, end):
        fill_leaf(self, index)
        return subtree
    cdef Py_ssize_t middle = split(codes, start, end)
    cdef const Subtree *left = add_subtree(self, codes, start, middle, index)
    subtree.right = self.subtree_count
    cdef const Subtree *right = add_subtree(self, codes, middle, end, index)
    subtree.owner = common(left.owner, right.owner)
    subtree.partition = common(left.partition, right.partition)
    return subtree


cdef void fill_leaf(IndexedOrder self, Py_ssize_t index) noexcept:
    cdef Subtree *leaf = &self.subtrees[index]
    cdef Py_ssize_t entry, owner, partition
    for entry in range(leaf.start, leaf.end):
        self.entries[entry].leaf = index
        if self.job_filter.quota is not None:
            owner = self.job_filter.quota.owner_J[self.entries[entry].job]
            leaf.owner = owner if entry == leaf.start else common(leaf.owner, owner)
        if self.partitions is not None:
            partition = partition_of(self.job_filter.resources, self.entries[entry].job)
            leaf.partition = partition if entry == leaf.start else common(leaf.partition, partition)


# ---- searching ---------------------------------------------------------------------------------------------------------------

cdef inline bint search_subtree(IndexedOrder self, Py_ssize_t index) except -1:
    """Lower ``best_position`` to that of the first job in a subtree that passes the filter.

    Return True if all the subtree's visible members proved too large, and False if some are not, or were not tested.
    """
    cdef Subtree *subtree = &self.subtrees[index]
    if subtree.position == NO_POSITION or is_still_too_large(self, subtree):
        return True
    if subtree.position >= self.best_position or not search_within(self, index):
        return False
    subtree.too_large_at = self.partitions.version
    return True


cdef bint search_within(IndexedOrder self, Py_ssize_t index) except -1:
    """Do the work of ``search_subtree`` for a subtree that it cannot skip."""
    cdef const Subtree *subtree = &self.subtrees[index]
    cdef int verdict = check_subtree(self, index)
    if verdict != PASSES:
        return verdict == TOO_LARGE
    if not subtree.right:
        return search_leaf(self, subtree)
    # Search the child with the lower position first, since its result often rules out the other child.
    cdef bint is_left_first = self.subtrees[index + 1].position == subtree.position
    cdef bint is_first_too_large = search_subtree(self, index + 1 if is_left_first else subtree.right)
    cdef bint is_second_too_large = search_subtree(self, subtree.right if is_left_first else index + 1)
    return is_first_too_large and is_second_too_large


cdef inline int check_subtree(IndexedOrder self, Py_ssize_t index) except -1:
    """Return what the filter says of a subtree's minimum profile."""
    cdef const Subtree *subtree = &self.subtrees[index]
    return self.job_filter.check_profile(minimum_of(self, index), subtree.owner, subtree.partition)


cdef inline bint is_still_too_large(IndexedOrder self, const Subtree *subtree) noexcept:
    """Return whether a search has found all visible members of a subtree too large, and their nodes have gained nothing since."""
    if not self.job_filter.checks_resources or subtree.partition == SEVERAL:
        return False
    return subtree.too_large_at >= self.partitions.items[subtree.partition].gained_at


cdef inline bint search_leaf(IndexedOrder self, const Subtree *leaf) except -1:
    cdef bint are_all_too_large = True
    cdef Entry entry
    cdef int verdict
    for entry in self.entries[leaf.start : leaf.end]:
        if entry.position < self.best_position:
            verdict = self.job_filter.check_job(entry.job)
            are_all_too_large &= verdict == TOO_LARGE
            if verdict == PASSES:
                self.best_position = entry.position
        elif entry.position != NO_POSITION:
            are_all_too_large = False
    return are_all_too_large


cdef bint list_subtree(IndexedOrder self, Py_ssize_t index, Listing *listing) except -1:
    """Add a subtree's passing members to a listing, until that overflows. Return whether all its visible members proved too large."""
    cdef Subtree *subtree = &self.subtrees[index]
    if subtree.position == NO_POSITION or is_still_too_large(self, subtree):
        return True
    if listing.count > listing.count_max:
        return False
    cdef int verdict = check_subtree(self, index)
    cdef bint are_all_too_large = verdict == TOO_LARGE
    if verdict == PASSES and subtree.right:
        are_all_too_large = list_subtree(self, index + 1, listing)
        are_all_too_large &= list_subtree(self, subtree.right, listing)
    elif verdict == PASSES:
        are_all_too_large = list_leaf(self, subtree, listing)
    if are_all_too_large:
        subtree.too_large_at = self.partitions.version
    return are_all_too_large


cdef inline bint list_leaf(IndexedOrder self, const Subtree *leaf, Listing *listing) except -1:
    cdef bint are_all_too_large = True
    cdef Entry entry
    cdef int verdict
    for entry in self.entries[leaf.start : leaf.end]:
        if entry.position == NO_POSITION:
            continue
        verdict = self.job_filter.check_job(entry.job)
        are_all_too_large &= verdict == TOO_LARGE
        if verdict == PASSES and listing.count < listing.count_max:
            listing.jobs[listing.count] = entry.job
        listing.count += verdict == PASSES
    return are_all_too_large


cdef int64_t *write_positions(IndexedOrder self, Py_ssize_t index, int64_t *positions) noexcept:
    """Write the positions of a subtree's visible members, and return the address after the last."""
    cdef const Subtree *subtree = &self.subtrees[index]
    cdef Entry entry
    if subtree.position == NO_POSITION:
        return positions
    if subtree.right:
        return write_positions(self, subtree.right, write_positions(self, index + 1, positions))
    for entry in self.entries[subtree.start : subtree.end]:
        if entry.position != NO_POSITION:
            positions[0] = entry.position
            positions += 1
    return positions


# ---- updating ----------------------------------------------------------------------------------------------------------------

cdef inline int64_t *minimum_of(IndexedOrder self, Py_ssize_t index) noexcept:
    return self.minimum_TX + index * self.job_filter.width


cdef inline void show(IndexedOrder self, Py_ssize_t job) noexcept:
    cdef Entry *entry = &self.entries[self.entry_J[job]]
    cdef Py_ssize_t index = entry.leaf
    if entry.position != NO_POSITION:
        return
    entry.position = self.position_J[job]
    while index >= 0:
        self.subtrees[index].position = min(self.subtrees[index].position, entry.position)
        self.subtrees[index].too_large_at = 0
        index = self.subtrees[index].parent


cdef inline void hide(IndexedOrder self, Py_ssize_t job) noexcept:
    cdef Entry *entry = &self.entries[self.entry_J[job]]
    cdef Py_ssize_t index = entry.leaf
    cdef int32_t position = entry.position
    if position == NO_POSITION:
        return
    entry.position = NO_POSITION
    while index >= 0 and self.subtrees[index].position == position:
        self.subtrees[index].position = lowest_position(self, index)
        index = self.subtrees[index].parent


cdef inline int32_t lowest_position(IndexedOrder self, Py_ssize_t index) noexcept:
    cdef const Subtree *subtree = &self.subtrees[index]
    cdef int32_t position = NO_POSITION
    cdef Entry entry
    if subtree.right:
        return min(self.subtrees[index + 1].position, self.subtrees[subtree.right].position)
    for entry in self.entries[subtree.start : subtree.end]:
        position = min(position, entry.position)
    return position


cdef void lower_minima(IndexedOrder self, Py_ssize_t job) noexcept:
    """Include a job's profile in the minimum profiles of its leaf and of the ancestors, until one stays the same."""
    cdef const int64_t *profile = self.job_filter.profile_of(job)
    cdef Py_ssize_t index = self.entries[self.entry_J[job]].leaf
    while index >= 0 and set_minimum(minimum_of(self, index), minimum_of(self, index), profile, self.job_filter.width):
        index = self.subtrees[index].parent


cdef void update_minima(IndexedOrder self, Py_ssize_t leaf) noexcept:
    """Recompute the minimum profile of a leaf and of its ancestors, until one stays the same."""
    cdef Py_ssize_t column, right, index = leaf, width = self.job_filter.width
    cdef int64_t *of_leaf = minimum_of(self, self.subtree_count)
    cdef Entry entry
    for column in range(width):
        of_leaf[column] = INT64_MAX
    for entry in self.entries[self.subtrees[leaf].start : self.subtrees[leaf].end]:
        if self.is_member_J[entry.job]:
            set_minimum(of_leaf, of_leaf, self.job_filter.profile_of(entry.job), width)
    cdef bint has_changed = set_minimum(minimum_of(self, leaf), of_leaf, of_leaf, width)
    while has_changed and index != ROOT:
        index = self.subtrees[index].parent
        right = self.subtrees[index].right
        has_changed = set_minimum(minimum_of(self, index), minimum_of(self, index + 1), minimum_of(self, right), width)


cdef inline bint set_minimum(int64_t *target, const int64_t *first, const int64_t *second, Py_ssize_t width) noexcept:
    """Set ``target`` to the elementwise minimum of two vectors, and return whether that has changed it."""
    cdef Py_ssize_t column
    cdef int64_t minimum, changed_bits = 0
    for column in range(width):
        minimum = min(first[column], second[column])
        changed_bits |= minimum ^ target[column]
        target[column] = minimum
    return changed_bits != 0


cdef inline Py_ssize_t common(Py_ssize_t first, Py_ssize_t second) noexcept:
    return first if first == second else SEVERAL


cdef Py_ssize_t split(const int64_t *codes, Py_ssize_t start, Py_ssize_t end) noexcept:
    """Split a range of sorted codes by the highest bit in which they differ, and return the index of the first that has this bit set.

    For 0b100, 0b101 and 0b110, that is the index of 0b110. If all codes are equal, return the middle of the range.
    """
    cdef Py_ssize_t middle, low = start, high = end - 1
    cdef int64_t first = codes[low], last = codes[high]
    if first == last:
        return (start + end) // 2
    while high - low > 1:
        middle = (low + high) // 2
        if codes[middle] ^ first < codes[middle] ^ last:  # it agrees with the first code in that bit
            low = middle
        else:
            high = middle
    return high


cdef inline bint is_leaf(IndexedOrder self, const int64_t *codes, Py_ssize_t start, Py_ssize_t end) noexcept:
    return end - start <= LEAF_JOBS_MAX and codes[start] >> self.group_shift == codes[end - 1] >> self.group_shift


cdef Py_ssize_t count_subtrees(IndexedOrder self, const int64_t *codes, Py_ssize_t start, Py_ssize_t end) noexcept:
    if is_leaf(self, codes, start, end):
        return 1
    cdef Py_ssize_t middle = split(codes, start, end)
    return 1 + count_subtrees(self, codes, start, middle) + count_subtrees(self, codes, middle, end)
