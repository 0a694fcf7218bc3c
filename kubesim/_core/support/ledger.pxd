# Where writes are entered.
from libc.stdint cimport int64_t

from kubesim._core.kernel.agenda cimport Agenda
from kubesim._core.support.requests cimport Request, Shelf
from kubesim._core.store.revision_store cimport RevisionStore
from kubesim._core.kernel.trace cimport Trace


cdef class Ledger:
    cdef Agenda clock
    cdef Trace trace
    cdef object compactor           # ``written()`` while it waits for a write
    cdef object on_policy           # (shelf, revision)
    cdef RevisionStore store        # or a copy of it
    cdef bint is_here               # the store itself, so that it can be written to
    cdef object put_elsewhere       # (key, object, mod_revision, lease) -> revision, for what the store alone cannot do
    cdef public list audit          # who follows
    cdef dict shelves               # resource -> shelf
    cdef object seal                # (object) -> the object as it is stored; None: as it is
    cdef public dict standing       # resources whose objects are brought up to date when they are read
    cdef public bint has_others     # others have a say in writes, so that none is plain
    cdef dict plain                 # (verb, subresource) -> (make, answer)

    cdef object read(self, Request request)
    cpdef tuple made(self, Request request, make)
    cdef int64_t write(self, Request request, Shelf shelf, bytes key, object obj, int64_t mod_revision, int64_t lease) except -1
    cdef int64_t put(self, bytes key, object obj, int64_t mod_revision, int64_t lease) except -1
    cdef int enter(self, Request request, Shelf shelf, bytes key, object obj, int64_t revision, bint is_gone) except -1
