"""Warnings about the configuration of a node autoscaler: which defaults were assumed, and which settings cannot work.

A *pool* is a configured type of machine, and an *offering* is a pool in one zone with one capacity type (spot or on-demand). ``Cloud`` is
the simulated cloud provider, ``View`` is the autoscaler's copy of the cluster, and ``CaOptions`` are the flags of Cluster Autoscaler.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence

from kubesim.api.meta import name_of, without_keys
from kubesim.api.node_labels import is_control_plane
from kubesim.api.node_template import NodeTemplate
from kubesim.api.resources import node_amounts
from kubesim.autoscaler.cloud import Cloud
from kubesim.autoscaler.options import REGISTRATION_NS_MAX, CaOptions, KarpenterOptions
from kubesim.autoscaler.records import Pod
from kubesim.autoscaler.view import View
from kubesim.kernel.time import format_duration
from kubesim.snapshot.model import list_briefly
from kubesim.types import Object
from kubesim.workload.pools import Pool


def cloud_warnings(pools: Sequence[Pool], options: CaOptions | KarpenterOptions, cloud: Cloud, nodes: Sequence[Object]) -> Iterator[str]:
    """Yield the warnings that follow from the pools, the options and the existing nodes when the autoscaler starts."""
    offerings = {name_of(node): cloud.offering_of(node) for node in nodes if not is_control_plane(node)}
    sizes = Counter(each.pool.name for each in offerings.values() if each)
    if not pools:  # the pools are then inferred from the existing nodes; "none" in the message means no pools
        assumed = "any size from 0 and a provision_time of 2m" + ("" if cloud.has_prices else "; no cost is known without prices")
        yield f"none are given, so those of the nodes are used ({list_briefly(list(sizes))}), with {assumed}"
    unpooled = [name for name, offering in offerings.items() if offering is None]
    if unpooled:
        yield f"{len(unpooled):,} of {len(offerings):,} worker nodes belong to no pool, such as {unpooled[0]}"
    with_spot_price = [pool.name for pool in pools if pool.spot_price is not None]
    if isinstance(options, CaOptions) and with_spot_price:
        yield f"{list_briefly(with_spot_price)}: spot_price has no effect under Cluster Autoscaler; add a pool with capacity_type: spot"
    with_min = [pool.name for pool in pools if pool.min]
    if not isinstance(options, CaOptions) and with_min:
        yield f"{list_briefly(with_min)}: min has no effect under Karpenter"
    for pool in pools:
        if sizes[pool.name] > pool.max:
            yield f"{pool.name} has {sizes[pool.name]} nodes, more than its max of {pool.max}; it will not grow"
        if not isinstance(options, CaOptions):
            if pool.provision_time_ns > REGISTRATION_NS_MAX:
                yield f"{pool.name} can never grow: its provision_time exceeds Karpenter's {format_duration(REGISTRATION_NS_MAX)}"
            continue
        if sizes[pool.name] < pool.min and not options.enforce_node_group_min_size:
            yield f"{pool.name} has {sizes[pool.name]} nodes; it grows to its min of {pool.min} only with enforce-node-group-min-size"
        if pool.provision_time_ns > options.max_node_provision_time_ns:
            limit = format_duration(options.max_node_provision_time_ns)
            yield f"{pool.name} can never grow: its provision_time exceeds max-node-provision-time ({limit})"


def unusable_pool_warnings(view: View, cloud: Cloud) -> Iterator[str]:
    """Yield a warning for each offering whose new nodes can run no Pod. It names only the pool if that is true of all its offerings."""
    reasons = {offering: _why_unusable(view, offering.template) for offering in cloud.offerings}
    usable_pools = {offering.pool.name for offering, reason in reasons.items() if not reason}
    for offering, reason in reasons.items():
        if reason:
            yield f"{offering if offering.pool.name in usable_pools else offering.pool.name} can never hold a Pod: {reason}"


def _why_unusable(view: View, template: NodeTemplate) -> str:
    """Return why a new node has no resources left for any Pod, or "" if it has some."""
    allocatable, free = node_amounts(template.node["status"]["allocatable"]), view.daemons.free_resources_on(template)
    for name in ("cpu", "memory", "pods"):
        if free.get(name, 0) <= 0:
            return f"its DaemonSets take all of its {name}" if allocatable.get(name) else f"its allocatable {name} is 0"
    return ""


def is_too_large(view: View, cloud: Cloud, pod: Pod, ignored: Collection[str]) -> bool:
    """Return whether a Pod requests more than a new node of any pool has left after its DaemonSet Pods, of a resource not ``ignored``."""
    free_by_offering = (view.daemons.free_resources_on(offering.template) for offering in cloud.offerings)
    # ``pod.facts`` is the parsed spec, and ``requests.real`` its requests without the scheduler's non-zero defaults.
    requests = without_keys(pod.facts.requests.real, *view.engine.filters.device_resources, *ignored)
    return all(any(amount > free.get(name, 0) for name, amount in requests.items()) for free in free_by_offering)
