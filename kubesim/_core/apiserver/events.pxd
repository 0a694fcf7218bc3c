# Kubernetes Events that are stored as a shared template plus a few values, and built into a dict only when they are read.
# A "sink" takes such Events from a recorder, in place of a create request for each.
from libc.stdint cimport int64_t, uint64_t

from kubesim._core.kernel.event_queue cimport EventQueue
from kubesim._core.kernel.fingerprint cimport Fingerprint
from kubesim._core.store.records cimport LazyValue


cdef class EventTemplate:
    cdef str user                   # the user name under which the Events are created
    cdef readonly str namespace
    cdef dict prototype             # an Event with every field, in order
    cdef bint is_series             # whether the Events have ``eventTime`` and ``action``, in place of two timestamps
    cdef tuple write_labels         # (user, verb, resource, subresource) of the equivalent create request
    cdef bytes prefix               # the prefix of the Events' etcd keys; set by the sink
    cdef object admission_token     # the template's admission result is valid while this is still the sink's own token
    cdef tuple size_limits          # the largest sizes of (reason, message, action), or None for no limit; set by the sink
    cdef dict manager_entry         # the Events' entry of ``managedFields``, except for its time, or None; set by the sink
    cdef object freeze              # in debug mode, makes a built Event read-only; set by the sink
    cdef uint64_t constant_hash     # the hash of the fields that do not vary; 0 until first used


cdef class Reference:
    cdef object kind, namespace, name, uid, api_version, resource_version, field_path
    cdef uint64_t cached_hash       # 0 until first used

    cdef tuple as_tuple(self)
    cdef dict as_dict(self)
    cdef uint64_t content_hash(self, Fingerprint fingerprint) except? 0


cdef Reference reference_to(object obj, str field_path)


cdef class LazyEvent(LazyValue):
    cdef readonly EventTemplate template
    cdef bytes key                  # at first the Event's name; the server's sink prepends the prefix to make it the etcd key
    cdef int name_start             # where the name starts in ``key``
    cdef bint has_valid_name        # the name is a DNS label, a dot and hex digits, so it needs no validation
    cdef Reference involved
    cdef str type, reason, message, action
    cdef int64_t time_ns            # when it was recorded
    cdef int64_t created_ns         # when the apiserver received it
    cdef uint64_t uid[2]

    cdef LazyEvent copy(self)
    cdef dict with_metadata(self, dict metadata)
    cdef list managed_fields(self)
    cdef uint64_t content_hash(self, Fingerprint fingerprint, int64_t revision) except? 0
    cdef uint64_t metadata_hash(self, Fingerprint fingerprint, int64_t revision) except? 0


cdef class EventSink:
    cdef EventQueue clock

    cdef bint put(self, LazyEvent event) except -1
