"""Large pages for the small objects of a process that makes millions of them.

A run of a large cluster touches objects all over its heap, and with pages of 4 KiB the processor spends 6 % of its time on finding where they
are. ``use_large_pages`` reserves one range of addresses, asks the kernel to back it with large pages (Linux: ``madvise``), and lets Python take its
arenas from there. An arena that Python gives back is kept for the next one.

To give a page to a process takes the system as long as to fill it with objects takes Python, and in a virtual machine several times as long. So a
thread of its own, which touches nothing else, has the next few megabytes ready.

What is larger than 512 bytes, a sixth of all, lies in the heap of the C library. glibc gets room there for all of it at once, for large pages too.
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
    #define MADV_POPULATE_WRITE 23  /* since Linux 5.14; refused before, and then a page comes when it is written to */
    #endif
    static struct { sem_t orders; char *next; size_t size; } piece;
    static void *kubesim_deliver(void *unused) {
        for (;; piece.next += piece.size) {
            while (sem_wait(&piece.orders) != 0) {}
            madvise(piece.next, piece.size, MADV_POPULATE_WRITE);
        }
        return unused;
    }
    static int kubesim_begin(void *start, size_t size) {
        pthread_t thread;
        sigset_t all, usual;
        int failed;
        piece.next = start;
        piece.size = size;
        if (sem_init(&piece.orders, 0, 0) != 0) return 0;
        sigfillset(&all);  /* signals are for the threads of Python */
        pthread_sigmask(SIG_SETMASK, &all, &usual);
        failed = pthread_create(&thread, 0, kubesim_deliver, 0);
        pthread_sigmask(SIG_SETMASK, &usual, 0);
        return !failed && pthread_detach(thread) == 0;
    }
    static void kubesim_order(void) { sem_post(&piece.orders); }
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
    static int kubesim_begin(void *start, size_t size) { return 0; }
    static void kubesim_order(void) {}
    #endif
    #if defined(__linux__) && defined(__GLIBC__)
    #include <malloc.h>
    #include <unistd.h>
    static void kubesim_widen_heap(int size) {
        char *end = sbrk(0), *page = end + (-(size_t)end & 4095);
        void *volatile block;  /* else the compiler leaves out both calls */
        mallopt(M_MMAP_THRESHOLD, 32 << 20);  /* what it comes to by itself, once such blocks come and go */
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
    bint kubesim_begin(void *start, size_t size) noexcept
    void kubesim_order() noexcept

cdef enum:
    KEPT_MAX = 65_536   # arenas given back and kept
    HEAP_BYTES = 536_870_912    # of addresses; memory comes with the first touch
    PAGE_BYTES = 2_097_152
    PIECE_BYTES = 8_388_608     # what is made ready at a time
    ARENA_BYTES = 1_048_576     # CPython's; it asks for smaller pieces too, for the stack of frames, and gets them where it always did

cdef size_t RESERVED_BYTES = <size_t> 1 << 36

cdef struct Range:
    uintptr_t next      # what has not been given out yet
    uintptr_t start
    uintptr_t stop
    uintptr_t ready     # up to where pages have been ordered; beyond all of them where nobody takes orders
    int kept_count

cdef Range memory
cdef void *kept[KEPT_MAX]
cdef PyObjectArenaAllocator usual


cdef void *take(void *ctx, size_t size) noexcept:
    cdef uintptr_t found
    if size != ARENA_BYTES:
        return usual.alloc(usual.ctx, size)
    if memory.kept_count:
        memory.kept_count -= 1
        return kept[memory.kept_count]
    if memory.next + size > memory.stop:
        return usual.alloc(usual.ctx, size)
    found = memory.next
    memory.next += size
    if memory.next + PIECE_BYTES > memory.ready:
        memory.ready += PIECE_BYTES
        kubesim_order()
    return <void *> found


cdef void give_back(void *ctx, void *pointer, size_t size) noexcept:
    if not memory.start <= <uintptr_t> pointer < memory.stop:
        usual.free(usual.ctx, pointer, size)
    elif memory.kept_count < KEPT_MAX:
        kept[memory.kept_count] = pointer
        memory.kept_count += 1


cdef void prefer_large_pages(void *block, size_t size) noexcept:
    """Ask for large pages under a block that has not been written to yet and is read all over. Blocks below two pages are left alone."""
    if size >= 2 * PAGE_BYTES:
        kubesim_advise(<char *> block, size)


def use_large_pages():
    """Take small objects and larger blocks from large pages from now on, until the process ends; return whether the system lets us."""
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
    memory.ready = memory.start if kubesim_begin(<void *> memory.start, PIECE_BYTES) else ~(<uintptr_t> 0)
    PyObject_GetArenaAllocator(&usual)
    own.ctx, own.alloc, own.free = NULL, take, give_back
    PyObject_SetArenaAllocator(&own)
    kubesim_widen_heap(HEAP_BYTES)
    return True
