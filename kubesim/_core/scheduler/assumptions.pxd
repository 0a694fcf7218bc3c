# Declarations for assumptions.pyx, which assumes a Pod on its chosen node and runs the Reserve plugins.
# To assume a Pod is to count it on the node in the scheduler's cache before its binding is written.
cimport cython

from kubesim._core.scheduler.cache cimport Cache
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.nominator cimport Nominator
from kubesim._core.scheduler.pods cimport PodInfo


@cython.final
cdef class BindingHooks:
    cdef object framework         # the ``Framework`` that runs the plugins of one profile
    cdef GpuColumns gpus          # None unless the GpuDevices plugin reserves GPUs in this profile
    cdef bint has_plugins         # another plugin runs Reserve, Permit or PreBind even for a Pod without host ports, volumes and the like
    cdef bint has_custom_binding  # a custom plugin or an extender takes part in Bind or PostBind

    cdef bint may_call_plugins(self, PodInfo info) noexcept


@cython.final
cdef class Assumptions:
    cdef Cache cache
    cdef Nominator nominator
    cdef list node_names  # by row of the node table
    cdef dict hooks  # scheduler name -> BindingHooks

    cpdef tuple assume(self, PodInfo info, node_name)
    cpdef bint has_post_selection_plugins(self, PodInfo info) except -1  # whether Permit or PreBind may have to run for the Pod
    cdef bint needs_only_binding(self, PodInfo info) except -1
