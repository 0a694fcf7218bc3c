"""A cluster's node autoscaler: start it, and ask it for reasons."""

from typing import TYPE_CHECKING

from kubesim.api.crd import karpenter
from kubesim.api.meta import annotations_of, labels_of, name_of, uid_of
from kubesim.api.node_template import ObjectsOf
from kubesim.api.problems import Problem
from kubesim.apiserver.requests import create
from kubesim.autoscaler.options import KARPENTER
from kubesim.cluster.config import ClusterConfig
from kubesim.cluster.control_plane import ControlPlane
from kubesim.cluster.offered import DEFINITIONS, await_served
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.autoscaler.base import Autoscaler

SUGGESTION = "autoscaler"  # the source of the warning
AUTOSCALER_SIGNS = {  # in the keys of a node's labels, annotations and taints, or in the name of a Pod or ConfigMap
    "karpenter": ("karpenter",),
    "cluster-autoscaler": ("cluster-autoscaler", "ClusterAutoscaler", "k8s.io/autoscaler"),
}


def start_autoscaler(config: ClusterConfig, parts: ControlPlane, objects: ObjectsOf, warnings: list[Problem]) -> "Autoscaler | None":
    """Start the autoscaler of a configuration, if it has one. Raises ValueError for a pool without a size."""
    settings = config.autoscaler
    if settings is None:
        return None
    from kubesim.autoscaler import component  # most clusters have none

    if settings.name == KARPENTER:
        _define_kinds(parts)
    link, absent = parts.link(settings.name), config.snapshot.absent_owners if config.snapshot else ()
    return component.start_autoscaler(settings, link, parts.kubelets, objects, warnings, config.scheduler, config.scheduler_plugins, absent)


def _define_kinds(parts: ControlPlane) -> None:
    """Serve Karpenter's kinds, as its installation does. Its real definitions may replace these."""
    for own in karpenter.DEFINITIONS:
        if parts.apiserver.peek(DEFINITIONS, "", name_of(own)) is None:
            parts.apiserver.call(create(DEFINITIONS, "", own))
            await_served(parts.apiserver, name_of(own), None)


def suggestions(objects: ObjectsOf) -> list[str]:
    """A sentence for each node autoscaler that a cluster's objects show."""
    words = {name_of(obj) for resource in ("pods", "configmaps") for obj in objects(resource)}
    for node in objects("nodes"):
        words.update(labels_of(node), annotations_of(node), (taint["key"] for taint in node["spec"].get("taints", ())))
    text = " ".join(words).replace("cluster-autoscaler-operator", "")  # every OpenShift cluster has it, with or without an autoscaler
    found = [name for name, signs in AUTOSCALER_SIGNS.items() if any(sign in text for sign in signs)]
    return [f"the cluster seems to run {name}, which may add and remove nodes; simulate it with --autoscaler {name}" for name in found]


def autoscaler_summary(autoscaler: "Autoscaler | None") -> Object:
    """The key ``autoscaler`` of a cluster's summary, if it has one."""
    if autoscaler is None:
        return {}
    from kubesim.autoscaler.summary import summarize

    return {"autoscaler": summarize(autoscaler)}


def why_stays(autoscaler: "Autoscaler | None", node: str) -> Object:
    """Why a node is still there, or when and why it was removed. Raises ValueError for an unknown node, or without an autoscaler."""
    if autoscaler is None:
        raise ValueError(f"only an autoscaler removes nodes; give one (--autoscaler, or autoscaler= in Python) to ask why {node} stays")
    stay = autoscaler.why_stays(node)
    answer = {"node": node, "autoscaler": autoscaler.name, "reason": stay.reason, "message": stay.message, "setting": stay.setting}
    return answer | {"launch": autoscaler.why_launched(node)}


def why_no_node(autoscaler: "Autoscaler | None", pod: Object) -> Object:
    """The key ``autoscaler`` of a Pod's explanation; nothing unless the Pod waits for a node."""
    message = autoscaler.explain_pod(uid_of(pod)) if autoscaler else ""
    return {"autoscaler": message} if message else {}
