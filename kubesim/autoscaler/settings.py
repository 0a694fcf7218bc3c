"""The validated configuration of a node autoscaler, and the factory that starts it.

A pool is a type of machine that the autoscaler can launch. The autoscalers' modules are imported only when one starts.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, NoReturn

from kubesim.api.problems import Problem
from kubesim.api.reading.checker import choices
from kubesim.api.resources import amount_of
from kubesim.autoscaler.options import CLUSTER_AUTOSCALER, KARPENTER, CaOptions, KarpenterOptions, no_effect_flags, read_options
from kubesim.scheduler import Plugin, PluginClock, SchedulerConfig, configure_scheduler
from kubesim.types import Object
from kubesim.workload.pools import Pool
from kubesim.workload.sources import load

if TYPE_CHECKING:
    from kubesim.api.node_template import ObjectsOf
    from kubesim.autoscaler.base import Autoscaler
    from kubesim.autoscaler.cloud import Cloud
    from kubesim.autoscaler.environment import Environment

NAMES = (CLUSTER_AUTOSCALER, KARPENTER)
TOPOLOGY_PLUGINS = ("PodTopologySpread", "InterPodAffinity")


@dataclass(frozen=True)
class AutoscalerSettings:
    """An autoscaler's configuration. If ``pools`` is empty, the pools are inferred from the nodes.

    With ``replaces_bare_pods``, a Pod without a controller is assumed to be submitted again after an eviction, as in a trace replay.
    ``ignored_flags`` are the given upstream flags that have no effect in the simulation.
    """

    name: str
    options: CaOptions | KarpenterOptions
    pools: tuple[Pool, ...] = ()
    replaces_bare_pods: bool = False
    ignored_flags: tuple[str, ...] = ()

    def cloud(self, objects: "ObjectsOf", warnings: list[Problem]) -> "Cloud":
        """Build the simulated cloud for a cluster with these objects. Raise ValueError for a pool without a size."""
        from kubesim.autoscaler.checks import cloud_warnings
        from kubesim.autoscaler.cloud import make_cloud

        cloud = make_cloud(self.pools, objects)
        warnings += (Problem("pools", text) for text in cloud_warnings(self.pools, self.options, cloud, list(objects("nodes"))))
        return cloud

    def make(
        self,
        cloud: "Cloud",
        environment: "Environment",
        warnings: list[Problem],
        scheduler: SchedulerConfig | None = None,
        plugins: Iterable[type[Plugin]] = (),
    ) -> "Autoscaler":
        """Create the autoscaler. It starts without nodes or Pods, and carries out its decisions through ``environment``.

        It decides where Pods fit with the filters of ``scheduler``, and those of the custom ``plugins``.
        """
        from kubesim.autoscaler.ca.autoscaler import ClusterAutoscaler
        from kubesim.autoscaler.karpenter.autoscaler import Karpenter
        from kubesim.autoscaler.plugin_inputs import RetryAlarm
        from kubesim.autoscaler.view import View

        plugins = tuple(plugins)
        scheduler = configure_scheduler(scheduler, plugins)
        clock = PluginClock(environment.kernel)
        # A ``View`` is the autoscaler's model of the cluster. In Karpenter's, a Pod that is only nominated to a node uses nothing there.
        autoscaler: Autoscaler
        if isinstance(self.options, KarpenterOptions):
            view = View(_for_karpenter(scheduler), plugins, counts_nominated=False, clock=clock)
            autoscaler = Karpenter(view, cloud, environment, warnings, self.options)
        else:
            view = View(scheduler, plugins, self.options.expendable_pods_priority_cutoff, clock=clock)
            autoscaler = ClusterAutoscaler(view, cloud, environment, warnings, self.options)
        if view.engine.profile_set.has_custom_plugins:
            clock.on_request = RetryAlarm(autoscaler).request
        autoscaler.view.replaces_bare_pods = self.replaces_bare_pods
        if self.ignored_flags:
            autoscaler.warn(f"flags that change no decision are ignored: {', '.join(self.ignored_flags)}")
        return autoscaler


def _for_karpenter(config: SchedulerConfig) -> SchedulerConfig:
    """Remove the topology spread and Pod affinity plugins, because Karpenter has its own implementation of both.

    It also takes an extended resource for one of a device plugin, even if a DeviceClass serves it.
    """
    profiles = []
    for profile in config.profiles:
        plugins = tuple(each for each in profile.plugins if each.name not in TOPOLOGY_PLUGINS)
        points = {point: tuple(name for name in names if name not in TOPOLOGY_PLUGINS) for point, names in profile.points.items()}
        profiles.append(replace(profile, plugins=plugins, points=points))
    return replace(config, profiles=tuple(profiles), release=config.release.with_gates({"DRAExtendedResource": False}))


def configure_autoscaler(name: Any, options: Mapping[str, Any] | None, pools: Sequence[Pool]) -> AutoscalerSettings:
    """Check an autoscaler's name and options. Raises ValueError, also for limits that contradict each other."""
    if name not in NAMES:
        raise ValueError(f"autoscaler is {name!r}; expected {choices(name, list(NAMES))}")
    if not isinstance(options, Mapping | None):
        raise ValueError(f'autoscaler_options is {options!r}; expected a mapping such as {{"scale-down-unneeded-time": "5m"}}')
    settings = AutoscalerSettings(
        name, read_options(name, options or {}, _node_pools), tuple(pools), ignored_flags=no_effect_flags(options or {})
    )
    problem = next(_contradictions(settings), None)
    if problem is not None:
        raise ValueError(problem)
    return settings


def _refuse_rendering(*arguments: Any, **options: Any) -> NoReturn:
    """Raise ValueError. ``load`` calls this in place of rendering a Helm chart or a kustomization."""
    raise ValueError("expected plain manifests; render a chart or a kustomization first")


def _node_pools(source: Any) -> tuple[Object, ...]:
    """Load manifests, and validate and return the NodePools among them."""
    from kubesim.autoscaler.karpenter.node_pools import read_node_pool

    objects = [item.object for item in load(source, render=_refuse_rendering).items if item.object.get("kind") == "NodePool"]
    if not objects:
        raise ValueError("expected manifests with a NodePool")
    for obj in objects:
        read_node_pool(obj, warnings=[])  # raises for an invalid NodePool
    return tuple(objects)


def _contradictions(settings: AutoscalerSettings) -> Iterator[str]:
    """Yield a message for each way in which the limits and options contradict each other."""
    options, pools = settings.options, settings.pools
    for pool in pools:
        if pool.count > pool.max:
            yield f"pool {pool.name!r} has a count of {pool.count}, which is more than its max of {pool.max}"
    if not isinstance(options, CaOptions):
        return
    if options.balancing_label and options.balancing_ignore_label:
        yield "balancing-label and balancing-ignore-label exclude each other"
    total_min = sum(pool.min for pool in pools)
    if 0 < options.max_nodes_total < total_min:  # 0 means no limit
        yield f"max-nodes-total is {options.max_nodes_total}, but the pools' min add up to {total_min}"
    # Both flags are (minimum, maximum), in cores and GiB. The limits below are the maximums in millicores and bytes.
    for flag, resource, limit in (
        ("cores-total", "cpu", options.cores_total[1] * 1000),
        ("memory-total", "memory", options.memory_total[1] * 2**30),
    ):
        if sum(pool.min * amount_of(resource, str(pool.allocatable.get(resource, 0))) for pool in pools) > limit:
            yield f"{flag} allows less than the pools have at their min"
    if options.initial_node_group_backoff_duration_ns > options.max_node_group_backoff_duration_ns:
        yield "initial-node-group-backoff-duration is longer than max-node-group-backoff-duration"
