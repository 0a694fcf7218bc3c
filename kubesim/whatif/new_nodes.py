"""Add new nodes to a cluster in a what-if experiment, modelled on its existing nodes. Rolling drains and ``plan`` use this."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import count, islice

from kubesim.api.meta import labels_of, name_of, namespace_of
from kubesim.api.node_labels import INSTANCE_TYPE, is_control_plane, zone_of
from kubesim.api.node_template import NodeTemplate, NodeTemplates
from kubesim.apiserver.requests import create
from kubesim.cluster.cluster import Cluster
from kubesim.types import Object
from kubesim.workload.node_pool import POOL_LABELS

JOIN_TIME = "15s"


def replacement_templates(cluster: Cluster, names: Sequence[str]) -> dict[str, NodeTemplate]:
    """Return a template for a new node with the pool, size and zone of each named node. A node without a pool label is its own pool."""
    nodes, templates = {name_of(node): node for node in cluster.objects("nodes")}, NodeTemplates(cluster.objects)
    pools = defaultdict(list)
    for node in nodes.values():
        pools[_pool_of(node)].append(node)
    return {name: templates.of(pools[_pool_of(nodes[name])], zone_of(nodes[name]), like=nodes[name]) for name in names}


def _pool_of(node: Object) -> tuple[str, bool]:
    labels = labels_of(node)
    pool = next((f"{key}={labels[key]}" for key in POOL_LABELS if key in labels and key != INSTANCE_TYPE), name_of(node))
    return pool, is_control_plane(node)


def join(cluster: Cluster, orders: Iterable[tuple[NodeTemplate, str, int]], cordoned: bool = False) -> list[str]:
    """Add nodes and return their names. Each of ``orders`` is (template, name prefix, count).

    The nodes start cordoned, so that DaemonSet Pods are bound before other Pods fill them. With ``cordoned``, they remain so.
    """
    taken, planned = set(map(name_of, cluster.objects("nodes"))), dict[str, NodeTemplate]()
    for template, prefix, number in orders:
        free = (name for index in count(1) if (name := f"{prefix}{index}") not in taken and name not in planned)
        planned |= dict.fromkeys(islice(free, number), template)
    if not planned:
        return []
    nodes = (template.named(name) for name, template in planned.items())
    cluster.add_nodes([{**node, "spec": {**node.get("spec", {}), "unschedulable": True}} for node in nodes])
    for name, template in planned.items():
        for resource, obj in template.companions(cluster.get("Node", name)):
            cluster.parts.send(create(resource, namespace_of(obj), obj))  # a simulated driver may have created it already
        for pod in template.static_pods:
            cluster.add_static_pod(name, pod)
    cluster.run_for(JOIN_TIME)
    if not cordoned:
        cluster.uncordon(*planned)
    return list(planned)
