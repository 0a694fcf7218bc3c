"""The key index of the MVCC store: a hash table and a two-level B+ tree over the same keys.

Each key has a small number, its *slot*. A key is *live* unless it is deleted at the newest revision. A key's *fragment* is the eight bytes
that follow a common prefix, as an integer; searches compare fragments instead of keys. An *unsorted* key is in the hash table, but not yet
in the tree.
"""

from cpython.ref cimport PyObject
from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t, uint64_t

from kubesim._core.store.running_sums cimport RunningSums

cdef enum:
    LEAF_MAX = 256  # a multiple of 32, the largest group of a search in a leaf; shrinks to 32

ctypedef struct Leaf:
    int32_t count
    int32_t prefix_size             # length of the prefix that all its keys share
    uint64_t fragment[LEAF_MAX]     # each key's next eight bytes, big-endian, padded with zeros
    uint32_t slot[LEAF_MAX]

ctypedef struct Entry:              # a hash table entry; it has both pointers so that the CPU fetches the key and the record in parallel
    PyObject* key                   # borrowed from keys; NULL: empty
    PyObject* newest                # the key's newest record, borrowed from the store
    uint32_t hash                   # the low 32 bits of the key's hash
    uint32_t slot

ctypedef struct Cursor:             # a position in the tree; (leaf_count, 0) is the end
    Py_ssize_t leaf
    Py_ssize_t position

cdef class KeyIndex:
    cdef PyObject** keys            # slot -> the key, an owned bytes object; NULL: a free slot
    cdef uint8_t* live              # slot -> 1 if the key exists at the newest revision
    cdef uint32_t free_slot         # the head of the free list; for a free slot, unsorted_at holds the next free slot
    cdef Py_ssize_t slot_count      # slots in use or free
    cdef Py_ssize_t slot_capacity   # the allocated length of the arrays by slot
    cdef Py_ssize_t free_count
    cdef Py_ssize_t live_count

    cdef uint32_t* unsorted         # the slots that are not in the tree yet
    cdef uint32_t* unsorted_at      # slot -> 1 + its index in unsorted; 0: it is in the tree
    cdef Py_ssize_t unsorted_count
    cdef Py_ssize_t unsorted_capacity
    cdef bytes unsorted_min         # a lower and an upper bound of the unsorted keys
    cdef bytes unsorted_max

    cdef Entry* table
    cdef Py_ssize_t table_size

    cdef Leaf** leaves
    cdef PyObject** first_key       # leaf -> its first key, borrowed from keys
    cdef uint64_t* first_fragment   # leaf -> the fragment of its first key
    cdef Py_ssize_t prefix_size     # length of the prefix that all first keys share
    cdef int32_t* leaf_live_count   # leaf -> the number of its live keys
    cdef RunningSums live_sums      # of leaf_live_count
    cdef int64_t* leaf_last_delete  # leaf -> a revision after which none of its keys was deleted
    cdef int64_t last_delete        # the same for all keys
    cdef Py_ssize_t leaf_count
    cdef Py_ssize_t leaf_capacity   # the allocated length of the arrays by leaf
    cdef Py_ssize_t leaf_hint       # the result of an earlier leaf_of, which is tried first

    cdef Entry* find(self, object key) noexcept
    cdef Py_ssize_t add(self, object key, object newest, bint is_unsorted) except -1
    cdef int sort_range(self, bytes start, bytes stop) except -1
    cdef void set_live(self, Py_ssize_t slot, bint live, int64_t revision) noexcept
    cdef int remove(self, Py_ssize_t slot) except -1
    cdef Cursor seek(self, const char* key_data, Py_ssize_t size) noexcept
    cdef Cursor end(self) noexcept
    cdef Cursor following(self, Cursor cursor) noexcept
    cdef Py_ssize_t live_between(self, Cursor start, Cursor stop) noexcept
    cdef Py_ssize_t next_live_leaf(self, Py_ssize_t start, Py_ssize_t stop) noexcept
    cdef Py_ssize_t key_count(self) noexcept

    cdef void unsorted_insert(self, Py_ssize_t slot) noexcept
    cdef void unsorted_remove(self, Py_ssize_t slot) noexcept
    cdef int grow_slots(self) except -1
    cdef int grow_table(self) except -1
    cdef int grow_leaves(self) except -1
    cdef void table_insert(self, Entry entry) noexcept
    cdef void table_remove(self, uint32_t hash, Py_ssize_t slot) noexcept
    cdef Py_ssize_t leaf_of(self, const char* key_data, Py_ssize_t size) noexcept
    cdef bint begins_after(self, Py_ssize_t leaf_index, const char* key_data, Py_ssize_t size) noexcept
    cdef PyObject* key_with_prefix(self, Py_ssize_t leaf_index) noexcept
    cdef Py_ssize_t position_in(self, Py_ssize_t leaf_index, const char* key_data, Py_ssize_t size) noexcept
    cdef int tree_insert(self, Py_ssize_t slot) except -1
    cdef int split(self, Py_ssize_t leaf_index, Py_ssize_t keep) except -1
    cdef void tree_remove(self, Py_ssize_t slot) noexcept
    cdef void merge_small(self, Py_ssize_t leaf_index) noexcept
    cdef void drop_leaf(self, Py_ssize_t leaf_index) noexcept
    cdef void maybe_recompute_fragments(self, Leaf* leaf) noexcept
    cdef void recompute_fragments(self, Leaf* leaf) noexcept
    cdef void set_first(self, Py_ssize_t leaf_index, PyObject* key) noexcept
    cdef void recompute_first_fragments(self) noexcept
    cdef int32_t count_live(self, Leaf* leaf, Py_ssize_t start, Py_ssize_t stop) noexcept
