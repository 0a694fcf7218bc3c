"""The key index of the MVCC store (``revision_store.pyx``). It gives each key a small number, its *slot*. A hash table finds the slot of a
key in O(1), and a B+ tree keeps the keys in order for range reads.

The tree has only two levels, because each level costs a cache miss: leaves of up to 256 keys, and arrays with an entry per leaf. A search
finds the leaf (``leaf_of``), and then the position in it (``position_in``).

Reading a key is a cache miss too, so searches compare *fragments* instead. A fragment is the eight bytes of a key that follow a shared
prefix, as one integer. In a leaf whose keys all start with ``/pods/web-``, the fragment of ``/pods/web-5d78c9869d`` is ``5d78c986``. Keys
are read only if their fragments are equal.

Most keys of a cluster are Events that expire without ever being listed. So a key can be added *unsorted*: it goes into the hash table, and
enters the tree only when a range that may contain it is read.

A deleted key stays in the index, marked as not *live*, for reads at old revisions; compaction removes it. So that a range need not visit
such keys, each leaf has the number of its live keys, and the revision of its last delete. No result depends on hash values.
"""

from cpython.mem cimport PyMem_Calloc, PyMem_Free, PyMem_Malloc, PyMem_Realloc
from cpython.ref cimport Py_DECREF, Py_INCREF, PyObject
from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memmove, memset
from posix.mman cimport MAP_ANON, MAP_FAILED, MAP_PRIVATE, PROT_READ, PROT_WRITE, mmap, munmap

from kubesim._core.memory.arenas cimport prefer_large_pages
from kubesim._core.store.running_sums cimport add_to_sums, invalidate_sums, next_nonzero, sum_before


cdef extern from "Python.h":
    const char* bytes_data "PyBytes_AS_STRING"(PyObject*) noexcept nogil
    Py_ssize_t bytes_size "PyBytes_GET_SIZE"(PyObject*) noexcept nogil
    Py_hash_t hash_of "PyObject_Hash"(object) noexcept  # hashing bytes cannot fail

cdef extern from *:
    """
    #include <stdint.h>
    static inline uint64_t big_endian(const uint8_t *b) {  /* compilers make one load and one swap of it */
        return (uint64_t)b[0] << 56 | (uint64_t)b[1] << 48 | (uint64_t)b[2] << 40 | (uint64_t)b[3] << 32
             | (uint64_t)b[4] << 24 | (uint64_t)b[5] << 16 | (uint64_t)b[6] << 8 | (uint64_t)b[7];
    }
    """
    uint64_t big_endian(const uint8_t* eight) noexcept nogil


cdef enum:
    SLOT_MAX = 0x7FFFFFFF
    MAPPED_ENTRIES_MIN = 16384  # hash tables of at least this size are allocated with mmap; shrinks to 32
    LEAF_SMALL = 64  # a leaf with fewer keys is merged with a neighbour, if they have at most MERGED_MAX keys together; shrinks to 8
    MERGED_MAX = 192  # shrinks to 24


cdef inline int compare(const char* a, Py_ssize_t a_size, const char* b, Py_ssize_t b_size) noexcept nogil:
    cdef int order = memcmp(a, b, a_size if a_size < b_size else b_size)
    if order:
        return order
    return (a_size > b_size) - (a_size < b_size)  # 1, 0 or -1: a key sorts after its own prefix


cdef inline bint is_below(bytes key, bytes other) noexcept:
    cdef PyObject* left = <PyObject*> key
    cdef PyObject* right = <PyObject*> other
    return compare(bytes_data(left), bytes_size(left), bytes_data(right), bytes_size(right)) < 0


cdef inline uint64_t fragment_at(const char* key_data, Py_ssize_t size, Py_ssize_t offset) noexcept nogil:
    """The eight bytes at ``offset`` as a big-endian integer, so that integers order as the bytes do."""
    cdef uint8_t part[8]
    cdef Py_ssize_t left = size - offset
    if left >= 8:
        memcpy(part, key_data + offset, 8)
    else:
        memset(part, 0, 8)
        if left > 0:
            memcpy(part, key_data + offset, left)
    return big_endian(part)


cdef inline Py_ssize_t lower_bound(const uint64_t* fragments, Py_ssize_t count, uint64_t target) noexcept nogil:
    """Return how many of the sorted ``fragments`` are less than ``target``."""
    cdef Py_ssize_t low = 0, half
    while count > 1:
        half = count >> 1
        low += half * (fragments[low + half - 1] < target)  # multiplying by 0 or 1 avoids a branch, which would be mispredicted
        count -= half
    return low + (count == 1 and fragments[low] < target)


cdef inline Py_ssize_t end_of_equal(const uint64_t* fragments, Py_ssize_t count, Py_ssize_t start, uint64_t target) noexcept nogil:
    """Return the index after the last of the sorted ``fragments`` that equals ``target``. The first such one is at ``start``."""
    if target == <uint64_t> -1:  # the largest value, for which target + 1 would overflow
        return count
    return start + lower_bound(fragments + start, count - start, target + 1)


cdef inline Py_ssize_t count_in_lower_groups(
    const uint64_t* fragments, Py_ssize_t count, uint64_t target, int group_size, int group_count
) noexcept nogil:
    """Split the sorted ``fragments`` into groups, and count the fragments in the full groups that lie entirely below ``target``.

    The loop has no branches and its loads do not depend on one another, so their cache misses overlap.
    """
    cdef Py_ssize_t found = 0
    cdef int group, group_end
    for group in range(group_count):
        group_end = group_size * group + group_size
        found += group_size * ((group_end <= count) & (fragments[group_end - 1] < target))
    return found


cdef inline Py_ssize_t lower_bound_in_leaf(const uint64_t* fragments, Py_ssize_t count, uint64_t target) noexcept nogil:
    """Like ``lower_bound``, for a leaf that is not in the CPU's cache: three rounds of cache misses, where bisection has five.

    The rounds narrow the position down to a group of 32 fragments, then to a group of 8, and then to one fragment.
    """
    cdef Py_ssize_t low = count_in_lower_groups(fragments, count, target, 32, LEAF_MAX // 32)
    if low == LEAF_MAX:
        return low
    # The last two arguments are the size and the number of groups. Of 4 groups of 8, and then 8 groups of 1, the last needs no test.
    low += count_in_lower_groups(fragments + low, count - low, target, 8, 3)
    return low + count_in_lower_groups(fragments + low, count - low, target, 1, 7)


cdef inline Py_ssize_t common_prefix_size(PyObject* key, PyObject* other) noexcept nogil:
    cdef Py_ssize_t size = min(bytes_size(key), bytes_size(other)), shared = 0
    while shared < size and bytes_data(key)[shared] == bytes_data(other)[shared]:
        shared += 1
    return shared


cdef inline bint shares_prefix(PyObject* key, PyObject* other, Py_ssize_t prefix_size) noexcept nogil:
    """Return whether ``key`` starts with the first ``prefix_size`` bytes of ``other``."""
    return bytes_size(key) >= prefix_size and memcmp(bytes_data(key), bytes_data(other), prefix_size) == 0


cdef void* resized(void* block, Py_ssize_t size) except NULL:
    cdef void* moved = PyMem_Realloc(block, size)
    if moved is NULL:
        raise MemoryError
    return moved


cdef Entry* new_table(Py_ssize_t size) except NULL:
    """Allocate an empty hash table. A large one uses mmap, because malloc would retain the outgrown tables and double the memory."""
    cdef void* table
    if size < MAPPED_ENTRIES_MIN:
        table = PyMem_Calloc(size, sizeof(Entry))
    else:
        table = mmap(NULL, size * sizeof(Entry), PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANON, -1, 0)
    if table is NULL or table is MAP_FAILED:
        raise MemoryError
    prefer_large_pages(table, size * sizeof(Entry))
    return <Entry*> table


cdef void free_table(Entry* table, Py_ssize_t size) noexcept:
    if size < MAPPED_ENTRIES_MIN:
        PyMem_Free(table)
    else:
        munmap(table, size * sizeof(Entry))


cdef inline void add_live(KeyIndex index, Py_ssize_t leaf_index, int32_t change) noexcept:
    """Change the number of live keys of a leaf."""
    index.leaf_live_count[leaf_index] += change
    add_to_sums(&index.live_sums, leaf_index, change)


cdef class KeyIndex:
    """Maps keys to slots, by hash and in order. Not thread-safe. The caller ensures that keys are non-empty ``bytes``."""

    def __cinit__(self):
        self.keys = NULL
        self.live = NULL
        self.unsorted = self.unsorted_at = NULL
        self.table = NULL
        self.leaves = NULL
        self.first_key = NULL
        self.first_fragment = NULL
        self.leaf_live_count = NULL
        self.live_sums.nodes = NULL
        self.leaf_last_delete = NULL
        self.slot_count = self.slot_capacity = self.free_count = 0
        self.leaf_count = self.leaf_capacity = self.leaf_hint = self.prefix_size = 0
        self.table_size = 0
        self.grow_table()

    def __dealloc__(self):
        cdef Py_ssize_t i
        for i in range(self.slot_count):
            if self.keys[i] is not NULL:
                Py_DECREF(<object> self.keys[i])
        for i in range(self.leaf_count):
            PyMem_Free(self.leaves[i])
        PyMem_Free(self.keys)
        PyMem_Free(self.live)
        PyMem_Free(self.unsorted)
        PyMem_Free(self.unsorted_at)
        free_table(self.table, self.table_size)
        PyMem_Free(self.leaves)
        PyMem_Free(self.first_key)
        PyMem_Free(self.first_fragment)
        PyMem_Free(self.leaf_live_count)
        PyMem_Free(self.live_sums.nodes)
        PyMem_Free(self.leaf_last_delete)

    # -- by hash: open addressing, linear probes, at most 2/3 full

    cdef Entry* find(self, object key) noexcept:
        """Return the entry of ``key``, or NULL if there is none. The pointer is valid until a key is added or removed. O(1)."""
        cdef uint32_t hash = <uint32_t> hash_of(key)
        cdef Py_ssize_t mask = self.table_size - 1  # the size is a power of two, so ``& mask`` is modulo the size
        cdef Py_ssize_t at = hash & mask
        cdef Py_ssize_t size = bytes_size(<PyObject*> key)
        cdef Entry* entry = &self.table[at]
        while entry.key is not NULL:
            if entry.hash == hash and (entry.key == <PyObject*> key or (
                bytes_size(entry.key) == size and memcmp(bytes_data(entry.key), bytes_data(<PyObject*> key), size) == 0
            )):
                return entry
            at = (at + 1) & mask
            entry = &self.table[at]
        return NULL

    cdef Py_ssize_t add(self, object key, object newest, bint is_unsorted) except -1:
        """Add a new key as live, and return its slot. O(log n), or O(1) with ``is_unsorted``, which defers its insertion into the tree.

        ``newest`` is the key's newest record. The hash table keeps a borrowed reference to it.
        """
        cdef Py_ssize_t slot
        cdef Entry entry
        if self.free_count == 0 and self.slot_count == self.slot_capacity:
            self.grow_slots()
        if is_unsorted and self.unsorted_count == self.unsorted_capacity:
            self.unsorted = <uint32_t*> resized(self.unsorted, self.slot_capacity * sizeof(uint32_t))
            self.unsorted_capacity = self.slot_capacity
        if 3 * (self.key_count() + 1) > 2 * self.table_size:  # it would be more than 2/3 full
            self.grow_table()
        if self.free_count:  # reuse a slot; the free slots form a linked list through ``unsorted_at``
            self.free_count -= 1
            slot = self.free_slot
            self.free_slot = self.unsorted_at[slot]
        else:
            slot = self.slot_count
            self.slot_count += 1
        Py_INCREF(key)
        self.keys[slot] = <PyObject*> key
        self.live[slot] = 1
        self.live_count += 1
        entry.key = <PyObject*> key
        entry.newest = <PyObject*> newest
        entry.hash = <uint32_t> hash_of(key)
        entry.slot = <uint32_t> slot
        self.table_insert(entry)
        if is_unsorted:
            self.unsorted_insert(slot)
        else:
            self.tree_insert(slot)
        return slot

    cdef void set_live(self, Py_ssize_t slot, bint live, int64_t revision) noexcept:
        """Set whether the key exists from ``revision`` on. Deletes must come in the order of their revisions. O(log n)."""
        cdef PyObject* key = self.keys[slot]
        cdef Py_ssize_t leaf_index
        if not live:
            self.last_delete = revision
        if not self.unsorted_at[slot]:  # the key is in the tree
            leaf_index = self.leaf_of(bytes_data(key), bytes_size(key))
            add_live(self, leaf_index, <int32_t> live - self.live[slot])
            if not live:
                self.leaf_last_delete[leaf_index] = revision
        self.live_count += <int32_t> live - self.live[slot]
        self.live[slot] = live

    cdef int remove(self, Py_ssize_t slot) except -1:
        """Remove the key of ``slot``. O(log n)."""
        cdef object key = <object> self.keys[slot]
        if self.unsorted_at[slot]:
            self.unsorted_remove(slot)
        else:
            self.tree_remove(slot)
        self.live_count -= self.live[slot]
        self.table_remove(<uint32_t> hash_of(key), slot)
        self.keys[slot] = NULL
        self.live[slot] = 0
        Py_DECREF(key)
        self.unsorted_at[slot] = self.free_slot  # push the slot on the free list, which is linked through ``unsorted_at``
        self.free_slot = <uint32_t> slot
        self.free_count += 1
        return 0

    cdef Py_ssize_t key_count(self) noexcept:
        """All keys, live or not."""
        return self.slot_count - self.free_count

    cdef void table_insert(self, Entry entry) noexcept:
        cdef Py_ssize_t mask = self.table_size - 1
        cdef Py_ssize_t at = entry.hash & mask
        while self.table[at].key is not NULL:
            at = (at + 1) & mask
        self.table[at] = entry

    cdef void table_remove(self, uint32_t hash, Py_ssize_t slot) noexcept:
        """Backward-shift deletion: later entries of the probe sequence move up, so that no search stops early."""
        cdef Py_ssize_t mask = self.table_size - 1
        cdef Py_ssize_t hole = hash & mask
        cdef Py_ssize_t at, distance_from_home, distance_from_hole
        while self.table[hole].slot != slot or self.table[hole].key is NULL:
            hole = (hole + 1) & mask
        at = (hole + 1) & mask
        while self.table[at].key is not NULL:
            # An entry may move back into the hole, unless that is before its home position (hash & mask). Distances wrap around.
            distance_from_home = (at - <Py_ssize_t> self.table[at].hash) & mask
            distance_from_hole = (at - hole) & mask
            if distance_from_home >= distance_from_hole:
                self.table[hole] = self.table[at]
                hole = at
            at = (at + 1) & mask
        self.table[hole].key = NULL

    cdef int grow_table(self) except -1:
        cdef Py_ssize_t old_size = self.table_size
        cdef Py_ssize_t size = 2 * old_size if old_size else 16
        cdef Entry* old = self.table
        self.table = new_table(size)
        self.table_size = size
        cdef Py_ssize_t i
        for i in range(old_size):
            if old[i].key is not NULL:
                self.table_insert(old[i])
        free_table(old, old_size)
        return 0

    cdef int grow_slots(self) except -1:
        cdef Py_ssize_t size = self.slot_capacity + (self.slot_capacity >> 1) + 16
        if size > SLOT_MAX:
            raise MemoryError(f"a store holds at most {SLOT_MAX} keys")
        self.keys = <PyObject**> resized(self.keys, size * sizeof(PyObject*))
        self.live = <uint8_t*> resized(self.live, size)
        self.unsorted_at = <uint32_t*> resized(self.unsorted_at, size * sizeof(uint32_t))
        self.slot_capacity = size
        return 0

    # -- unsorted keys

    cdef int sort_range(self, bytes start, bytes stop) except -1:
        """Move the unsorted keys into the tree if any of them may lie in [start, stop). A ``stop`` of None is no limit."""
        if not self.unsorted_count or is_below(self.unsorted_max, start):
            return 0
        if stop is not None and not is_below(self.unsorted_min, stop):
            return 0
        while self.unsorted_count:
            self.tree_insert(self.unsorted[self.unsorted_count - 1])
            self.unsorted_count -= 1
        return 0

    cdef void unsorted_insert(self, Py_ssize_t slot) noexcept:
        cdef bytes key = <bytes> self.keys[slot]
        if not self.unsorted_count or is_below(key, self.unsorted_min):
            self.unsorted_min = key
        if not self.unsorted_count or is_below(self.unsorted_max, key):
            self.unsorted_max = key
        self.unsorted[self.unsorted_count] = <uint32_t> slot
        self.unsorted_count += 1
        self.unsorted_at[slot] = <uint32_t> self.unsorted_count  # its index plus one, since 0 means that a key is in the tree

    cdef void unsorted_remove(self, Py_ssize_t slot) noexcept:
        """Remove a slot from ``unsorted``, and fill the gap with the last one."""
        cdef uint32_t last = self.unsorted[self.unsorted_count - 1]
        self.unsorted[self.unsorted_at[slot] - 1] = last
        self.unsorted_at[last] = self.unsorted_at[slot]
        self.unsorted_count -= 1

    # -- the tree

    cdef Cursor end(self) noexcept:
        """The position after the last key."""
        cdef Cursor cursor
        cursor.leaf = self.leaf_count
        cursor.position = 0
        return cursor

    cdef Cursor following(self, Cursor cursor) noexcept:
        """The position after that of a key."""
        if cursor.position + 1 < self.leaves[cursor.leaf].count:
            return Cursor(leaf=cursor.leaf, position=cursor.position + 1)
        return Cursor(leaf=cursor.leaf + 1, position=0)

    cdef Cursor seek(self, const char* key_data, Py_ssize_t size) noexcept:
        """Return the position of the first key that is not below the given one. O(log n)."""
        cdef Cursor cursor
        if self.leaf_count == 0:
            return self.end()
        cursor.leaf = self.leaf_of(key_data, size)
        cursor.position = self.position_in(cursor.leaf, key_data, size)
        if cursor.position == self.leaves[cursor.leaf].count:
            cursor.leaf += 1
            cursor.position = 0
        return cursor

    cdef Py_ssize_t live_between(self, Cursor start, Cursor stop) noexcept:
        """Count the live keys in [start, stop). O(log n), and a walk through at most two leaves."""
        cdef Py_ssize_t total
        if start.leaf > stop.leaf or (start.leaf == stop.leaf and start.position >= stop.position):
            return 0
        if start.leaf == stop.leaf:
            return self.count_live(self.leaves[start.leaf], start.position, stop.position)
        total = sum_before(&self.live_sums, self.leaf_live_count, stop.leaf)
        total -= sum_before(&self.live_sums, self.leaf_live_count, start.leaf)
        if start.position:
            total -= self.count_live(self.leaves[start.leaf], 0, start.position)
        if stop.position:
            total += self.count_live(self.leaves[stop.leaf], 0, stop.position)
        return total

    cdef Py_ssize_t next_live_leaf(self, Py_ssize_t start, Py_ssize_t stop) noexcept:
        """Return the first of the leaves [start, stop) that has a live key, or else ``stop``. O(log n)."""
        return next_nonzero(&self.live_sums, self.leaf_live_count, start, stop)

    cdef int32_t count_live(self, Leaf* leaf, Py_ssize_t start, Py_ssize_t stop) noexcept:
        cdef int32_t total = 0
        cdef Py_ssize_t i
        for i in range(start, stop):
            total += self.live[leaf.slot[i]]
        return total

    cdef Py_ssize_t leaf_of(self, const char* key_data, Py_ssize_t size) noexcept:
        """Return the leaf in which a key belongs: the last one whose first key is not above it, or else leaf 0."""
        cdef Py_ssize_t low, high, middle, hint
        if self.leaf_count <= 1:
            return 0

        # 1. A key that lacks the prefix of the leaves' first keys sorts before or after all of them.
        cdef int order = memcmp(key_data, bytes_data(self.first_key[0]), min(size, self.prefix_size))
        if order or size < self.prefix_size:
            return self.leaf_count - 1 if order > 0 else 0

        # 2. Search the fragments. The goal is to make ``low`` the first leaf that begins after the key.
        cdef uint64_t fragment = fragment_at(key_data, size, self.prefix_size)
        low = lower_bound(self.first_fragment, self.leaf_count, fragment)
        if low == self.leaf_count or self.first_fragment[low] != fragment:
            return low - 1 if low else 0

        # 3. The leaves [low, high) have an equal fragment, so compare whole keys. Try the previous result first, because neighbouring
        # keys are often written in a row.
        high = end_of_equal(self.first_fragment, self.leaf_count, low, fragment)
        hint = self.leaf_hint
        if low <= hint < high:
            if self.begins_after(hint, key_data, size):
                high = hint
            else:
                low = hint + 1
                if low < high and self.begins_after(low, key_data, size):
                    high = low
        while low < high:
            middle = (low + high) >> 1
            if self.begins_after(middle, key_data, size):
                high = middle
            else:
                low = middle + 1
        self.leaf_hint = low - 1
        return low - 1 if low else 0

    cdef bint begins_after(self, Py_ssize_t leaf_index, const char* key_data, Py_ssize_t size) noexcept:
        cdef PyObject* key = self.first_key[leaf_index]
        return compare(bytes_data(key), bytes_size(key), key_data, size) > 0

    cdef PyObject* key_with_prefix(self, Py_ssize_t leaf_index) noexcept:
        """Return a key that has the leaf's prefix: if possible the first key of the index, which is in the CPU's cache."""
        return self.first_key[leaf_index if self.leaves[leaf_index].prefix_size > self.prefix_size else 0]

    cdef Py_ssize_t position_in(self, Py_ssize_t leaf_index, const char* key_data, Py_ssize_t size) noexcept:
        """Return how many keys of a leaf are below the given key. The three steps are those of ``leaf_of``."""
        cdef Leaf* leaf = self.leaves[leaf_index]
        cdef PyObject* key = self.key_with_prefix(leaf_index)
        cdef Py_ssize_t low, high, middle
        cdef int order
        cdef uint64_t fragment
        order = memcmp(key_data, bytes_data(key), min(size, leaf.prefix_size))
        if order or size < leaf.prefix_size:
            return leaf.count if order > 0 else 0
        fragment = fragment_at(key_data, size, leaf.prefix_size)
        low = lower_bound_in_leaf(leaf.fragment, leaf.count, fragment)
        if low == leaf.count or leaf.fragment[low] != fragment:
            return low
        high = end_of_equal(leaf.fragment, leaf.count, low, fragment)
        while low < high:  # these keys have an equal fragment, so compare them in full
            middle = (low + high) >> 1
            key = self.keys[leaf.slot[middle]]
            if compare(bytes_data(key), bytes_size(key), key_data, size) < 0:
                low = middle + 1
            else:
                high = middle
        return low

    cdef int tree_insert(self, Py_ssize_t slot) except -1:
        """Insert a slot, whose key is set, into the tree."""
        cdef PyObject* key = self.keys[slot]
        cdef const char* key_data = bytes_data(key)
        cdef Py_ssize_t size = bytes_size(key), leaf_index, position
        cdef Leaf* leaf
        if self.leaf_count + 2 > self.leaf_capacity:
            self.grow_leaves()
        if self.leaf_count == 0:
            self.split(-1, 0)  # insert an empty leaf after index -1, which creates leaf 0
        leaf_index = self.leaf_of(key_data, size)
        leaf = self.leaves[leaf_index]
        position = self.position_in(leaf_index, key_data, size) if leaf.count else 0
        if leaf.count == LEAF_MAX:
            # An insert after the last key starts an empty leaf, so that ascending names, such as those of Events, fill their leaves.
            self.split(leaf_index, LEAF_MAX if position == LEAF_MAX else LEAF_MAX // 2)
            if position > LEAF_MAX // 2:  # the key belongs in the new leaf
                position -= leaf.count
                leaf_index += 1
                leaf = self.leaves[leaf_index]
        memmove(&leaf.slot[position + 1], &leaf.slot[position], (leaf.count - position) * sizeof(uint32_t))
        memmove(&leaf.fragment[position + 1], &leaf.fragment[position], (leaf.count - position) * sizeof(uint64_t))
        leaf.slot[position] = <uint32_t> slot
        leaf.count += 1
        self.unsorted_at[slot] = 0
        if self.live[slot]:
            add_live(self, leaf_index, 1)
        else:  # it was deleted while it was unsorted
            self.leaf_last_delete[leaf_index] = self.last_delete
        if leaf.count > 1 and shares_prefix(key, self.key_with_prefix(leaf_index), leaf.prefix_size):
            leaf.fragment[position] = fragment_at(key_data, size, leaf.prefix_size)
        else:  # the leaf's prefix changes
            self.recompute_fragments(leaf)
        if position == 0:
            self.set_first(leaf_index, key)
        return 0

    cdef int split(self, Py_ssize_t leaf_index, Py_ssize_t keep) except -1:
        """Insert a new leaf after ``leaf_index``. The old leaf keeps its first ``keep`` keys, and the rest move to the new one."""
        cdef Leaf* new = <Leaf*> PyMem_Malloc(sizeof(Leaf))
        if new is NULL:
            raise MemoryError
        cdef Py_ssize_t new_index = leaf_index + 1, later_count = self.leaf_count - new_index
        cdef Leaf* old
        new.count = 0
        new.prefix_size = 0
        memmove(&self.leaves[new_index + 1], &self.leaves[new_index], later_count * sizeof(Leaf*))
        memmove(&self.first_key[new_index + 1], &self.first_key[new_index], later_count * sizeof(PyObject*))
        memmove(&self.first_fragment[new_index + 1], &self.first_fragment[new_index], later_count * sizeof(uint64_t))
        memmove(&self.leaf_live_count[new_index + 1], &self.leaf_live_count[new_index], later_count * sizeof(int32_t))
        memmove(&self.leaf_last_delete[new_index + 1], &self.leaf_last_delete[new_index], later_count * sizeof(int64_t))
        self.leaves[new_index] = new
        self.leaf_live_count[new_index] = 0
        self.leaf_last_delete[new_index] = 0
        invalidate_sums(&self.live_sums, max(leaf_index, 0))
        self.leaf_count += 1
        if leaf_index < 0 or keep == LEAF_MAX:  # the new leaf starts empty
            return 0
        old = self.leaves[leaf_index]
        new.count = <int32_t> (old.count - keep)
        new.prefix_size = old.prefix_size
        memcpy(new.slot, &old.slot[keep], new.count * sizeof(uint32_t))
        memcpy(new.fragment, &old.fragment[keep], new.count * sizeof(uint64_t))
        old.count = <int32_t> keep
        self.set_first(new_index, self.keys[new.slot[0]])
        self.leaf_live_count[new_index] = self.count_live(new, 0, new.count)
        self.leaf_live_count[leaf_index] -= self.leaf_live_count[new_index]
        self.leaf_last_delete[new_index] = self.leaf_last_delete[leaf_index]
        self.maybe_recompute_fragments(new)
        self.maybe_recompute_fragments(old)
        return 0

    cdef void tree_remove(self, Py_ssize_t slot) noexcept:
        cdef PyObject* key = self.keys[slot]
        cdef Py_ssize_t leaf_index = self.leaf_of(bytes_data(key), bytes_size(key))
        cdef Leaf* leaf = self.leaves[leaf_index]
        cdef Py_ssize_t position = self.position_in(leaf_index, bytes_data(key), bytes_size(key))
        leaf.count -= 1
        if self.live[slot]:
            add_live(self, leaf_index, -1)
        memmove(&leaf.slot[position], &leaf.slot[position + 1], (leaf.count - position) * sizeof(uint32_t))
        memmove(&leaf.fragment[position], &leaf.fragment[position + 1], (leaf.count - position) * sizeof(uint64_t))
        if leaf.count == 0:
            self.drop_leaf(leaf_index)
            return
        if position == 0:
            self.set_first(leaf_index, self.keys[leaf.slot[0]])
        if leaf.count < LEAF_SMALL:
            self.merge_small(leaf_index)

    cdef void merge_small(self, Py_ssize_t leaf_index) noexcept:
        """Merge a small leaf with a neighbour, if the merged leaf would be at most three quarters full."""
        cdef Py_ssize_t left_index = leaf_index
        cdef Leaf* left
        cdef Leaf* right
        if left_index + 1 == self.leaf_count or self.leaves[left_index].count + self.leaves[left_index + 1].count > MERGED_MAX:
            left_index -= 1  # the next leaf does not qualify, so try the previous one
            if left_index < 0 or self.leaves[left_index].count + self.leaves[left_index + 1].count > MERGED_MAX:
                return
        left = self.leaves[left_index]
        right = self.leaves[left_index + 1]
        memcpy(&left.slot[left.count], right.slot, right.count * sizeof(uint32_t))
        left.count += right.count
        add_live(self, left_index, self.leaf_live_count[left_index + 1])
        self.leaf_last_delete[left_index] = max(self.leaf_last_delete[left_index], self.leaf_last_delete[left_index + 1])
        self.drop_leaf(left_index + 1)
        self.recompute_fragments(left)

    cdef void drop_leaf(self, Py_ssize_t leaf_index) noexcept:
        cdef Py_ssize_t later_count = self.leaf_count - leaf_index - 1
        PyMem_Free(self.leaves[leaf_index])
        memmove(&self.leaves[leaf_index], &self.leaves[leaf_index + 1], later_count * sizeof(Leaf*))
        memmove(&self.first_key[leaf_index], &self.first_key[leaf_index + 1], later_count * sizeof(PyObject*))
        memmove(&self.first_fragment[leaf_index], &self.first_fragment[leaf_index + 1], later_count * sizeof(uint64_t))
        memmove(&self.leaf_live_count[leaf_index], &self.leaf_live_count[leaf_index + 1], later_count * sizeof(int32_t))
        memmove(&self.leaf_last_delete[leaf_index], &self.leaf_last_delete[leaf_index + 1], later_count * sizeof(int64_t))
        invalidate_sums(&self.live_sums, leaf_index)
        self.leaf_count -= 1

    cdef void maybe_recompute_fragments(self, Leaf* leaf) noexcept:
        """Recompute a leaf's fragments if their first four bytes are all equal, so that its prefix can grow.

        The condition is rarely met, which matters because recomputing reads every key.
        """
        if leaf.fragment[0] >> 32 == leaf.fragment[leaf.count - 1] >> 32:  # they are sorted, so the first and the last suffice
            self.recompute_fragments(leaf)

    cdef void recompute_fragments(self, Leaf* leaf) noexcept:
        """Recompute the leaf's shared prefix, from its first and last key, and all its fragments."""
        cdef PyObject* key
        cdef Py_ssize_t i
        leaf.prefix_size = <int32_t> common_prefix_size(self.keys[leaf.slot[0]], self.keys[leaf.slot[leaf.count - 1]])
        for i in range(leaf.count):
            key = self.keys[leaf.slot[i]]
            leaf.fragment[i] = fragment_at(bytes_data(key), bytes_size(key), leaf.prefix_size)

    cdef void set_first(self, Py_ssize_t leaf_index, PyObject* key) noexcept:
        """Set the first key of a leaf. The first keys of all other leaves must already be set."""
        cdef PyObject* other = self.first_key[0 if leaf_index else self.leaf_count - 1]  # the first key of any other leaf
        self.first_key[leaf_index] = key
        if self.leaf_count > 1 and shares_prefix(key, other, self.prefix_size):
            self.first_fragment[leaf_index] = fragment_at(bytes_data(key), bytes_size(key), self.prefix_size)
        else:
            self.recompute_first_fragments()

    cdef void recompute_first_fragments(self) noexcept:
        """Recompute the prefix that the first keys share, and their fragments."""
        cdef PyObject* key
        cdef Py_ssize_t i
        self.prefix_size = common_prefix_size(self.first_key[0], self.first_key[self.leaf_count - 1])
        for i in range(self.leaf_count):
            key = self.first_key[i]
            self.first_fragment[i] = fragment_at(bytes_data(key), bytes_size(key), self.prefix_size)

    cdef int grow_leaves(self) except -1:
        cdef Py_ssize_t size = self.leaf_capacity + (self.leaf_capacity >> 1) + 8
        self.leaves = <Leaf**> resized(self.leaves, size * sizeof(Leaf*))
        self.first_key = <PyObject**> resized(self.first_key, size * sizeof(PyObject*))
        self.first_fragment = <uint64_t*> resized(self.first_fragment, size * sizeof(uint64_t))
        self.leaf_live_count = <int32_t*> resized(self.leaf_live_count, size * sizeof(int32_t))
        self.live_sums.nodes = <int32_t*> resized(self.live_sums.nodes, (size + 1) * sizeof(int32_t))
        self.leaf_last_delete = <int64_t*> resized(self.leaf_last_delete, size * sizeof(int64_t))
        self.leaf_capacity = size
        if self.leaf_count:
            self.recompute_first_fragments()  # the shared prefix may have grown since keys were removed
        return 0

    def check(self):
        """Verify every invariant of the index. Raises AssertionError. O(n)."""
        cdef Py_ssize_t i, j, seen = 0, live_total = 0
        cdef Leaf* leaf
        cdef Entry* entry
        cdef bytes previous_key = b""
        for i in range(self.leaf_count):
            leaf = self.leaves[i]
            assert 0 < leaf.count <= LEAF_MAX, f"leaf {i} holds {leaf.count} keys"
            assert self.first_key[i] == self.keys[leaf.slot[0]], f"leaf {i} does not begin with its first key"
            check_fragment(<bytes> self.first_key[i], <bytes> self.first_key[0], self.prefix_size, self.first_fragment[i])
            assert self.leaf_live_count[i] == self.count_live(leaf, 0, leaf.count), f"leaf {i} miscounts its live keys"
            live_total += self.leaf_live_count[i]
            if i < self.live_sums.valid_count:  # reading further would build the sums, which a check must not do
                assert sum_before(&self.live_sums, self.leaf_live_count, i + 1) == live_total, f"the sum up to leaf {i} is wrong"
            for j in range(leaf.count):
                key = <bytes> self.keys[leaf.slot[j]]
                assert previous_key < key, f"keys out of order: {previous_key!r} before {key!r}"
                check_fragment(key, <bytes> self.first_key[i], leaf.prefix_size, leaf.fragment[j])
                entry = self.find(key)
                assert entry is not NULL and entry.slot == leaf.slot[j], f"{key!r} is not found by its hash"
                assert not self.unsorted_at[leaf.slot[j]], f"{key!r} is both in the tree and unsorted"
                previous_key = key
                seen += 1
        for i in range(self.unsorted_count):
            key = <bytes> self.keys[self.unsorted[i]]
            assert self.unsorted_at[self.unsorted[i]] == i + 1, f"the unsorted {key!r} has a wrong index"
            assert self.unsorted_min <= key <= self.unsorted_max, f"the unsorted {key!r} is out of bounds"
            seen += 1
        assert self.live_count == sum(self.live[i] for i in range(self.slot_count)), "the live keys are miscounted"
        assert seen == self.key_count(), f"{seen} keys in order or unsorted, {self.key_count()} by hash"
        assert seen == sum(1 for i in range(self.table_size) if self.table[i].key is not NULL), "the hash table has entries without a key"
        j = self.free_slot
        for i in range(self.free_count):
            assert self.keys[j] is NULL, "a free slot has a key"
            j = self.unsorted_at[j]


cdef int check_fragment(bytes key, bytes first, Py_ssize_t shared, uint64_t fragment) except -1:
    assert key[:shared] == first[:shared], f"{key!r} does not begin with the {shared} bytes of {first!r}"
    assert fragment == int.from_bytes(key[shared : shared + 8].ljust(8, b"\0"), "big"), f"fragment of {key!r}"
    return 0
