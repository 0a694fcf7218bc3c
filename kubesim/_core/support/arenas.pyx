"""Huge pages for Python's heap, on Linux.

A large cluster touches objects all over the heap, and with pages of 4 KiB it spends 6 % of its time on TLB misses. ``use_large_pages``
reserves an address range, marks it with ``madvise``, and has Python take its arenas from there. Arenas that Python frees are reused.

Faulting a page in takes as long as filling it with objects, and several times as long in a virtual machine. So a background thread, which
touches nothing else, prefaults the next few megabytes.

Objects above 512 bytes, a sixth of all memory, are in the C library's heap. With glibc that heap is grown once, and gets huge pages too.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uintptr_t

cdef extern from "Python.h":
    ctypedef struct PyObjectArenaAllocator:
        void *ctx
        void *(*alloc)(void *ctx, size_t size) noexcept
        void (*free)(void *ctx, void *pointer, size_t size) noexcept
    void PyObject_GetArenaAllocator(PyObjectArenaAllocator *allocator)
    void PyObject_SetArenaAllocator(PyObjectArenaAllocator *allocator)

cdef extern from *:
    """
    #if defined(__linux__)
    #include <pthread.h>
    #include <semaphore.h>
    #include <signal.h>
    #include <sys/mman.h>
    #ifndef MADV_POPULATE_WRITE
    #define MADV_POPULATE_WRITE 23  /* since Linux 5.14; older kernels refuse it, and fault pages in on first use */
    #endif
    static struct { sem_t orders; char *next; size_t size; } piece;
    static void *kubesim_prefault(void *unused) {
        for (;; piece.next += piece.size) {
            while (sem_wait(&piece.orders) != 0) {}
            madvise(piece.next, piece.size, MADV_POPULATE_WRITE);
        }
        return unused;
    }
    static int kubesim_start_prefaulting(void *start, size_t size) {
        pthread_t thread;
        sigset_t all, usual;
        int failed;
        piece.next = start;
        piece.size = size;
        if (sem_init(&piece.orders, 0, 0) != 0) return 0;
        sigfillset(&all);  /* only Python's threads handle signals */
        pthread_sigmask(SIG_SETMASK, &all, &usual);
        failed = pthread_create(&thread, 0, kubesim_prefault, 0);
        pthread_sigmask(SIG_SETMASK, &usual, 0);
        return !failed && pthread_detach(thread) == 0;
    }
    static void kubesim_request_pages(void) { sem_post(&piece.orders); }
    static void *kubesim_reserve(size_t size) {
        void *start = mmap(0, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
        if (start == MAP_FAILED) return 0;
        if (madvise(start, size, MADV_HUGEPAGE) != 0) { munmap(start, size); return 0; }
        return start;
    }
    static void kubesim_advise(char *block, size_t size) {
        size_t skipped = -(size_t)block & 4095;  /* it takes whole pages */
        if (size > skipped) madvise(block + skipped, (size - skipped) & ~(size_t)4095, MADV_HUGEPAGE);
    }
    #else
    static void *kubesim_reserve(size_t size) { return 0; }
    static void kubesim_advise(char *block, size_t size) {}
    static int kubesim_start_prefaulting(void *start, size_t size) { return 0; }
    static void kubesim_request_pages(void) {}
    #endif
    #if defined(__linux__) && defined(__GLIBC__)
    #include <malloc.h>
    #include <unistd.h>
    static void kubesim_widen_heap(int size) {
        char *end = sbrk(0), *page = end + (-(size_t)end & 4095);
        void *volatile block;  /* else the compiler leaves out both calls */
        mallopt(M_MMAP_THRESHOLD, 32 << 20);  /* the most that glibc's dynamic threshold would reach */
        mallopt(M_TRIM_THRESHOLD, -1);
        mallopt(M_TOP_PAD, size);
        block = malloc(16 << 20);  /* more than is left: the heap grows by this and by size */
        free(block);
        mallopt(M_TOP_PAD, 128 << 10);
        if ((char *)sbrk(0) > page) madvise(page, (char *)sbrk(0) - page, MADV_HUGEPAGE);
    }
    #else
    static void kubesim_widen_heap(int size) {}
    #endif
    """
    void kubesim_widen_heap(int size) noexcept
    void *kubesim_reserve(size_t size) noexcept
    void kubesim_advise(char *block, size_t size) noexcept
    bint kubesim_start_prefaulting(void *start, size_t size) noexcept
    void kubesim_request_pages() noexcept

cdef enum:
    KEPT_MAX = 65_536   # freed arenas that are kept for reuse
    HEAP_BYTES = 536_870_912    # of address space; pages are committed on first use
    PAGE_BYTES = 2_097_152
    PIECE_BYTES = 8_388_608     # prefaulted at a time
    ARENA_BYTES = 1_048_576     # CPython's arena size; its other requests, for frame stacks, go to the default allocator

cdef size_t RESERVED_BYTES = <size_t> 1 << 36

cdef struct Range:
    uintptr_t next      # the next unused address
    uintptr_t start
    uintptr_t stop
    uintptr_t ready     # prefaulting was requested up to here; the largest address if there is no thread for it
    int kept_count

cdef Range memory
cdef void *kept[KEPT_MAX]
cdef PyObjectArenaAllocator default_allocator


cdef void *allocate_arena(void *ctx, size_t size) noexcept:
    cdef uintptr_t found
    if size != ARENA_BYTES:
        return default_allocator.alloc(default_allocator.ctx, size)
    if memory.kept_count:
        memory.kept_count -= 1
        return kept[memory.kept_count]
    if memory.next + size > memory.stop:
        return default_allocator.alloc(default_allocator.ctx, size)
    found = memory.next
    memory.next += size
    if memory.next + PIECE_BYTES > memory.ready:
        memory.ready += PIECE_BYTES
        kubesim_request_pages()
    return <void *> found


cdef void free_arena(void *ctx, void *pointer, size_t size) noexcept:
    if not memory.start <= <uintptr_t> pointer < memory.stop:
        default_allocator.free(default_allocator.ctx, pointer, size)
    elif memory.kept_count < KEPT_MAX:
        kept[memory.kept_count] = pointer
        memory.kept_count += 1


cdef void prefer_large_pages(void *block, size_t size) noexcept:
    """Request huge pages for a block that is still untouched and will be accessed at random, unless it is below two of them."""
    if size >= 2 * PAGE_BYTES:
        kubesim_advise(<char *> block, size)


def use_large_pages():
    """Allocate from huge pages for the rest of the process. Returns whether the system allows it."""
    cdef PyObjectArenaAllocator own
    cdef uintptr_t start
    if memory.start:
        return True
    start = <uintptr_t> kubesim_reserve(RESERVED_BYTES)
    if not start:
        return False
    memory.start = (start + PAGE_BYTES - 1) & ~(<uintptr_t> PAGE_BYTES - 1)
    memory.next = memory.start
    memory.stop = start + RESERVED_BYTES
    memory.ready = memory.start if kubesim_start_prefaulting(<void *> memory.start, PIECE_BYTES) else ~(<uintptr_t> 0)
    PyObject_GetArenaAllocator(&default_allocator)
    own.ctx, own.alloc, own.free = NULL, allocate_arena, free_arena
    PyObject_SetArenaAllocator(&own)
    kubesim_widen_heap(HEAP_BYTES)
    return True
