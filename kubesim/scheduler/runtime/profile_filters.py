"""The filter plugins of a scheduler profile, grouped by what their results depend on.

The *backlog screen* (backlog/screen.py) saves scheduling attempts by predicting whether a retry of an unschedulable Pod can succeed. It has
its own fast model of the built-in filters that are named below, and has to call all other filters.
"""

from collections.abc import Iterable

from kubesim._core.scheduler.cycle import CompiledCycle
from kubesim._core.scheduler.placement import Demand
from kubesim.scheduler.framework.contract import UNSIGNABLE, Plugin, Scope
from kubesim.scheduler.plugins import registry
from kubesim.scheduler.plugins.default_preemption import may_preempt
from kubesim.scheduler.plugins.dynamic_resources import DynamicResources
from kubesim.scheduler.plugins.node_resources_fit import NodeResourcesFit
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.state import DEVICES, PodInfo

FIT = "NodeResourcesFit"
PORTS = "NodePorts"
GPU_DEVICES = "GpuDevices"  # kubesim's plugin that assigns individual GPUs to Pods
SPREAD, POD_AFFINITY = "PodTopologySpread", "InterPodAffinity"
NODE_ONLY_FILTERS = ("NodeUnschedulable", "NodeName", "TaintToleration", "NodeAffinity")
VOLUME_FILTERS = frozenset(("VolumeRestrictions", "NodeVolumeLimits", "VolumeBinding", "VolumeZone"))
MODELLED_FILTERS = {FIT, PORTS, SPREAD, POD_AFFINITY, GPU_DEVICES, DynamicResources.name, *NODE_ONLY_FILTERS, *VOLUME_FILTERS}


class ProfileFilters:
    """One profile's filters.

    Attributes:
        cycle: The profile's compiled cycle.
        fit: NodeResourcesFit, if it is enabled.
        static: The built-in filters that read only the Node object.
        checks_ports: Whether NodePorts is enabled.
        gpu_devices: GpuDevices, if it is enabled.
        devices: DynamicResources, if it is enabled.
        volumes: The volume plugins that are enabled.
        verdicts: The profile's cache of the filter results that depend only on a Pod's tolerations and node selectors.
        topology: PodTopologySpread and InterPodAffinity, by name.
        has_unknown_code: Whether an extender, or a plugin that is neither built in nor GangTopology, takes part in decisions.
        has_custom_post_filter: If true, a failed attempt may have effects that the backlog screen cannot predict.
    """

    def __init__(self, framework: Framework, cycle: CompiledCycle) -> None:
        self.cycle = cycle
        self._clock = framework.handle._clock
        # A filter that implements PreFilter is usable only if the profile enables its PreFilter too.
        usable = [plugin for plugin in framework.filter if "preFilter" not in plugin.extends or plugin in framework.pre_filter]
        built_in = {plugin.name: plugin for plugin in usable if _is_built_in(plugin)}
        self.fit = next((plugin for plugin in built_in.values() if isinstance(plugin, NodeResourcesFit)), None)
        self.static = [built_in[name] for name in NODE_ONLY_FILTERS if name in built_in]
        self.checks_ports = PORTS in built_in
        self.gpu_devices = framework.gpu_devices
        self.devices = next((plugin for plugin in built_in.values() if isinstance(plugin, DynamicResources)), None)
        self.volumes = [plugin for name, plugin in built_in.items() if name in VOLUME_FILTERS]
        self.user_code = framework.user_code
        self.has_unknown_code = bool(framework.extenders) or any(
            each is not framework.gang_topology for each in self.user_code.not_built_in
        )
        self.verdicts = framework.verdicts
        self.topology = {name: built_in[name] for name in (SPREAD, POD_AFFINITY) if name in built_in}
        self._post_filters = framework.post_filter
        self.has_custom_post_filter = not all(map(_is_built_in, framework.post_filter))
        self._modelled_names = built_in.keys() & MODELLED_FILTERS
        self._node_local = {plugin.name: plugin for plugin in usable if plugin.filter_scope is not Scope.CLUSTER and not plugin.may_fail}

    def unmodelled_plugins(self, pod: PodInfo, rejected_by: Iterable[str]) -> tuple[Plugin, ...] | None:
        """Return the plugins in ``rejected_by`` that the screen does not model itself, and must therefore call for each node.

        Return None if the screen cannot predict one of them. That is the case if the plugin reads more than one node and its Pods, if it
        may return an error, or if it has no signature for this Pod (a key that is equal for Pods with equal filter results).
        """
        names = [name for name in rejected_by if name not in self._modelled_names]
        if names and self._clock.is_read:  # time alone may change their results
            return None
        if any(name not in self._node_local or self._node_local[name].signature(pod) is UNSIGNABLE for name in names):
            return None
        return tuple(self._node_local[name] for name in names)

    def checked_requests(self, pod: PodInfo) -> Demand | None:
        """Return those of the Pod's resource requests that NodeResourcesFit checks on every node, or None if that plugin is disabled."""
        if self.fit is None:
            return None
        requests = self.fit.without_ignored(self.fit.table.demand(pod.facts))
        if pod.facts.features & DEVICES and self.fit.objects.device_classes_for(pod.facts.requests.real):
            requests, _ = self.fit.split_device_requests(requests)
        return requests

    def may_preempt(self, pod: PodInfo) -> bool:
        """Return whether the profile and the Pod's policy allow preemption."""
        return may_preempt(self._post_filters, pod.facts.priority, pod.facts.preemption_policy)


def _is_built_in(plugin: Plugin) -> bool:
    return type(plugin) is registry().get(plugin.name)
