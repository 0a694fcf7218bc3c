"""Ends a node's pressure early if a DaemonSet with ``maxSurge`` floods the node with Pods.

As in Kubernetes, such a DaemonSet at once replaces each Pod that the kubelet rejects or evicts, but waits up to 15 minutes between
deletions of the failed Pods. So the cluster would need hours or weeks to converge, through no fault of the user.
"""

from kubesim.api import meta
from kubesim.cluster.cluster import Cluster
from kubesim.kubelet.eviction.monitor import NodeMonitor
from kubesim.testing.invariants.state import DAEMON_SETS
from kubesim.testing.invariants.terms import field
from kubesim.types import Object

PRESSURE_KINDS = ("disk-pressure", "memory-pressure")
PODS_MAX = 4  # of one DaemonSet on one node; an update needs two


def relieve_flooded_node(cluster: Cluster, failed_pod: Object) -> None:
    """Call this with each Pod that a kubelet rejects or evicts."""
    agent = cluster.parts.kubelets.node(failed_pod["spec"]["nodeName"])
    if agent.monitor is None or not agent.monitor.conditions:
        return
    for daemon_set in cluster.apiserver.peek_all(DAEMON_SETS):
        surge = field(daemon_set, "spec", "updateStrategy", "rollingUpdate", "maxSurge", default=0)
        pod_count = sum(meta.is_controlled_by(worker.pod, daemon_set) for worker in agent.workers.values())
        if surge not in (0, "0%") and pod_count > PODS_MAX and meta.is_controlled_by(failed_pod, daemon_set):
            cluster.kernel.after(0, _end_pressure, cluster, agent.monitor)  # the kubelet is still admitting or evicting the Pod


def _end_pressure(cluster: Cluster, monitor: NodeMonitor) -> None:
    cluster.faults.end_matching(lambda fault: fault.kind.name in PRESSURE_KINDS)
    monitor.skip_transition()
