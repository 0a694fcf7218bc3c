"""Adapt the configuration of a cluster for the functions ``replay`` and ``compare``.

The functions here select a subset of the nodes, complete the scheduler's configuration, and prepare the nodes for replaying a *trace*, a
recording of a real cluster's jobs. In a replay, containers start instantly, GPUs can be shared, and resources can be overcommitted.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from ipaddress import IPv4Address
from numbers import Real
from typing import TYPE_CHECKING, Any

from kubesim.api.gpus import GPU, SHARE_LABEL, SHARE_RESOURCE, WHOLE
from kubesim.api.memo import IdentityMemo
from kubesim.api.quantity import from_milli
from kubesim.api.resources import CPU, MEMORY, PODS, amounts_of, node_amounts
from kubesim.cluster.config import ClusterConfig
from kubesim.kubelet.models.contract import Image
from kubesim.kubelet.models.default import DefaultModel, Latencies
from kubesim.scheduler import GangScheduling, GangTopology, GpuDevices, configure_scheduler, with_plugin
from kubesim.scheduler.state import DEFAULT_SCHEDULER_NAME
from kubesim.types import Object
from kubesim.workload.nodes import CAPACITY, from_template
from kubesim.workload.pools import Pool
from kubesim.workload.traces.csv_rows import Warn
from kubesim.workload.traces.topologies import may_have_topology
from kubesim.workload.traces.trace import IMAGE, Trace

if TYPE_CHECKING:
    from fractions import Fraction

DEFAULT_POD_IP_COUNT = 253  # the Pod IP addresses in a node's default podCIDR
HOST_BITS_MAX = 17  # the host bits of the largest podCIDR
OVERCOMMIT_MAX = 100
LARGE_CIDRS_START = 11 << 24  # 11.0.0.0, the address from which larger podCIDRs are allocated
# The kubelet adds no latency, because the durations in a trace already include it.
ZERO_LATENCIES = Latencies(sandbox_ns=(0, 0), start_ns=(0, 0), resolve_ns=(0, 0), stop_ns=(0, 0))


class InstantModel(DefaultModel):
    """A model of container behaviour in which the containers of a trace start and stop without delay."""

    def __init__(self) -> None:
        super().__init__(latencies=ZERO_LATENCIES, images={IMAGE: Image(size_bytes=0)})


def node_subset(nodes: Sequence[Object], count: int | None) -> list[Object]:
    """Return ``count`` of the nodes, with about the same mix of sizes as the whole list. Return all nodes if ``count`` is None."""
    if count is None:
        return list(nodes)
    if not 1 <= count <= len(nodes):
        raise ValueError(f"nodes is {count}; expected 1 to {len(nodes):,}, a part of the workload's own nodes, or a file of nodes")
    # The capacities are compared as text, which is enough to put the nodes of one size next to each other.
    by_size = sorted(range(len(nodes)), key=lambda index: sorted(nodes[index]["status"].get("capacity", {}).items(), reverse=True))
    # Divide the sorted nodes into ``count`` equal ranges, and take the middle node of each.
    chosen = [by_size[(2 * number + 1) * len(nodes) // (2 * count)] for number in range(count)]
    return [nodes[index] for index in sorted(chosen)]


def for_trace(config: ClusterConfig, trace: Trace | None = None, overcommit: object = 1) -> ClusterConfig:
    """Return the configuration with containers that start at once, GPUs that can be shared, and overcommitted nodes."""
    factors = _overcommit_factors(overcommit)
    model = config.model or (config.kubelet.model if config.kubelet else None) or InstantModel()
    is_pod_per_core = trace is not None and trace.is_pod_per_core

    @IdentityMemo  # caches by the identity of the argument, since the nodes of one template share one status object
    def prepared_status(status: Object) -> Any:
        node = {"status": _overcommitted(status, factors)}
        if is_pod_per_core:
            node = _with_pod_per_core(node)
        changed = with_share_resource(node)["status"]
        return status if changed == status else changed  # an unchanged status stays the shared object

    def prepared(node: Object) -> Object:
        status = prepared_status(node["status"])
        return node if status is node["status"] else {**node, "status": status}

    def prepared_pool(pool: Pool) -> Pool:
        if not pool.allocatable.keys() >= {"cpu", "memory"}:  # such a pool copies existing nodes, which are prepared already
            return pool
        sample_node = from_template(pool.template(zone=""), name="")
        return replace(pool, allocatable=prepared(sample_node)["status"]["allocatable"])

    autoscaler = config.autoscaler
    if autoscaler is not None:
        # A replay recreates evicted Pods even though they have no controller; ``replaces_bare_pods`` tells the autoscaler so.
        autoscaler = replace(autoscaler, pools=tuple(map(prepared_pool, autoscaler.pools)), replaces_bare_pods=True)
    nodes = tuple(_with_large_pod_cidrs(map(prepared, config.nodes)))
    images = config.images and (*config.images, IMAGE)  # the image of a table's jobs always exists
    return replace(config, nodes=nodes, model=model, autoscaler=autoscaler, images=images)


def _overcommit_factors(overcommit: object) -> dict[str, "Fraction"]:
    """Return the overcommit factor of each resource, omitting factors of 1. Raises ValueError for an invalid factor."""
    given = dict(overcommit) if isinstance(overcommit, Mapping) else dict.fromkeys((CPU, MEMORY), overcommit)
    for name, factor in given.items():
        if name not in (CPU, MEMORY) or isinstance(factor, bool) or not isinstance(factor, Real) or not 0 < float(factor) <= OVERCOMMIT_MAX:
            expected = f'a factor above 0 and up to {OVERCOMMIT_MAX}, such as 1.2, or one for each of "cpu" and "memory"'
            raise ValueError(f"overcommit is {overcommit!r}; expected {expected}")
    if all(factor == 1 for factor in given.values()):
        return {}
    from fractions import Fraction

    return {name: Fraction(str(factor)) for name, factor in given.items() if factor != 1}


def _overcommitted(status: Object, factors: Mapping[str, "Fraction"]) -> Object:
    """Return a node's status with its capacity and allocatable amounts multiplied by the ``factors``."""
    changed = dict(status)
    for field in ("capacity", "allocatable"):
        if not factors or not status.get(field):
            continue
        amounts = amounts_of(status[field])
        scaled = {name: int(amounts[name] * factor) for name, factor in factors.items() if name in amounts}
        quantities = {name: from_milli(each) if name == CPU else str(each) for name, each in scaled.items()}
        changed[field] = {**status[field], **quantities}
    return changed


def _with_pod_per_core(node: Object) -> Object:
    """Raise a node's default limit of 110 Pods to its number of cores, for traces in which each Pod takes one core."""
    amounts = amounts_of(node["status"].get("allocatable"))
    cores = amounts.get("cpu", 0) // 1000
    if amounts.get("pods") != int(CAPACITY["pods"]) or cores <= amounts["pods"]:
        return node
    raised = {field: {**node["status"].get(field, {}), "pods": str(cores)} for field in ("capacity", "allocatable")}
    return {**node, "status": {**node["status"], **raised}}


def _with_large_pod_cidrs(nodes: Iterable[Object]) -> Iterator[Object]:
    """Give a larger podCIDR to each node that allows more Pods than the default podCIDR has addresses for."""
    address = LARGE_CIDRS_START
    for node in nodes:
        pod_limit = node_amounts(node["status"]["allocatable"]).get(PODS, 0)
        spec = node.get("spec") or {}
        if pod_limit <= DEFAULT_POD_IP_COUNT or "podCIDR" in spec:
            yield node
            continue
        host_bits = min((pod_limit + 2).bit_length(), HOST_BITS_MAX)  # some addresses of a podCIDR are not available to Pods
        address = -(-address >> host_bits) << host_bits  # round up to a multiple of the network's size
        yield {**node, "spec": {**spec, "podCIDR": f"{IPv4Address(address)}/{32 - host_bits}"}}
        address += 1 << host_bits


def with_share_resource(node: Object) -> Object:
    """Return the node with an extra resource that counts its GPUs in thousandths, so that Pods can request fractions of a GPU."""
    status = dict(node["status"])
    for field in ("capacity", "allocatable"):
        gpus = amounts_of(status[field])[GPU] if GPU in (status.get(field) or ()) else 0
        if gpus:
            status[field] = {**status[field], SHARE_RESOURCE: str(gpus * WHOLE)}
    return {**node, "status": status}


def shares_gpus(trace: Trace) -> bool:
    """Return whether some Pod requests a fraction of a GPU."""
    return any(SHARE_LABEL in template.labels for template in trace.templates)


def scheduler_arguments(options: Mapping[str, Any], trace: Trace | None, warn: Warn, named: Iterable[str] = ()) -> dict[str, Any]:
    """Return the ``scheduler_config`` and ``scheduler_plugins`` arguments of ``Cluster``.

    The configuration enables the user's plugins and those that the trace needs, and has a profile for Pods that name no scheduler.
    It also has one for each scheduler that Pods have ``named``. Otherwise a variant would lose only because it leaves those Pods pending.
    """
    plugins = tuple(options.get("scheduler_plugins", ()))
    has_gpu_sharing = trace is not None and shares_gpus(trace)
    if has_gpu_sharing and not any(issubclass(plugin, GpuDevices) for plugin in plugins):
        plugins = (GpuDevices, *plugins)
    if trace is not None and may_have_topology(trace):
        plugins = (*plugins, GangTopology)  # as the last filter, it is blamed only for nodes that all others pass
    scheduler = configure_scheduler(options.get("scheduler_config"), plugins)
    if trace is not None and trace.gang_J.any():  # ``gang_J`` has one flag per job: whether its Pods must start together
        scheduler = with_plugin(scheduler, GangScheduling)
    by_name = {profile.scheduler_name: profile for profile in scheduler.profiles}
    fallback = by_name.get(DEFAULT_SCHEDULER_NAME, scheduler.profiles[0])
    if len(by_name) > 1:
        warn(f"of the profiles {', '.join(by_name)}, Pods that name no scheduler use {fallback.scheduler_name}")
    missing = sorted({DEFAULT_SCHEDULER_NAME, *named} - by_name.keys())
    for name in missing:
        if name != DEFAULT_SCHEDULER_NAME:
            warn(f"Pods name the scheduler {name}; where no profile has that name, the profile {fallback.scheduler_name} places them")
    profiles = (*scheduler.profiles, *(replace(fallback, scheduler_name=name) for name in missing))
    return {"scheduler_config": replace(scheduler, profiles=profiles), "scheduler_plugins": plugins}
