# What new objects of one writer have in common, and where they are handed in.
from libc.stdint cimport int64_t, uint64_t

from kubesim._core.kernel.agenda cimport Agenda
from kubesim._core.kernel.fingerprint cimport Fingerprint
from kubesim._core.kernel.trace cimport Trace
from kubesim._core.kernel.random cimport Stream
from kubesim._core.store.records cimport Draft, KeyValue
from kubesim._core.store.revision_store cimport RevisionStore


cdef enum:
    FIELDS_MAX = 8


cdef class Form:
    cdef readonly str user
    cdef readonly str resource
    cdef readonly str namespace
    cdef dict blank                 # all fields in their order
    cdef tuple fields               # the names of those to fill in
    cdef tuple what                 # what a tally counts
    cdef bytes start                # of the keys; from the server
    cdef object permit              # from the server that admitted it last
    # For the fingerprint: words of what is the same in all objects, and of what the last one spoke of. 0: nobody has asked yet.
    cdef uint64_t entries
    cdef uint64_t namespace_entry
    cdef uint64_t who, verb, where
    cdef uint64_t fields_words[FIELDS_MAX]
    cdef object subject
    cdef uint64_t subject_word

    cdef int learn_words(self, Fingerprint fingerprint) except -1


cdef class Filled(Draft):
    cdef readonly Form form
    cdef bytes place                # the name; once stored, the key, which ends with it
    cdef readonly tuple values      # one for each of the form's fields
    cdef readonly int64_t time_ns   # when it was filled in
    cdef uint64_t uid[2]            # from the server

    cdef dict metadata(self, int64_t revision)
    cdef uint64_t word(self, Fingerprint fingerprint, int64_t revision) except? 0


cdef Filled fill(Form form, bytes place, tuple values, int64_t now_ns)


cdef class Lease:
    cdef Agenda clock
    cdef int64_t number
    cdef int64_t left
    cdef int64_t until_ns

    cpdef int64_t current(self) except -1


cdef class Desk:
    cdef readonly str resource
    cdef Agenda clock

    cdef bint put(self, Filled sheet) except -1


cdef class Outbox(Desk):
    cdef object on_first
    cdef readonly list sheets


cdef class Office(Desk):
    cdef str prefix                 # of the keys
    cdef RevisionStore store
    cdef Trace trace
    cdef Stream uids
    cdef Lease lease
    cdef object leases              # attach(lease, key)
    cdef dict holders               # number -> lease, with a list of its keys
    cdef object compactor
    cdef list followers
    cdef object permit              # what a form bears that was admitted since the last change

    cdef bint takes(self, Form form) except -1
    cdef bytes key_of(self, Filled sheet)
    cdef int trace_write(self, Filled sheet, int64_t revision) except -1
    cdef int tell(self, Filled sheet, KeyValue record, int64_t revision) except -1
