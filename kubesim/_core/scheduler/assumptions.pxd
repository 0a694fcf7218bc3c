cimport cython

from kubesim._core.scheduler.cache cimport Cache
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.nominator cimport Nominator
from kubesim._core.scheduler.pods cimport PodInfo


@cython.final
cdef class BindingHooks:
    cdef object framework
    cdef GpuColumns gpus    # None unless GpuDevices reserves
    cdef bint has_plugins   # another plugin has a Reserve, Permit or PreBind for a Pod without features
    cdef bint binds_itself  # a custom plugin or an extender takes part in Bind or PostBind

    cdef bint may_call_plugins(self, PodInfo info) noexcept


@cython.final
cdef class Assumptions:
    cdef Cache cache
    cdef Nominator nominator
    cdef list names  # of the table, by row
    cdef dict hooks  # by scheduler name

    cpdef tuple assume(self, PodInfo info, node_name)
    cpdef bint acts_after(self, PodInfo info) except -1
    cdef bint needs_only_binding(self, PodInfo info) except -1
