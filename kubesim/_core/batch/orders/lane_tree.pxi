# The tree of a ``LaneOrder``, which keeps similar jobs together. lane_order.pyx includes this file.
#
# It is a crit-bit tree. Each member is a leaf, which is sorted by a code of several words: its partition, owner, size and so on. Each other
# subtree splits its members by the first bit in which their codes differ. For example, 0b100, 0b101 and 0b110 are split by the second bit,
# and the first two again by the third. So the tree depends only on the present members, and needs no balancing.

cdef extern from *:
    int leading_zeros "__builtin_clzll"(unsigned long long) noexcept nogil
    void prefetch "__builtin_prefetch"(const void *) noexcept nogil

cdef enum:  # the words of a code; those that do not matter are 0
    PARTITION_WORD
    CLASS_WORD     # with shares, the leading bits of SIZE_WORD
    OWNER_WORD     # with shares or quotas. The jobs that agree up to here are a lane
    PRIORITY_WORD  # with shares
    SIZE_WORD
    JOB_WORD
    WORD_COUNT

cdef enum:
    WORD_BITS = 64
    LEAF = 0x7FFF  # after every bit of a code
    CACHE_LINE_BYTES = 64
    ALIGNMENT_BYTES = 128  # processors load pairs of cache lines
    EXPONENT_BITS = 7
    FRACTION_BITS = 4
    CLASS_BITS = 7  # of each column
    # CLASS_WORD groups jobs of similar size across owners, so that the filter rules out the jobs of many owners at once. But an owner then
    # has a lane per size class, and a change of its share must update each lane. So the first owners, which tend to have the most jobs,
    # have one lane for all sizes.
    CLASSLESS_OWNERS = 32  # shrinks to 1


# ---- codes -----------------------------------------------------------------------------------------------------------------------

cdef void write_code(LaneOrder self, Py_ssize_t job, uint64_t *code) noexcept:
    memset(code, 0, <int> WORD_COUNT * sizeof(uint64_t))
    code[<int> JOB_WORD] = job
    if self.shares is not None:
        code[<int> OWNER_WORD] = self.shares.holdings.owner_J[job]
        code[<int> PRIORITY_WORD] = <uint32_t> self.jobs.priority_J[job]
    elif self.job_filter.quota is not None:
        code[<int> OWNER_WORD] = self.job_filter.quota.owner_J[job]
    if self.partitions is None:
        return
    # The run time is left out: among jobs with similar requests, its minimum alone shows whether one is short enough.
    # The last column is left out too, since it is always 1.
    cdef int column_count = self.job_filter.size_width - 1 - <int> POD_COUNT
    cdef int bit_count = min(<int> WORD_BITS // column_count, <int> EXPONENT_BITS + <int> FRACTION_BITS)
    code[<int> PARTITION_WORD] = partition_of(self.job_filter.resources, job)
    code[<int> SIZE_WORD] = z_order(&self.job_filter.size_JX[job, <int> POD_COUNT], column_count, bit_count)
    if self.shares is not None and code[<int> OWNER_WORD] >= <uint64_t> CLASSLESS_OWNERS:
        code[<int> CLASS_WORD] = code[<int> SIZE_WORD] >> (column_count * max(bit_count - <int> CLASS_BITS, 0))


cdef inline uint64_t z_order(const int64_t *amounts, int count, int bit_count) noexcept:
    """Interleave the leading bits of the logarithms of some amounts, so that vectors that are similar in all of them sort together."""
    cdef uint64_t logarithm, mixed = 0
    cdef int column, bit
    for column in range(count):
        if amounts[column] > 0:
            logarithm = logarithm_of(amounts[column]) >> (<int> EXPONENT_BITS + <int> FRACTION_BITS - bit_count)
            for bit in range(bit_count):
                mixed |= (logarithm >> bit & 1) << (bit * count + column)
    return mixed


@cython.overflowcheck(False)  # the leading one is shifted out
cdef inline uint64_t logarithm_of(uint64_t amount) noexcept:
    """Return 64 plus the number of bits of a positive amount, followed by the bits after its leading one, as in a float.

    Adding 64 sets the top bit. So a column first splits the jobs that need none of a resource from those that cannot start if it is full.
    """
    cdef int zero_count = leading_zeros(amount)
    cdef uint64_t fraction = amount << zero_count << 1
    return <uint64_t> (2 * <int> WORD_BITS - zero_count) << <int> FRACTION_BITS | fraction >> (<int> WORD_BITS - <int> FRACTION_BITS)


cdef inline bint bit_of(const uint64_t *code, uint32_t bit) noexcept:
    return code[bit // <uint32_t> WORD_BITS] >> (<uint32_t> WORD_BITS - 1 - bit % <uint32_t> WORD_BITS) & 1


cdef inline int first_difference(const uint64_t *code, const uint64_t *other) noexcept:
    cdef int word = 0
    while code[word] == other[word]:  # two jobs differ in the last word
        word += 1
    return word * <int> WORD_BITS + leading_zeros(code[word] ^ other[word])


cdef inline bint agrees_up_to(const Subtree *subtree, int word) noexcept:
    """Return whether the codes of a subtree's members are equal in a word, and in all before it."""
    return subtree.bit >= (word + 1) * <int> WORD_BITS


# ---- joining and leaving ---------------------------------------------------------------------------------------------------------

cdef int insert(LaneOrder self, Py_ssize_t job) except -1:
    cdef uint64_t code[WORD_COUNT]
    write_code(self, job, code)
    cdef Py_ssize_t leaf = new_subtree(self, code, LEAF)
    self.at(leaf).earliest = job
    self.at(leaf).latest = job
    self.leaf_J[job] = leaf
    self.leaf_count += 1
    read_profile(self, job)
    if self.root:
        attach(self, leaf, code)
    else:
        self.root = leaf
    if is_lane(self, leaf):
        link_lane(self, leaf)
    if not self.is_hidden_J[job]:
        show(self, job)
    return 0


cdef int attach(LaneOrder self, Py_ssize_t leaf, const uint64_t *code) except -1:
    """Add a hidden leaf to a tree that is not empty. A new parent joins it with the members that are most like it."""
    cdef uint64_t nearest_code[WORD_COUNT]
    cdef Py_ssize_t sibling = self.root
    while self.at(sibling).bit != LEAF:
        sibling = self.at(sibling).children[bit_of(code, self.at(sibling).bit)]
    write_code(self, self.at(sibling).earliest, nearest_code)
    cdef int bit = first_difference(code, nearest_code)
    while sibling != self.root and self.at(self.at(sibling).parent).bit > bit:
        sibling = self.at(sibling).parent

    cdef Py_ssize_t index = new_subtree(self, code, bit)
    cdef Subtree *branch = self.at(index)
    branch.children[bit_of(code, bit)] = leaf
    branch.children[not bit_of(code, bit)] = sibling
    branch.first = self.at(sibling).first
    if self.shares is not None:
        self.bound_T[index] = bound_of(self, sibling)
    replace(self, sibling, index)
    self.at(leaf).parent = index
    self.at(sibling).parent = index
    memcpy(minimum_of(self, index), minimum_of(self, sibling), self.job_filter.width * sizeof(int64_t))
    update_minima(self, index)
    update_ends(self, index)
    return 0


cdef void remove(LaneOrder self, Py_ssize_t job) noexcept:
    cdef Py_ssize_t leaf = self.leaf_J[job]
    cdef Py_ssize_t index = self.at(leaf).parent
    cdef const Subtree *branch = self.at(index)
    self.leaf_J[job] = NO_SUBTREE
    self.leaf_count -= 1
    if is_lane(self, leaf):
        unlink_lane(self, leaf)
    if index:
        replace(self, index, branch.children[branch.children[0] == leaf])
        update_firsts(self, branch.parent)
        update_minima(self, branch.parent)
        update_ends(self, branch.parent)
        release(self, index)
    else:
        self.root = NO_SUBTREE
    release(self, leaf)


cdef inline void replace(LaneOrder self, Py_ssize_t old, Py_ssize_t new) noexcept:
    """Give a subtree the place of another, in the tree and among the lanes."""
    cdef Py_ssize_t index = self.at(old).parent
    cdef Subtree *parent = self.at(index)
    if is_lane(self, old) and agrees_up_to(self.at(new), OWNER_WORD):
        link_lane(self, new)
        unlink_lane(self, old)
    self.at(new).parent = index
    if index:
        parent.children[parent.children[1] == old] = new
    else:
        self.root = new


cdef inline Py_ssize_t new_subtree(LaneOrder self, const uint64_t *code, int bit) noexcept:
    """Return a subtree without visible members, for codes that agree with this one before a bit."""
    cdef Py_ssize_t index = self.first_unused
    if index:
        self.first_unused = self.at(index).parent
    else:
        self.last_index += 1
        index = self.last_index
    cdef Subtree *subtree = self.at(index)
    subtree.first = NO_MEMBER
    subtree.too_large_at = 0
    subtree.bit = bit
    subtree.parent = NO_SUBTREE
    subtree.earliest = NO_JOB
    subtree.latest = NO_JOB
    subtree.owner = SEVERAL
    subtree.partition = SEVERAL
    if agrees_up_to(subtree, OWNER_WORD):
        subtree.owner = code[<int> OWNER_WORD]
    if self.partitions is not None and agrees_up_to(subtree, PARTITION_WORD):
        subtree.partition = code[<int> PARTITION_WORD]
    return index


cdef inline void release(LaneOrder self, Py_ssize_t index) noexcept:
    self.at(index).parent = self.first_unused
    self.first_unused = index


cdef int allocate_subtrees(LaneOrder self, Py_ssize_t job_count) except -1:
    """Make room for a tree of all jobs. The operating system provides only the pages that the longest queue touches.

    A search of a long queue mostly waits for memory. So a subtree and its minimum profile are stored together, in whole cache lines.
    """
    cdef Py_ssize_t count = 2 * job_count + 1
    cdef Py_ssize_t line_count = (sizeof(Subtree) + self.job_filter.width * sizeof(int64_t) - 1) // <int> CACHE_LINE_BYTES + 1
    self.record_bytes = line_count * <int> CACHE_LINE_BYTES
    self.memory = np.empty(count * self.record_bytes + <int> ALIGNMENT_BYTES, np.uint8)  # numpy asks for huge pages
    self.records = <char *> memory_of(self.memory, len(self.memory))
    self.records += -<Py_ssize_t> self.records & (<int> ALIGNMENT_BYTES - 1)
    if self.shares is not None:
        self.bound_T = <Key *> reallocate(NULL, count * sizeof(Key))
    return 0


# ---- summaries of a subtree's members. Each ``update_`` walks up from an inner subtree, and stops at one that does not change ----

cdef void show(LaneOrder self, Py_ssize_t job) noexcept:
    cdef Ranked item = as_ranked(self, job)
    cdef Py_ssize_t lane = NO_SUBTREE, index = self.leaf_J[job]
    cdef Subtree *subtree
    while index:
        subtree = self.at(index)
        subtree.too_large_at = 0
        if precedes(&item, &subtree.first):
            subtree.first = item
        if agrees_up_to(subtree, OWNER_WORD):
            lane = index
        index = subtree.parent
    if self.shares is not None and self.at(lane).first.job == job:
        carry_bound_up(self, lane)


cdef int hide(LaneOrder self, Py_ssize_t job) except -1:
    """Hide a job from all searches until ``rewind``, even if it leaves and joins again."""
    if self.is_hidden_J[job]:
        return 0
    push(self.hidden_jobs, job)
    self.is_hidden_J[job] = True
    cdef Py_ssize_t leaf = self.leaf_J[job]
    if leaf:
        self.at(leaf).first = NO_MEMBER
        update_firsts(self, self.at(leaf).parent)
    return 0


cdef inline void update_firsts(LaneOrder self, Py_ssize_t index) noexcept:
    cdef Subtree *subtree
    cdef const Ranked *first
    while index:
        subtree = self.at(index)
        first = &self.at(subtree.children[0]).first
        if precedes(&self.at(subtree.children[1]).first, first):
            first = &self.at(subtree.children[1]).first
        if first.job == subtree.first.job:
            return
        subtree.first = first[0]
        index = subtree.parent


cdef inline int64_t *minimum_of(LaneOrder self, Py_ssize_t index) noexcept:
    return <int64_t *> (self.at(index) + 1)


cdef inline void read_profile(LaneOrder self, Py_ssize_t job) noexcept:
    cdef Py_ssize_t leaf = self.leaf_J[job]
    if self.job_filter.width:
        memcpy(minimum_of(self, leaf), self.job_filter.profile_of(job), self.job_filter.width * sizeof(int64_t))
        update_minima(self, self.at(leaf).parent)


cdef void update_minima(LaneOrder self, Py_ssize_t index) noexcept:
    cdef Py_ssize_t column, width = self.job_filter.width
    cdef int64_t *minimum_X
    cdef const int64_t *left_X
    cdef const int64_t *right_X
    cdef int64_t minimum, changed_bits = 1
    while index and changed_bits:
        minimum_X = minimum_of(self, index)
        left_X = minimum_of(self, self.at(index).children[0])
        right_X = minimum_of(self, self.at(index).children[1])
        changed_bits = 0
        for column in range(width):
            minimum = min(left_X[column], right_X[column])
            changed_bits |= minimum ^ minimum_X[column]
            minimum_X[column] = minimum
        index = self.at(index).parent


cdef inline void update_ends(LaneOrder self, Py_ssize_t index) noexcept:
    """Update ``earliest`` and ``latest``, which only the shares need."""
    cdef Subtree *subtree
    cdef int32_t earliest, latest
    while self.shares is not None and index and agrees_up_to(self.at(index), OWNER_WORD):
        subtree = self.at(index)
        earliest = min(self.at(subtree.children[0]).earliest, self.at(subtree.children[1]).earliest)
        latest = max(self.at(subtree.children[0]).latest, self.at(subtree.children[1]).latest)
        if earliest == subtree.earliest and latest == subtree.latest:
            return
        subtree.earliest = earliest
        subtree.latest = latest
        index = subtree.parent
