"""Describe a Pod's host ports and volumes to the compiled cycle, as the rules of limits (``_core/scheduler/limits.pyx``)."""

from collections.abc import Hashable, Iterator

import numpy as np

from kubesim._core.scheduler import limits
from kubesim._core.scheduler.changes import RowChanges
from kubesim.scheduler.framework.contract import Plugin, Prepared, Rejection
from kubesim.scheduler.placement import routes
from kubesim.scheduler.plugins import inter_pod_affinity as affinity
from kubesim.scheduler.plugins import pod_topology_spread as spread
from kubesim.scheduler.plugins.gpu_devices import GpuDevices
from kubesim.scheduler.plugins.inter_pod_affinity import InterPodAffinity
from kubesim.scheduler.plugins.node_ports import REJECTION, NodePorts
from kubesim.scheduler.plugins.node_resources_fit import NodeResourcesFit
from kubesim.scheduler.plugins.node_volume_limits import LIMIT_EXCEEDED, NodeVolumeLimits
from kubesim.scheduler.plugins.pod_topology_spread import PodTopologySpread
from kubesim.scheduler.plugins.volume_binding import MESSAGES, VolumeBinding
from kubesim.scheduler.plugins.volume_restrictions import VolumeRestrictions
from kubesim.scheduler.plugins.volume_zone import ZONE_REJECTION, VolumeZone
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.runtime.node_verdicts import NODE_RULE_PLUGINS
from kubesim.scheduler.state import HOST_PORTS, POD_TERMS, SPREAD, STORAGE, Ints, PodInfo

Rules = tuple[tuple[Hashable, ...], ...]
VOLUME_PLUGINS = (VolumeRestrictions, NodeVolumeLimits, VolumeBinding, VolumeZone)
# The first filter that rejects a node gives the reason. The compiled cycle assumes this order, after the filters of the node rules.
FILTER_ORDER = (NodePorts, NodeResourcesFit, *VOLUME_PLUGINS, PodTopologySpread, InterPodAffinity, GpuDevices)
# The plugin, its code and its message for each reason of a limit, in the order of the bits in limits.pxd.
LIMIT_REASONS: tuple[tuple[type[Plugin], int, str], ...] = (
    (NodePorts, 1, REJECTION.reasons[0]),
    (NodeVolumeLimits, 1, LIMIT_EXCEEDED.reasons[0]),
    *((VolumeBinding, code, message) for code, message in MESSAGES.items()),
    (VolumeZone, 1, ZONE_REJECTION.reasons[0]),
    *((PodTopologySpread, code, rejection.reasons[0]) for code, rejection in spread.REJECTIONS.items()),
    *((InterPodAffinity, code, rejection.reasons[0]) for code, rejection in affinity.REJECTIONS.items()),
)
LIMIT_MESSAGES = tuple((kind.name, message) for kind, _, message in LIMIT_REASONS)


class LimitSource:
    """The limits of one profile.

    Attributes:
        has_known_order: Whether the profile's filters are built-in ones in their usual order. Otherwise no Pod gets limits.
        changes: The rows on which a limit must count again.
    """

    def __init__(self, framework: Framework) -> None:
        active = framework.plugins_with(HOST_PORTS | STORAGE | SPREAD | POD_TERMS)
        self._filters = {type(plugin): plugin for plugin in active.filter}
        self._volume_plugins = [plugin for kind in VOLUME_PLUGINS for plugin in active.pre_filter if type(plugin) is kind]
        by_node_rules = [kind for kind in self._filters if kind in NODE_RULE_PLUGINS]
        self.has_known_order = list(self._filters) == by_node_rules + [kind for kind in FILTER_ORDER if kind in self._filters]
        volume_logs = [plugin.log for plugin in active.filter if isinstance(plugin, NodeVolumeLimits)]
        self.changes = RowChanges(framework.table, (framework.table.pod_log, *volume_logs))

    def rules(self, pod: PodInfo) -> Rules | str:
        """Return the rules for a Pod's host ports and volumes, or the reason why only the numpy plugins can reject it."""
        if not self.has_known_order:
            return routes.PROFILE
        ports = pod.facts.host_ports
        rules: Rules = ((limits.PortLimit, ports),) if ports and NodePorts in self._filters else ()
        if pod.facts.features & STORAGE:
            for plugin in self._volume_plugins:
                volume_rules = self._volume_rules(plugin, pod)
                if volume_rules is None:
                    return routes.HAS_VOLUMES
                rules += volume_rules
        return rules

    def _volume_rules(self, plugin: Plugin, pod: PodInfo) -> Rules | None:
        outcome = plugin.pre_filter(pod)
        if isinstance(outcome, Rejection):
            return None
        if not isinstance(outcome, Prepared) or type(plugin) not in self._filters:
            return ()
        if isinstance(plugin, VolumeRestrictions):  # the Pod has an inline disk, or a ReadWriteOncePod claim that is in use
            return None
        if isinstance(plugin, NodeVolumeLimits):
            if plugin.missing_claim_number(pod) or plugin.required_drivers(pod):
                return None
            spare = plugin.spare_attachments(pod)
            return () if spare is None else ((limits.AttachLimit, spare),)
        first_bit = int(limits.VOLUME_BINDING if isinstance(plugin, VolumeBinding) else limits.VOLUME_ZONE)
        reasons_N = (plugin.filter(outcome.state, None) * first_bit).astype(np.uint8)
        return ((limits.FixedReasons, reasons_N.tobytes()),) if reasons_N.any() else ()

    def codes(self, reasons_N: Ints) -> Iterator[tuple[Plugin, Ints]]:
        """Translate the limits' reasons on each row. Yield each plugin that rejects a row, with its codes."""
        for kind, plugin in self._filters.items():
            codes_N = np.zeros_like(reasons_N)
            for bit, (rejecting_kind, code, _) in enumerate(LIMIT_REASONS):
                if rejecting_kind is kind:
                    codes_N |= code * (reasons_N >> bit & 1)
            if codes_N.any():
                yield plugin, codes_N
