"""Unbind the Pods of a snapshot (a dump of a cluster's objects), so that ``compare`` can schedule them again with different settings.

The Pods wait behind a scheduling gate while the cluster starts. That lets DaemonSets reach new nodes first, and ensures that every
placement is recorded.
"""

from collections.abc import Collection
from dataclasses import replace

from kubesim._base.spelling import spell_option
from kubesim.api.meta import controller_of, is_terminating, name_of, namespace_of, uid_of
from kubesim.cluster.cluster import Cluster
from kubesim.report.units import format_count
from kubesim.scheduler import without_node
from kubesim.scheduler.state import is_terminal
from kubesim.snapshot.model import Snapshot
from kubesim.snapshot.pod_mutations import GATE
from kubesim.snapshot.replacer import template_from
from kubesim.types import Object
from kubesim.workload.exported import without

NOTE = "the dump is rescheduled: except for DaemonSet and static Pods, terminating Pods are dropped and all others start afresh"
VOLUME_FIELDS = ("volumesAttached", "volumesInUse")  # of a node's status


def with_pods_pending(snapshot: Snapshot, kept_nodes: Collection[str], keeps_placed: bool = False) -> Snapshot:
    """Return the snapshot with only the nodes in ``kept_nodes``, and with its Pods pending.

    Finished, DaemonSet and static Pods are kept unchanged if their node is kept, and dropped otherwise. Other terminating Pods are dropped.
    With ``keeps_placed``, all Pods on the kept nodes stay there.
    """
    pods = {}
    pending_uids = set()  # the uids of the Pods that become pending
    for key, pod in snapshot.objects.get("pods", {}).items():
        # The controller of a static Pod's mirror is its Node.
        is_immovable = is_terminal(pod) or (controller_of(pod) or {}).get("kind") in ("DaemonSet", "Node")
        if (is_immovable or keeps_placed) and pod["spec"].get("nodeName") in kept_nodes:
            pods[key] = pod
        elif not (is_immovable or is_terminating(pod)):
            pods[key] = _pending(pod)
            pending_uids.add(uid_of(pod))
    nodes = {name: without(node, "status", VOLUME_FIELDS) for name, node in snapshot.objects["nodes"].items() if name in kept_nodes}
    objects = {**snapshot.objects, "pods": pods, "nodes": nodes, "volumeattachments.storage.k8s.io": {}}
    # ``held`` has the uids of the objects that controllers and kubelets leave as dumped. The pending Pods must no longer be among them.
    held = snapshot.held - pending_uids
    # Revision 0 marks the result as a dump, whose objects get new resourceVersions when it is loaded.
    return replace(snapshot, objects=objects, held=held, down_nodes=snapshot.down_nodes & nodes.keys(), revision=0)


def _pending(pod: Object) -> Object:
    """Return the Pod without its node and its status, and with the scheduling gate ``GATE``."""
    spec = dict(without_node(pod)["spec"])
    spec.pop("readinessGates", None)  # no simulated controller would set their conditions
    spec["schedulingGates"] = [*spec.get("schedulingGates", ()), GATE]
    status = {"phase": "Pending", **{name: value for name, value in pod["status"].items() if name == "qosClass"}}
    return {**pod, "metadata": {**pod["metadata"], **template_from(pod)["metadata"]}, "spec": spec, "status": status}


def release(cluster: Cluster) -> None:
    """Remove the scheduling gate that ``with_pods_pending`` added from every Pod."""
    for pod in list(cluster.objects("pods")):
        gates = pod["spec"].get("schedulingGates", ())
        if GATE in gates:
            body = {"spec": {"schedulingGates": [gate for gate in gates if gate != GATE] or None}}
            cluster.patch("Pod", name_of(pod), body, namespace_of(pod), patch_type="merge")


def replacement_note(snapshot: Snapshot, nodes: object) -> str:
    """Say that the option ``nodes`` gives all nodes, since in other runs on a dump it adds some."""
    dumped = format_count(len(snapshot.all("nodes")), "node")
    if isinstance(nodes, int):
        return f"{spell_option(f'--nodes {nodes}')} is the total: it replaces the dump's {dumped}, and is not added"
    return f"{spell_option('--nodes-file')} gives all nodes: it replaces the dump's {dumped}, and is not added"
