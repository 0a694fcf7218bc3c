"""A hypothesis strategy for faults that apply to the components, hosts, nodes and Pods of a given cluster."""

from collections.abc import Collection, Mapping

from hypothesis import strategies as st

from kubesim.api import meta
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.programs.progress import LEASES
from kubesim.faults.effects import CONTROL_PLANE
from kubesim.faults.hosts import Host
from kubesim.testing.generate.fault_kinds import DEFAULT_KINDS, LONG_SECONDS_MAX, ROWS, Names, Targets
from kubesim.testing.generate.objects import any_of
from kubesim.types import Object

HOST_LATENCIES = ("80ms",)
DEFAULT_LEASE_SECONDS = 15  # that of client-go's leader election
BUILT_IN_LEASES = ("kube-scheduler", "kube-controller-manager", "apiserver-")


def faults(cluster: Cluster, kinds: Collection[str] | None = None) -> st.SearchStrategy[Object]:
    """Return a strategy for the arguments of ``cluster.inject(**fault)``. Each fault has a duration, and targets something that exists.

    ``kinds`` may name any kinds of fault; None stands for all but ``drop-event``. The strategy is empty if none applies to the cluster.
    """
    targets = targets_of(cluster)
    wanted = DEFAULT_KINDS if kinds is None else [kind for kind in ROWS if kind in kinds]
    possible = tuple(kind for kind in wanted if ROWS[kind].need.is_met(targets))
    extra = tuple(kind for kind in possible for _ in range(int(len(possible) * ROWS[kind].extra_share(targets))))
    return _faults(targets, possible + extra) if possible else st.nothing()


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
    programs = tuple(cluster.supervisor.controllers)
    leases = _own_leases(cluster) if programs else []
    holders = {each.get("holderIdentity") for each in leases}
    return Targets(
        programs=programs,
        components=components,
        lease_seconds=max(map(_duration_seconds, leases), default=0),
        leaders=tuple(name for name in programs if name in holders),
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


def _own_leases(cluster: Cluster) -> list[Object]:
    """Return the specs of the Leases, apart from those of nodes and of the control plane, and those that no drawn fault outlasts."""
    leases = (each for each in cluster.objects(LEASES) if meta.namespace_of(each) != "kube-node-lease")
    specs = (each.get("spec") or {} for each in leases if not meta.name_of(each).startswith(BUILT_IN_LEASES))
    return [each for each in specs if _duration_seconds(each) < LONG_SECONDS_MAX]


def _duration_seconds(lease_spec: Object) -> int:
    return int(lease_spec.get("leaseDurationSeconds") or DEFAULT_LEASE_SECONDS)


def _pod_labels(cluster: Cluster) -> tuple[tuple[str, str], ...]:
    """Return each label of a Pod once, as its namespace and "key=value"."""
    labels: set[tuple[str, str]] = set()
    for pod in cluster.objects("pods"):
        namespace = meta.namespace_of(pod)
        labels.update((namespace, f"{key}={value}") for key, value in meta.labels_of(pod).items())
    return tuple(sorted(labels))
