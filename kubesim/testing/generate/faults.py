"""A hypothesis strategy for faults that apply to the components, hosts, nodes and Pods of a given cluster."""

from collections.abc import Collection, Mapping

from hypothesis import strategies as st

from kubesim.api import meta
from kubesim.cluster.cluster import Cluster
from kubesim.faults.contract import CONTROL_PLANE
from kubesim.faults.hosts import Host
from kubesim.testing.generate.fault_kinds import DEFAULT_KINDS, ROWS, Names, Targets
from kubesim.testing.generate.objects import any_of
from kubesim.types import Object

HOST_LATENCIES = ("80ms",)


def faults(cluster: Cluster, kinds: Collection[str] | None = None) -> st.SearchStrategy[Object]:
    """Return a strategy for the arguments of ``cluster.inject(**fault)``. Each fault has a duration, and targets something that exists.

    ``kinds`` may name any kinds of fault; None stands for all but ``drop-event``. The strategy is empty if none applies to the cluster.
    """
    targets = targets_of(cluster)
    wanted = DEFAULT_KINDS if kinds is None else [kind for kind in ROWS if kind in kinds]
    possible = tuple(kind for kind in wanted if ROWS[kind].need.is_met(targets))
    return _faults(targets, possible) if possible else st.nothing()


@st.composite
def _faults(draw: st.DrawFn, targets: Targets, kinds: Names) -> Object:
    kind = draw(any_of(*kinds))
    row = ROWS[kind]
    duration = draw(row.durations)
    parameters = draw(row.parameters(targets))
    return {"kind": kind, "duration": duration, **parameters}


def targets_of(cluster: Cluster) -> Targets:
    """Return what faults can hit in a cluster now."""
    nodes = tuple(cluster.parts.kubelets.nodes)
    hosts: Mapping[str, Host] = cluster.parts.hosts or {}
    provider = None if cluster.autoscaler is None else cluster.faults.target.provider()
    pools = [pool for pool, _, _ in provider.offering_keys()] if provider else []
    spot_nodes = provider.spot_nodes(pool="", zone="") if provider else ()
    components = (*CONTROL_PLANE, "kubelet") if nodes else CONTROL_PLANE
    etcd_hosts = [name for name, host in hosts.items() if "etcd" in host.processes]
    placements = [(name, process) for name, host in hosts.items() for process in host.processes]
    return Targets(
        programs=tuple(cluster.supervisor.controllers),
        components=components,
        nodes=nodes,
        pod_labels=_pod_labels(cluster),
        pools=tuple(dict.fromkeys(pools)),
        spot_nodes=tuple(spot_nodes),
        hosts=tuple(hosts),
        members=tuple(etcd_hosts),
        placements=tuple(placements),
        host_latencies=HOST_LATENCIES,
        quorum_seed_count=10,
    )


def _pod_labels(cluster: Cluster) -> tuple[tuple[str, str], ...]:
    """Return each label of a Pod once, as its namespace and "key=value"."""
    labels: set[tuple[str, str]] = set()
    for pod in cluster.objects("pods"):
        namespace = meta.namespace_of(pod)
        labels.update((namespace, f"{key}={value}") for key, value in meta.labels_of(pod).items())
    return tuple(sorted(labels))
