"""Assume a Pod on its chosen node and run the Reserve plugins, or undo both.

To *assume* a Pod is to count it on the node in the scheduler's cache before its binding is written. The compiled and the Python scheduling
cycle both use this module. A ``PodInfo`` is the scheduler's record of a Pod, and its ``facts`` are the parsed spec. Upstream:
pkg/scheduler/schedule_one.go (assumeAndReserve, unreserveAndForget).
"""

cimport cython

from kubesim._core.scheduler.cache cimport Cache
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.nominator cimport Nominator
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.reading cimport POD_TERMS, SPREAD


@cython.final
cdef class BindingHooks:
    """Describes which plugins of one scheduler profile run after a node is chosen.

    Args:
        framework: Runs the profile's plugins.
        gpus: Assigns individual GPUs to Pods in place of the GpuDevices plugin. None if the profile does not have that plugin.
        has_plugins: Whether another Reserve, Permit or PreBind plugin applies even to Pods without host ports, volumes or the like.
        has_custom_binding: Whether a custom plugin or an extender takes part in Bind or PostBind.
    """

    def __init__(self, framework, GpuColumns gpus, bint has_plugins, bint has_custom_binding):
        self.framework, self.gpus, self.has_plugins, self.has_custom_binding = framework, gpus, has_plugins, has_custom_binding

    cdef bint may_call_plugins(self, PodInfo info) noexcept:
        """Return whether a Reserve, Permit or PreBind plugin other than GpuDevices may apply to the Pod."""
        return self.has_plugins or info.facts.features & ~(SPREAD | POD_TERMS)


@cython.final
cdef class Assumptions:
    """Assumes and reserves Pods. ``hooks`` has the ``BindingHooks`` of each scheduler name."""

    def __init__(self, Cache cache not None, Nominator nominator not None, dict hooks not None):
        self.cache, self.nominator, self.hooks, self.node_names = cache, nominator, hooks, cache.table.names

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
        refusal = hooks.framework.run_reserve(info, info.row) if hooks.framework.has_post_selection_plugins(info) else None
        if refusal is not None:
            self.cache.forget(info)
        return refusal

    def assume_at(self, PodInfo info not None, Py_ssize_t row):
        """Call ``assume`` with a row instead of a node name. Use it only for Pods that no Reserve plugin can reject."""
        if not 0 <= row < len(self.node_names):
            raise IndexError(f"row {row} of {len(self.node_names)}")
        self.assume(info, self.node_names[row])

    def forget(self, PodInfo info not None, Py_ssize_t row):
        """Run Unreserve for a Pod that was assumed on a row, and take it off its node."""
        (<BindingHooks> self.hooks[info.facts.scheduler_name]).framework.run_unreserve(info, row)
        self.cache.forget(info)

    cpdef bint has_post_selection_plugins(self, PodInfo info) except -1:
        """Return whether Permit or PreBind may have to run for a Pod."""
        cdef BindingHooks hooks = self.hooks[info.facts.scheduler_name]
        return hooks.may_call_plugins(info) and hooks.framework.has_post_selection_plugins(info)

    cdef bint needs_only_binding(self, PodInfo info) except -1:
        """Return whether a built-in binder is the only plugin that still has to run for an assumed Pod."""
        cdef BindingHooks hooks = self.hooks[info.facts.scheduler_name]
        return not hooks.has_custom_binding and not (hooks.may_call_plugins(info) and self.has_post_selection_plugins(info))
