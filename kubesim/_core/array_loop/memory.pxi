# The memory of a run: arrays that live as long as the run does, and records that are used again.
#
# IS_CHECKED is true only in the debug build. There, ``poison`` marks bytes so that AddressSanitizer reports any access to them.

cdef enum:
    CACHE_LINE_BYTES = 64
    RECORDS_PER_REFILL = 16  # shrinks to 1
    GARBAGE_BYTE = 0xA5

cdef extern from *:
    void prefetch "__builtin_prefetch"(const void *address) noexcept nogil


cdef struct Link:  # the first bytes of an allocation, or of a record that is not in use
    Link *next


@cython.final
cdef class Memory:
    """Owns what a run allocates, and frees it all with the run."""

    cdef Link *allocations  # a list, the newest first

    def __dealloc__(self):
        cdef Link *allocation
        while self.allocations != NULL:
            allocation = self.allocations
            self.allocations = allocation.next
            PyMem_RawFree(allocation)

    cdef void *zeroed(self, size_t size) except NULL nogil:
        """Return zeros that begin at a cache line. The bytes that are skipped for that have room for the link."""
        cdef Link *allocation = <Link *> PyMem_RawCalloc(1, size + CACHE_LINE_BYTES)
        if allocation == NULL:
            with gil:
                raise MemoryError
        allocation.next = self.allocations
        self.allocations = allocation
        cdef size_t misalignment = <size_t> allocation % CACHE_LINE_BYTES
        cdef char *start = <char *> allocation + CACHE_LINE_BYTES - misalignment
        poison(start + size, misalignment)
        return start


cdef struct FreeList:  # the records of one type that are not in use. A record never moves
    Link *first            # the record that was freed last, which is the most likely to be in the processor's cache
    size_t record_bytes
    size_t header_bytes    # how many of a record's first bytes may still be read after it is freed
    Py_ssize_t used_count  # the records that are in use; counted only in the checked build


cdef inline void *take_record(FreeList *records, Memory memory) except NULL nogil:
    """Return a record, whose fields the caller must set."""
    if records.first == NULL:
        refill(records, memory)
    cdef Link *record = records.first
    records.first = record.next
    if IS_CHECKED:
        records.used_count += 1
        unpoison(record, records.record_bytes)
    return record


cdef int refill(FreeList *records, Memory memory) except -1 nogil:
    """Allocate some more records, and add them to the list."""
    cdef char *chunk = <char *> memory.zeroed(RECORDS_PER_REFILL * records.record_bytes)
    cdef Py_ssize_t index
    if IS_CHECKED:
        records.used_count += RECORDS_PER_REFILL  # ``free_record`` subtracts them again
    for index in range(RECORDS_PER_REFILL):
        free_record(records, chunk + index * records.record_bytes)


cdef inline void free_record(FreeList *records, void *record) noexcept nogil:
    (<Link *> record).next = records.first
    records.first = <Link *> record
    if IS_CHECKED:
        records.used_count -= 1
        # AddressSanitizer cannot know by itself that the record is free. The garbage shows if its next user forgets to set a field.
        memset(<char *> record + records.header_bytes, GARBAGE_BYTE, records.record_bytes - records.header_bytes)
        poison(<char *> record + records.header_bytes, records.record_bytes - records.header_bytes)
