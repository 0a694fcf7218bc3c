"""New nodes that are modelled on existing ones."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from kubesim.api.meta import labels_of, name_of, namespace_of
from kubesim.cluster.cluster import Cluster
from kubesim.kubelet.static_pods import is_mirror
from kubesim.types import Object
from kubesim.whatif.pods import node_of

# Taints that describe the state of one machine, not its pool.
STATE_TAINTS = (
    "node.kubernetes.io/", "node.cloudprovider.kubernetes.io/", "karpenter.sh/disrupt",
    "ToBeDeletedByClusterAutoscaler", "DeletionCandidateOfClusterAutoscaler",
)  # fmt: skip
JOIN_TIME = "15s"


class NodeModel(NamedTuple):
    """How to make nodes: the start of their names, their template and their static Pods."""

    prefix: str
    template: Object
    static_pods: Sequence[Object] = ()


def models_of(cluster: Cluster) -> dict[str, NodeModel]:
    """For each node, the model of a fresh one like it."""
    static: dict[str, list[Object]] = {}
    for pod in filter(is_mirror, cluster.objects("pods")):
        metadata = {"name": name_of(pod).removesuffix(f"-{node_of(pod)}"), "namespace": namespace_of(pod), "labels": dict(labels_of(pod))}
        static.setdefault(node_of(pod), []).append({"metadata": metadata, "spec": pod["spec"]})
    return {name_of(node): NodeModel("replacement-", _template(node), static.get(name_of(node), ())) for node in cluster.objects("nodes")}


def _template(node: Object) -> Object:
    taints = [taint for taint in node["spec"].get("taints", ()) if not taint["key"].startswith(STATE_TAINTS)]
    labels = {key: value for key, value in labels_of(node).items() if value != name_of(node)}  # local volumes select by such labels
    return {"metadata": {"labels": labels}, "spec": {"taints": taints}, "status": {"allocatable": node["status"].get("allocatable", {})}}


def join(cluster: Cluster, orders: Iterable[tuple[NodeModel, int]], cordoned: bool = False) -> list[str]:
    """Add so many nodes of each model. They take other Pods only after their DaemonSets' Pods, which could otherwise find no room."""
    names = []
    for model, count in orders:
        template = {**model.template, "spec": {**model.template["spec"], "unschedulable": True}}
        for name in cluster.add_nodes({"count": count, "template": template, "prefix": model.prefix}) if count else ():
            names.append(name)
            for pod in model.static_pods:
                cluster.add_static_pod(name, pod)
    if names:
        cluster.run_for(JOIN_TIME)
        if not cordoned:
            cluster.uncordon(*names)
    return names
