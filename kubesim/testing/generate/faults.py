"""A hypothesis strategy for faults that apply to the components, hosts, nodes and Pods of a given cluster."""

from collections.abc import Collection
from typing import Any

from hypothesis import strategies as st

from kubesim.api import meta
from kubesim.cluster.cluster import Cluster
from kubesim.faults.contract import CONTROL_PLANE
from kubesim.testing.generate.objects import any_of
from kubesim.testing.search.selection import API_KINDS
from kubesim.types import Object

StrategiesByKind = dict[str, dict[str, st.SearchStrategy[Any]]]  # kind of fault -> the strategies of its parameters
POD_SELECTION = "pods"  # stands for a selector and its namespace, which are drawn together
NODE_KINDS = ("fail-node", "shutdown-node", "lose-lease", "disk-pressure", "memory-pressure")
SHORT_DURATIONS = st.integers(1, 40).map("{}s".format)  # may outlast a leader's Lease
LONG_DURATIONS = st.integers(1, 400).map("{}s".format)  # may outlast the toleration of an unreachable node


def faults(cluster: Cluster, kinds: Collection[str] | None = None) -> st.SearchStrategy[Object]:
    """Return a strategy for the arguments of ``cluster.inject(**fault)``. Each fault has a duration, and targets something that exists.

    ``kinds`` limits the kinds of fault. The strategy is empty if none of those kinds applies to the cluster.
    """
    table = _component_faults(cluster) | _host_faults(cluster) | _node_faults(cluster) | _pod_faults(cluster)
    allowed = {kind: parameters for kind, parameters in table.items() if kinds is None or kind in kinds}
    return _faults(cluster, allowed) if allowed else st.nothing()


@st.composite
def _faults(draw: st.DrawFn, cluster: Cluster, table: StrategiesByKind) -> Object:
    kind = draw(any_of(*table))
    fault = {"kind": kind}
    for name, values in {"duration": SHORT_DURATIONS, **table[kind]}.items():
        fault[name] = draw(values)
    fault |= fault.pop(POD_SELECTION, {})
    name, places = _locations(cluster, fault)
    if places:
        fault[name] = draw(any_of(*places))
    return fault


def _locations(cluster: Cluster, fault: Object) -> tuple[str, Collection[str]]:
    """Return a further parameter and its values: the node or host of the fault's component, or the other end of the link that it cuts."""
    if fault.get("component") == "kubelet":
        return "node", cluster.parts.kubelets.nodes
    if fault["kind"] == "cut-link":
        return "to", [name for name in cluster.hosts if name != fault["host"]]
    return "host", [name for name, host in (cluster.parts.hosts or {}).items() if fault.get("component") in host.processes]


def _component_faults(cluster: Cluster) -> StrategiesByKind:
    user_controllers = list(cluster.supervisor.controllers)
    built_in = [*CONTROL_PLANE, *(["kubelet"] if cluster.parts.kubelets.nodes else [])]
    table: StrategiesByKind = {
        "crash": {"component": any_of(*user_controllers, *built_in)},
        "pause": {"component": any_of(*built_in)},
        "lose-quorum": {"seed": st.integers(0, 9)},  # the seed varies which etcd members crash
    }
    if user_controllers:
        users = any_of(*user_controllers)
        for kind in API_KINDS:  # the fault lets ``after`` matching requests or events pass, and then hits at most ``times`` of them
            table[kind] = {"user": users, "after": st.integers(0, 3), "times": st.integers(1, 2), "delay": SHORT_DURATIONS}
    return table


def _host_faults(cluster: Cluster) -> StrategiesByKind:
    if cluster.parts.hosts is None:
        return {}
    host = {"host": any_of(*cluster.hosts)}
    table: StrategiesByKind = dict.fromkeys(("fail-host", "pause-host", "isolate-host"), host)
    return table | {"slow-host": {**host, "latency": any_of("80ms")}, "cut-link": {**host, "oneWay": st.booleans()}}


def _node_faults(cluster: Cluster) -> StrategiesByKind:
    if not cluster.parts.kubelets.nodes:
        return {}
    names = any_of(*cluster.parts.kubelets.nodes)
    node = {"node": names, "duration": LONG_DURATIONS}
    return {
        **dict.fromkeys(NODE_KINDS, node),
        "flap-node": {**node, "down": any_of("50s"), "up": any_of("15s")},
        "slow-disk": {**node, "factor": st.integers(2, 20)},
        "partition": {"nodes": st.lists(names, min_size=1, max_size=2, unique=True), "duration": LONG_DURATIONS},
        "image-pull-error": {"image": any_of("*"), "duration": LONG_DURATIONS},
    }


def _pod_faults(cluster: Cluster) -> StrategiesByKind:
    labels = {(meta.namespace_of(pod), f"{key}={value}") for pod in cluster.objects("pods") for key, value in meta.labels_of(pod).items()}
    if not labels:
        return {}
    pods = {POD_SELECTION: any_of(*sorted(labels)).map(_pod_selection), "duration": LONG_DURATIONS}
    return {"crash-loop": pods, "oom": pods, "kill-pods": {**pods, "count": st.integers(1, 3)}}


def _pod_selection(label: tuple[str, str]) -> Object:
    namespace, selector = label
    return {"selector": selector} if namespace == "default" else {"selector": selector, "namespace": namespace}
