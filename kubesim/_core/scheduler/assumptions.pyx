"""Assume a Pod on its chosen node and run the Reserve plugins, or undo both.

The compiled and the Python scheduling cycle both use this module. A row is a node's index in the node table.
Upstream: pkg/scheduler/schedule_one.go (assumeAndReserve, unreserveAndForget).
"""

cimport cython

from kubesim._core.scheduler.cache cimport Cache
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.nominator cimport Nominator
from kubesim._core.scheduler.pods cimport PodInfo


@cython.final
cdef class BindingHooks:
    """Describes which plugins of one profile run after a node is chosen. ``assumptions.pxd`` describes the arguments."""

    def __init__(self, framework, GpuColumns gpus, bint has_plugins, bint has_custom_binding):
        self.framework, self.gpus, self.has_plugins, self.has_custom_binding = framework, gpus, has_plugins, has_custom_binding

    cdef bint may_call_plugins(self, PodInfo info) noexcept:
        """Return whether a Reserve, Permit or PreBind plugin may apply to the Pod, not counting GpuDevices, which assigns single GPUs.

        ``info.facts`` is the parsed Pod spec. Its ``features`` are not zero if it has host ports, volumes or the like.
        """
        return self.has_plugins or info.facts.features


@cython.final
cdef class Assumptions:
    """Assumes and reserves Pods. ``hooks`` has the ``BindingHooks`` of each scheduler name."""

    def __init__(self, Cache cache not None, Nominator nominator not None, dict hooks not None):
        self.cache, self.nominator, self.hooks, self.names = cache, nominator, hooks, cache.table.names

    cpdef tuple assume(self, PodInfo info, node_name):
        """Drop a Pod's nomination, count it on a node, and run Reserve.

        Returns:
            None, or the name of the plugin that refused and its ``Rejection``. The Pod is then not assumed.
        """
        cdef BindingHooks hooks = self.hooks[info.facts.scheduler_name]
        if len(self.nominator):
            self.nominator.remove(info.uid)
        self.cache.assume(info, node_name)
        # Fast path: at most GPUs have to be reserved. If that fails, the full Reserve below produces the rejection.
        if not hooks.may_call_plugins(info) and (hooks.gpus is None or hooks.gpus.reserve(info)):
            return None
        refusal = hooks.framework.run_reserve(info, info.row) if hooks.framework.acts_after(info) else None
        if refusal is not None:
            self.cache.forget(info)
        return refusal

    def assume_at(self, PodInfo info not None, Py_ssize_t row):
        """Call ``assume`` with a row instead of a node name. Use it only for Pods that no Reserve plugin can reject."""
        if not 0 <= row < len(self.names):
            raise IndexError(f"row {row} of {len(self.names)}")
        self.assume(info, self.names[row])

    def forget(self, PodInfo info not None, Py_ssize_t row):
        """Run Unreserve for a Pod that was assumed on a row, and take it off its node."""
        (<BindingHooks> self.hooks[info.facts.scheduler_name]).framework.run_unreserve(info, row)
        self.cache.forget(info)

    cpdef bint acts_after(self, PodInfo info) except -1:
        """Return whether Permit or PreBind may have to run for a Pod."""
        cdef BindingHooks hooks = self.hooks[info.facts.scheduler_name]
        return hooks.may_call_plugins(info) and hooks.framework.acts_after(info)

    cdef bint needs_only_binding(self, PodInfo info) except -1:
        """Return whether a built-in binder is the only plugin that still has to run for an assumed Pod."""
        return not (<BindingHooks> self.hooks[info.facts.scheduler_name]).has_custom_binding and not self.acts_after(info)
