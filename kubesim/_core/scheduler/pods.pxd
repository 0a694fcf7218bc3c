from libc.stdint cimport int64_t

from kubesim._core.scheduler.placement cimport Demand


cdef class Facts:
    cdef public object like, host_ports, preemption_policy, scheduler_name, node_rules, gates, group, claims, cached_terms
    cdef public Demand demand
    cdef public int64_t priority
    cdef public Py_ssize_t volume_count, features
    cdef public bint has_claims, has_pod_terms
    cdef object _spec, _requests
    cdef object source  # builds the spec and the requests when they are first read; else None
    cdef Py_ssize_t index

    cdef Facts derived(self, Demand demand, source, Py_ssize_t index)


cdef class PodInfo:
    cdef public Facts facts
    cdef public object namespace, uid, node_name, counted_as
    cdef public Py_ssize_t row
    cdef public int64_t started  # orders start times; -1: read it from the object
    cdef public object gpus      # the devices that GpuDevices has reserved, and the thousandths of each; else None
    cdef object _obj, _key
    cdef object annotations      # of its binding, while there is no object
    cdef object source           # builds the object when it is first read; else None
    cdef readonly Py_ssize_t index
    cdef PodInfo template        # while there is no object: a Pod with the same labels
    cdef object start_text       # the status.startTime that ``start_value`` stands for
    cdef int64_t start_value

    cpdef PodInfo copy(self)
    cdef PodInfo derived(self, Facts facts, uid, source, Py_ssize_t index)
    cpdef tuple group_key(self)
    cpdef int64_t start_number(self) except -1
