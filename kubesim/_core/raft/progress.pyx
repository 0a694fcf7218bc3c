"""A Raft leader's view of one follower: how far its log matches, what was sent, and whether more may be sent.

A follower is in one of three states:

- probe: one append with entries at a time, until the follower's log is found to match;
- replicate: appends are streamed, while the number and the size of the unacknowledged ones are within the limits of ``Inflights``;
- snapshot: nothing is sent until the snapshot has arrived.

Upstream: raft/tracker/progress.go, inflights.go.
"""

from libc.stdint cimport INT64_MAX

# The states. Python cannot see ``cdef`` variables, so they are exported below as PROBE, REPLICATE and SNAPSHOT.
cdef str PROBING = "probe"
cdef str REPLICATING = "replicate"
cdef str SNAPSHOTTING = "snapshot"

PROBE = PROBING
REPLICATE = REPLICATING
SNAPSHOT = SNAPSHOTTING
UNLIMITED_INDEX = INT64_MAX


cdef class Inflights:
    """The unacknowledged appends to one follower, limited in count and, unless ``bytes_max`` is 0, in bytes."""

    def __init__(self, Py_ssize_t count_max, uint64_t bytes_max=0):
        self.appends = []
        self.count_max = count_max
        self.bytes_max = bytes_max

    cdef int add(self, int64_t last_index, uint64_t size_bytes) except -1:
        assert not self.full(), f"adding {last_index} to full inflights {self.appends}"
        self.appends.append((last_index, size_bytes))
        self.total_bytes += size_bytes
        return 0

    cdef int free_up_to(self, int64_t index) except -1:
        # Drop the appends whose entries the follower has acknowledged, which are those that end at or before ``index``.
        cdef Py_ssize_t freed = 0
        cdef int64_t last_index
        cdef uint64_t size_bytes
        for last_index, size_bytes in self.appends:
            if last_index > index:
                break
            self.total_bytes -= size_bytes
            freed += 1
        del self.appends[:freed]
        return 0

    cpdef bint full(self) except -1:
        """Whether no more may be sent. The last append may exceed the limit in bytes."""
        return len(self.appends) >= self.count_max or (self.bytes_max != 0 and self.total_bytes >= self.bytes_max)

    @property
    def count(self):
        """The number of unacknowledged appends."""
        return len(self.appends)


cdef class Progress:
    """One follower as its leader sees it."""

    def __init__(self, int64_t match, int64_t next_, Inflights inflights not None, bint learner=False, bint recently_active=False):
        self.match = match  # the largest index known to be on the follower
        self.next = next_  # the next index to send
        self.inflights = inflights
        self.learner = learner
        self.recently_active = recently_active  # it has responded since the last quorum check
        self.state = PROBING

    def copy(self):
        """Return a copy that shares the inflights. A configuration change works on copies."""
        cdef Progress other = Progress(self.match, self.next, self.inflights, self.learner, self.recently_active)
        other.state = self.state
        other.append_paused = self.append_paused
        other.pending_snapshot = self.pending_snapshot
        other.sent_commit = self.sent_commit
        return other

    cdef int reset_state(self, str state) except -1:
        self.state = state
        self.append_paused = False
        self.pending_snapshot = 0
        self.inflights.appends.clear()
        self.inflights.total_bytes = 0
        return 0

    cdef int become_probe(self) except -1:
        # Probe from the snapshot that was pending, or from what is known to match.
        self.next = (max(self.match, self.pending_snapshot) if self.state is SNAPSHOTTING else self.match) + 1
        self.sent_commit = min(self.sent_commit, self.next - 1)
        return self.reset_state(PROBING)

    cdef int become_replicate(self) except -1:
        self.next = self.match + 1
        return self.reset_state(REPLICATING)

    cdef int become_snapshot(self, int64_t index) except -1:
        self.reset_state(SNAPSHOTTING)
        self.pending_snapshot = index
        self.next = index + 1
        self.sent_commit = index
        return 0

    cdef int sent_entries(self, Py_ssize_t entry_count, uint64_t size_bytes) except -1:
        # Record that an append was sent, and pause if no further one may be sent before the follower responds.
        if self.state is REPLICATING:
            if entry_count > 0:
                self.next += entry_count
                self.inflights.add(self.next - 1, size_bytes)
            self.append_paused = self.inflights.full()
        elif entry_count > 0:
            self.append_paused = True
        return 0

    cdef bint can_bump_commit(self, int64_t index) noexcept:
        # Whether an empty append with this commit index could advance the follower's commit index.
        return index > self.sent_commit and self.sent_commit < self.next - 1

    cdef bint maybe_update(self, int64_t index) noexcept:
        # Record that the follower has acknowledged the log up to index. Return False if the acknowledgement is stale.
        if index <= self.match:
            return False
        self.match = index
        self.next = max(self.next, index + 1)
        self.append_paused = False
        return True

    cdef bint maybe_decrease_to(self, int64_t rejected, int64_t match_hint) noexcept:
        # Lower ``next`` after the follower has rejected an append whose previous index was ``rejected``. Return False if that is stale.
        if self.state is REPLICATING:
            if rejected <= self.match:
                return False
            self.next = self.match + 1
        else:
            if self.next - 1 != rejected:
                return False
            self.next = max(min(rejected, match_hint + 1), self.match + 1)
            self.append_paused = False
        self.sent_commit = min(self.sent_commit, self.next - 1)
        return True

    cpdef bint paused(self) except -1:
        """Whether the leader must wait for a response before it sends more."""
        return self.state is SNAPSHOTTING or self.append_paused


cpdef int64_t majority_match(list voters) except -1:
    """Return the largest index that a majority of the voters has replicated, or UNLIMITED_INDEX if there are no voters.

    This is O(voters²), which is fine for the few voters of a cluster.
    """
    cdef Progress candidate, other
    cdef Py_ssize_t replica_count
    cdef int64_t best = 0
    if not voters:
        return INT64_MAX
    for candidate in voters:
        replica_count = 0
        for other in voters:
            replica_count += other.match >= candidate.match
        if replica_count > len(voters) // 2:
            best = max(best, candidate.match)
    return best
