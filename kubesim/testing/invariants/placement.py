"""Finds the Pods that the scheduler calls unschedulable although they fit a node.

Such a Pod points to a stale cache or a missed retry. Each is offered to a new ``SchedulingEngine``, the scheduling algorithm without a
cluster. That is built from the API objects alone, and so shares no queue or cache with the scheduler.
"""

from kubesim.api import meta
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.reports.inspection import fresh_engine
from kubesim.testing.invariants.controllers.volumes import claim_names
from kubesim.testing.invariants.terms import condition, field, is_active
from kubesim.types import Object

# The scheduler sets this annotation on a claim to have its volume provisioned.
SELECTED_NODE = "volume.kubernetes.io/selected-node"


def placeable_pods(cluster: Cluster) -> dict[str, str]:
    """Map the "namespace/name" of each unschedulable Pod that does fit to the name of a node for it.

    The result is empty if the scheduler has custom plugins or extenders, since they may have state that a new engine lacks.
    """
    waiting = list(filter(_waits_alone, cluster.objects("pods")))
    if not waiting or cluster.parts.scheduler.engine.profile_set.has_custom_plugins:
        return {}
    engine = fresh_engine(cluster.parts)
    nodes = {}
    provisioning = {meta.key_of(each) for each in cluster.objects("persistentvolumeclaims") if _is_being_provisioned(each)}
    for pod in waiting:
        if any(meta.key(meta.namespace_of(pod), name) in provisioning for name in claim_names(pod)):
            continue  # it keeps its old condition while it waits in PreBind
        with engine.trial():  # undoes the placement, so that each Pod is tried alone
            decision = engine.schedule(pod)
        if decision.result == "scheduled":
            nodes[meta.key_of(pod)] = decision.node_name
    return nodes


def _is_being_provisioned(claim: Object) -> bool:
    return SELECTED_NODE in meta.annotations_of(claim) and field(claim, "status", "phase") == "Pending"


def _waits_alone(pod: Object) -> bool:
    """Whether a Pod is marked unschedulable and is in no gang. A member of a gang may fit, and rightly wait for the others."""
    is_unschedulable = condition(pod, "PodScheduled").get("reason") == "Unschedulable" and not pod["spec"].get("nodeName")
    return is_unschedulable and is_active(pod) and not pod["spec"].get("schedulingGroup")
