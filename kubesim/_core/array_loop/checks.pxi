# The assertions of the checked build (``make debug``). In any other build the compiler removes them, so a condition must have no effects.
#
# Most of the loop runs without the GIL and cannot raise an exception, so a broken invariant ends the process with a message.

cdef extern from *:
    """
    #ifdef NDEBUG
    #define KUBESIM_IS_CHECKED 0
    #else
    #define KUBESIM_IS_CHECKED 1
    #endif

    #ifdef __SANITIZE_ADDRESS__
    #include <sanitizer/asan_interface.h>
    #else
    #define ASAN_POISON_MEMORY_REGION(start, size) ((void) (start), (void) (size))
    #define ASAN_UNPOISON_MEMORY_REGION(start, size) ((void) (start), (void) (size))
    #endif

    static inline void array_loop_invariant(int holds, const char *violation) {
        if (KUBESIM_IS_CHECKED && !holds) Py_FatalError(violation);
    }
    """
    const bint IS_CHECKED "KUBESIM_IS_CHECKED"
    void require "array_loop_invariant"(bint holds, const char *violation) noexcept nogil

    # AddressSanitizer reports each access to bytes that are poisoned.
    void poison "ASAN_POISON_MEMORY_REGION"(const void *start, size_t size) noexcept nogil
    void unpoison "ASAN_UNPOISON_MEMORY_REGION"(const void *start, size_t size) noexcept nogil


cdef struct ShortcutCounts:  # how often each shortcut was taken or left, so that tests know that they reach it. Every build counts
    int64_t isolated_arrival, isolated_start, isolated_exit
    int64_t overlaps_event, overlaps_retry, overlaps_horizon, overlaps_own_exit, overlaps_other_exit
    int64_t fifo_only_row, fifo_overlaps_exit
