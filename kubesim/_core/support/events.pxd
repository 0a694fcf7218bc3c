from libc.stdint cimport int64_t, uint64_t

from kubesim._core.kernel.agenda cimport Agenda
from kubesim._core.kernel.fingerprint cimport Fingerprint
from kubesim._core.store.records cimport Draft


cdef class EventTemplate:
    cdef str user
    cdef readonly str namespace
    cdef dict blank                 # every field, in order
    cdef tuple fields               # the names of those that vary
    cdef tuple what                 # (user, verb, resource, subresource)
    cdef bytes prefix               # of the etcd keys; set by the sink
    cdef object admitted            # the sink's cache token when it last admitted this template
    cdef tuple size_limits          # (index of a field, its largest size); set by the sink
    cdef uint64_t constant_hash     # of the fields that do not vary; 0 until first used
    cdef object subject             # the last involvedObject, and its hash
    cdef uint64_t subject_hash


cdef class LazyEvent(Draft):
    cdef readonly EventTemplate template
    cdef bytes key                  # the name; once stamped, the etcd key
    cdef int name_start             # in ``key``
    cdef bint has_plain_name        # a DNS label, a dot and hex digits
    cdef tuple values               # one per varying field
    cdef int64_t time_ns
    cdef uint64_t uid[2]

    cdef dict with_metadata(self, dict metadata)
    cdef uint64_t hashed(self, Fingerprint fingerprint, int64_t revision) except? 0


cdef LazyEvent lazy_event(EventTemplate template, bytes name, bint has_plain_name, tuple values, int64_t now_ns)


cdef class EventSink:
    cdef Agenda clock

    cdef bint put(self, LazyEvent event) except -1
