"""The Raft log: a durable part in storage, an unstable part in memory, and how much of it is committed and applied.

Entries are *unstable* until they are durable. Committed entries are *applying* from when they are handed to the application until it
reports them as applied. The method names follow those of etcd's raft library.

Upstream: raft/log.go, log_unstable.go, storage.go.
"""

from libc.stdint cimport UINT64_MAX

from kubesim._core.raft.fields cimport ENTRY_SIZE, entry_field, index_of, term_of

from kubesim._core.raft.messages import EMPTY_SNAPSHOT, NORMAL, Compacted, Entry, HardState, Unavailable


cdef list limit_size(list entries, uint64_t size_max):
    # Return the longest prefix of at most size_max bytes, but at least one entry.
    cdef uint64_t total = 0
    cdef Py_ssize_t position
    for position in range(len(entries)):
        total += <uint64_t>entry_field(entries[position], ENTRY_SIZE)
        if total > size_max and position:
            return entries[:position]
    return entries


cdef int64_t require_term(int64_t found) except -1:
    # The find_term methods return a term, or a negative code: COMPACTED or UNAVAILABLE. Return the term, or raise the matching error.
    if found == COMPACTED:
        raise Compacted
    if found == UNAVAILABLE:
        raise Unavailable
    return found


cdef object placeholder(int64_t term, int64_t index):
    # Return the empty entry that a storage starts with. It keeps the term and index of the last discarded entry.
    return Entry(term, index, NORMAL, None)


cdef class MemoryStorage:
    """The durable part of the log, with the hard state and the newest snapshot."""

    def __cinit__(self):
        self.hard_state = HardState()
        self.snapshot_state = EMPTY_SNAPSHOT
        self.replace([placeholder(0, 0)])

    cdef int replace(self, list entries) except -1:
        # ``stored[0]`` is always a placeholder, and ``offset`` is its index in the log.
        self.offset = index_of(entries[0])
        self.stored = entries
        return 0

    @property
    def first_index(self):
        """The first index that is not compacted."""
        return self.offset + 1

    @property
    def last_index(self):
        """The last durable index."""
        return self.last()

    cdef int64_t last(self) except? -1:
        return self.offset + len(self.stored) - 1

    cdef int64_t find_term(self, int64_t index) except -1:
        if index < self.offset:
            return COMPACTED
        if index > self.last():
            return UNAVAILABLE
        return term_of(self.stored[index - self.offset])

    def term(self, int64_t index):
        """Return the term of an entry. Raises Compacted, Unavailable."""
        return require_term(self.find_term(index))

    cpdef list entries(self, int64_t low, int64_t high, uint64_t size_max=UINT64_MAX):
        """Return the entries [low, high), limited in size. Raises Compacted, Unavailable."""
        if low <= self.offset:
            raise Compacted
        if high > self.last() + 1:
            raise Unavailable
        return limit_size(self.stored[low - self.offset : high - self.offset], size_max)

    def append(self, entries):
        """Store entries; they replace those from their first index on."""
        cdef list kept = [entry for entry in entries if index_of(entry) > self.offset]
        cdef int64_t first
        if kept:
            first = index_of(kept[0])
            assert first <= self.last() + 1, f"a gap in the log before {first}, last {self.last()}"
            self.stored[first - self.offset :] = kept

    def apply_snapshot(self, snapshot):
        """Replace the log by a snapshot; an older one is ignored."""
        if snapshot.index > self.snapshot_state.index:
            self.snapshot_state = snapshot
            self.replace([placeholder(snapshot.term, snapshot.index)])

    def start_from(self, snapshot, entries, hard_state):
        """Load the state that was read from disk. Entries before the snapshot are kept for slightly lagging followers."""
        self.hard_state = hard_state
        self.snapshot_state = snapshot
        if entries and entries[0].index == 1:
            self.replace([placeholder(0, 0), *entries])
        elif entries and entries[0].index <= snapshot.index:
            # The term before the first entry is unknown, so that entry becomes the placeholder.
            self.replace([placeholder(entries[0].term, entries[0].index), *entries[1:]])
        else:
            self.replace([placeholder(snapshot.term, snapshot.index), *entries])

    def compact(self, int64_t index):
        """Discard the entries up to and including ``index``. Raises Compacted."""
        if index <= self.offset:
            raise Compacted
        assert index <= self.last(), f"compacting {index} after the last entry {self.last()}"
        self.replace([placeholder(self.find_term(index), index)] + self.stored[index - self.offset + 1 :])

    def snapshot(self):
        return self.snapshot_state


cdef class RaftLog:
    """The log as the protocol sees it: the storage, followed by what is not durable yet."""

    def __init__(self, MemoryStorage storage not None, uint64_t applying_bytes_max=UINT64_MAX):
        self.storage = storage
        self.unstable_entries = []
        self.unstable_offset = storage.last() + 1  # the index of ``unstable_entries[0]``
        self.unstable_in_progress = self.unstable_offset  # the unstable entries below this index are being written
        self.committed = self.applying = self.applied = storage.offset
        self.applying_bytes_max = applying_bytes_max

    @property
    def first_index(self):
        """The first index that can be read."""
        return self.first()

    @property
    def last_index(self):
        """The last index, durable or not."""
        return self.last()

    @property
    def last_term(self):
        return self.term(self.last())

    cdef int64_t first(self) except? -1:
        if self.unstable_snapshot is not None:
            return self.unstable_snapshot.index + 1
        return self.storage.offset + 1

    cdef int64_t last(self) except? -1:
        if self.unstable_entries:
            return self.unstable_offset + len(self.unstable_entries) - 1
        if self.unstable_snapshot is not None:
            return self.unstable_snapshot.index
        return self.storage.last()

    cdef int64_t find_unstable_term(self, int64_t index) except -1:
        if self.unstable_offset <= index < self.unstable_offset + len(self.unstable_entries):
            return term_of(self.unstable_entries[index - self.unstable_offset])
        if index < self.unstable_offset and self.unstable_snapshot is not None and self.unstable_snapshot.index == index:
            return self.unstable_snapshot.term
        return UNAVAILABLE

    cdef int64_t find_term(self, int64_t index) except -1:
        cdef int64_t term = self.find_unstable_term(index)
        if term >= 0:
            return term
        if index < self.first() - 1:
            return COMPACTED
        if index > self.last():
            return UNAVAILABLE
        return self.storage.find_term(index)

    cpdef int64_t term(self, int64_t index) except -1:
        """Return the term of an entry. Raises Compacted, Unavailable."""
        return require_term(self.find_term(index))

    cdef bint match_term(self, int64_t index, int64_t term) except -1:
        return term >= 0 and self.find_term(index) == term

    cpdef list slice(self, int64_t low, int64_t high, uint64_t size_max=UINT64_MAX):
        """Return the entries [low, high), limited in size, but at least one. Raises Compacted."""
        cdef int64_t offset = self.unstable_offset
        cdef list durable
        if low < self.first():
            raise Compacted
        assert high <= self.last() + 1, f"slice [{low},{high}) of a log that ends at {self.last()}"
        if low >= high:
            return []
        if low >= offset:
            return limit_size(self.unstable_entries[low - offset : high - offset], size_max)
        durable = self.storage.entries(low, min(high, offset), size_max)
        if high <= offset or len(durable) < offset - low:
            return durable
        return limit_size(durable + self.unstable_entries[: high - offset], size_max)

    # -- writing

    cdef int64_t append(self, list entries) except -1:
        # Append at least one entry, replacing those that conflict; return the last index.
        cdef int64_t first = index_of(entries[0])
        assert first > self.committed, f"entry {first} would overwrite the committed {self.committed}"
        if first == self.unstable_offset + len(self.unstable_entries):
            self.unstable_entries.extend(entries)
        elif first <= self.unstable_offset:
            self.unstable_entries = entries
            self.unstable_offset = self.unstable_in_progress = first
        else:
            self.unstable_entries[first - self.unstable_offset :] = entries
            self.unstable_in_progress = min(self.unstable_in_progress, first)
        return self.last()

    cdef bint maybe_append(self, int64_t index, int64_t term, tuple entries, int64_t committed) except -1:
        # Append a leader's entries after the entry (index, term). Return False if the log lacks that entry.
        cdef Py_ssize_t position
        if not self.match_term(index, term):
            return False
        for position in range(len(entries)):
            entry = entries[position]
            if not self.match_term(index_of(entry), term_of(entry)):
                assert index_of(entry) > self.committed, f"entry {index_of(entry)} conflicts with the committed {self.committed}"
                self.append(list(entries[position:]))
                break
        self.commit_to(min(committed, index + len(entries)))
        return True

    cdef tuple find_conflict_by_term(self, int64_t index, int64_t term):
        # The last (index, term) at or below index whose term is at most term. The term is 0 if that entry is compacted.
        cdef int64_t local_term
        while index > 0:
            local_term = self.find_term(index)
            if local_term <= term:
                return index, max(local_term, 0)
            index -= 1
        return 0, 0

    cpdef bint is_up_to_date(self, int64_t index, int64_t term) except -1:
        """Whether a log that ends in (index, term) is at least as up to date as this one (Raft 5.4.1)."""
        cdef int64_t last_term = self.term(self.last())
        return term > last_term or (term == last_term and index >= self.last())

    cpdef commit_to(self, int64_t index):
        """Raise the commit index to ``index``. A lower index is ignored."""
        if index > self.committed:
            assert index <= self.last(), f"commit {index} after the last entry {self.last()}"
            self.committed = index

    cpdef bint maybe_commit(self, int64_t index, int64_t term) except -1:
        """Commit up to ``index`` if its entry is of ``term``: a leader counts only entries of its own term (Raft 5.4.2)."""
        if term and index > self.committed and self.match_term(index, term):
            self.commit_to(index)
            return True
        return False

    cdef int restore(self, object snapshot) except -1:
        # Replace the log by a snapshot from the leader. The snapshot is unstable until stable_snapshot_to is called.
        self.committed = snapshot.index
        self.unstable_offset = self.unstable_in_progress = self.committed + 1
        self.unstable_entries = []
        self.unstable_snapshot = snapshot
        self.unstable_snapshot_in_progress = False
        return 0

    # -- persisting unstable entries

    cdef bint has_unwritten_entries(self) except -1:
        return self.unstable_in_progress < self.unstable_offset + len(self.unstable_entries)

    cdef tuple next_unstable_entries(self):
        return tuple(self.unstable_entries[self.unstable_in_progress - self.unstable_offset :]) if self.has_unwritten_entries() else ()

    cdef object next_unstable_snapshot(self):
        return None if self.unstable_snapshot_in_progress else self.unstable_snapshot

    cdef int accept_unstable(self) except -1:
        # Mark all unstable entries and the unstable snapshot as being written.
        if self.unstable_entries:
            self.unstable_in_progress = self.unstable_offset + len(self.unstable_entries)
        if self.unstable_snapshot is not None:
            self.unstable_snapshot_in_progress = True
        return 0

    cpdef stable_to(self, int64_t index, int64_t term):
        """Mark the log as durable up to the entry (index, term). Do nothing if that entry was replaced during the write."""
        if index < self.unstable_offset or self.find_unstable_term(index) != term:
            return
        del self.unstable_entries[: index + 1 - self.unstable_offset]
        self.unstable_offset = index + 1
        self.unstable_in_progress = max(self.unstable_in_progress, self.unstable_offset)

    cdef int stable_snapshot_to(self, int64_t index) except -1:
        if self.unstable_snapshot is not None and self.unstable_snapshot.index == index:
            self.unstable_snapshot = None
            self.unstable_snapshot_in_progress = False
        return 0

    # -- applying committed entries

    cdef int64_t appliable_max(self, bint allow_unstable) noexcept:
        # Return the highest index that may be applied. With allow_unstable, a committed entry need not be durable on this member.
        return self.committed if allow_unstable else min(self.committed, self.unstable_offset - 1)

    cdef bint has_committed_entries(self, bint allow_unstable) noexcept:
        # Nothing is applied while a snapshot waits or too many bytes are being applied.
        return not self.applying_paused and self.unstable_snapshot is None and self.applying < self.appliable_max(allow_unstable)

    cdef tuple next_committed_entries(self, bint allow_unstable):
        if not self.has_committed_entries(allow_unstable):
            return ()
        assert self.applying_bytes < self.applying_bytes_max, f"applying {self.applying_bytes} bytes, yet not paused"
        return tuple(self.slice(self.applying + 1, self.appliable_max(allow_unstable) + 1, self.applying_bytes_max - self.applying_bytes))

    cdef void accept_applying(self, int64_t index, uint64_t size_bytes, bint allow_unstable) noexcept:
        # Record that the entries up to index were handed to the application. Pause if the size limit is reached or has cut them short.
        self.applying = index
        self.applying_bytes += size_bytes
        self.applying_paused = self.applying_bytes >= self.applying_bytes_max or index < self.appliable_max(allow_unstable)

    cdef int applied_to(self, int64_t index, uint64_t size_bytes) except -1:
        assert self.applied <= index <= self.committed, f"applied {index}, was {self.applied}, committed {self.committed}"
        self.applied = index
        self.applying = max(self.applying, index)
        self.applying_bytes -= min(self.applying_bytes, size_bytes)
        self.applying_paused = self.applying_bytes >= self.applying_bytes_max
        return 0
