"""Overlapping faults of every kind: a state holds exactly while a fault holds it, and the cluster recovers when all have ended."""

import random
from itertools import combinations, permutations

import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st

from kubesim import Cluster
from kubesim.faults import api
from kubesim.faults.effects import CONTROL_PLANE
from kubesim.faults.registry import all_kinds
from kubesim.testing import builders, invariants
from tests.resync import resync_cluster

NODES = {f"node-{number}": f"zone-{(number - 1) % 2 + 1}" for number in range(1, 5)}
MASTERS = ["master-1", "master-2", "master-3"]
SECONDS = 120  # in which the faults begin
LEASE_WAIT_SECONDS = 16
MAINTENANCE = ("cordon-node", "drain-node")
POWER = ("fail-node", "shutdown-node")
SETUPS = {"local": {}, "three-control-planes": {"control_planes": 3}, "autoscaler": {"autoscaler": "cluster-autoscaler"}}
EAGER = {"scale-down-unneeded-time": "20s", "scale-down-delay-after-add": "10s"}  # so that nodes go before their faults begin


def of_nodes(rng):
    def place():
        return rng.choice([{"node": rng.sample(sorted(NODES), rng.randint(1, 2))}, {"node": "node-1"}, {"zone": "zone-1"}])

    return {
        **{kind: place() for kind in (*POWER, "partition", "lose-lease")},
        **{kind: {**place(), "fill": rng.choice([30, 60, 97])} for kind in ("disk-pressure", "memory-pressure")},
        "slow-disk": {**place(), "factor": rng.randint(2, 9)},
        "flap-node": {"node": "node-4", "down": "9s", "up": "7s"},
        "random-failures": {"node": "node-4", "mtbf": "10s", "mttr": "10s", "of": rng.choice([*POWER, "partition"])},
        "slow-link": {"from": "node-1", "to": "node-2", "latency": rng.randint(1, 9)},
        "image-pull-error": {"image": "*"},
        **{kind: {"selector": "app=web"} for kind in ("crash-loop", "oom", "kill-pods", "stuck-termination")},
        "stock-out": {},
        "spot-interruption": {},
    }


def of_components(rng, hosts):
    def place():
        component = rng.choice([*CONTROL_PLANE, "kubelet", "own"])
        where = {"host": rng.choice(hosts)} if hosts and component in CONTROL_PLANE else {}
        return {"component": component, **({"node": "node-1"} if component == "kubelet" else where)}

    rules = {kind: {"user": "own", "times": 2} for kind in api.KINDS}
    return {"crash": place(), "pause": place(), "stale-restart": {"component": "own", "lag": 3}, "lose-quorum": {}, **rules}


def of_hosts(rng):
    host, other = rng.sample(MASTERS[:2], 2)
    process = rng.choice([None, *CONTROL_PLANE])
    return {
        **{kind: {"host": host, "process": process} for kind in ("fail-host", "pause-host")},
        **{kind: {"host": host} for kind in ("isolate-host", "lossy-links")},
        **{kind: {"groups": [[host]]} for kind in ("partition-hosts", "partition-members")},
        "slow-host": {"host": host, "to": rng.choice([other, None]), "latency": rng.choice([0.01, 0.02])},
        "slow-etcd-disk": {"host": host, "latency": "20ms"},
        "cut-link": {"host": host, "to": other, "oneWay": rng.random() < 0.5},
        "drift-clock": {"host": host, "rate": 0.01},
    }


def draw_faults(rng, hosts):
    """Faults begin and end at whole seconds. A few kinds are drawn often, so that they meet on one target."""

    def table():
        return of_nodes(rng) | of_components(rng, hosts) | (of_hosts(rng) if hosts else {})

    kinds = [*rng.sample(sorted(table().keys() - api.KINDS), 7), rng.choice(sorted(api.KINDS))]

    def times():
        return {"at": rng.randrange(SECONDS), "duration": rng.randint(1, 90)}

    faults = [{"kind": kind, **table()[kind], **times()} for kind in rng.choices(kinds, k=16)]
    return faults + [{"kind": kind, "node": rng.choice(["node-1", "node-2"]), **times()} for kind in rng.choices(MAINTENANCE, k=2)]


def hits(fault, name):
    names = fault.get("node", ())
    return name in ([names] if isinstance(names, str) else names) or fault.get("zone") == NODES[name]


def is_api_silent(cluster, active):
    if cluster.parts.hosts:
        return cluster.parts.kubelets.link.is_waiting
    return any(fault["kind"] == "lose-quorum" or fault.get("component") in ("etcd", "kube-apiserver") for fault in active)


def check_nodes(cluster, active, were_off):
    agents = cluster.parts.kubelets.nodes
    for name in NODES.keys() & agents.keys() - {"node-4"}:  # that one also flaps
        agent, own = agents[name], [fault for fault in active if hits(fault, name)]
        kinds = {fault["kind"] for fault in own}
        is_off, is_cut_off = bool(kinds & {*POWER}), bool(kinds & {"partition", "crash", "pause"})
        is_booting = name in were_off and not agent.alive and is_api_silent(cluster, active)
        assert (agent.alive and agent.connected) == (not is_off and not is_cut_off and not is_booting), name
        assert not (is_off and agent.alive), name
        assert agent.lease is None or not (is_off or is_cut_off or "lose-lease" in kinds), name
        assert agent.runtime.slowness == max([1, *(fault["factor"] for fault in own if "factor" in fault)])
        if agent.monitor is not None:
            fill = max([0, *(fault["fill"] for fault in own if fault["kind"] == "memory-pressure")])
            assert agent.monitor.usage.reserved["memory"] == agent.monitor.capacity("memory") * fill // 100
    assert bool(cluster.parts.kubelets.image_errors) == any(fault["kind"] == "image-pull-error" for fault in active)


def check_links(cluster, active):
    links = cluster.faults.target.links
    for one, other in combinations(sorted(NODES.keys() & cluster.parts.kubelets.nodes.keys() - {"node-4"}), 2):
        assert links.is_cut(one, other) == any(fault["kind"] == "partition" and hits(fault, one) != hits(fault, other) for fault in active)
    if {"node-1", "node-2"} <= cluster.parts.kubelets.nodes.keys():
        assert links.latency_ns("node-1", "node-2") // 10**9 == max([0, *(fault["latency"] for fault in active if "from" in fault)])


def stops(faults, component):
    stopped = {fault.get("component", "etcd") for fault in faults if fault["kind"] in ("crash", "pause", "lose-quorum")}
    return not stopped.isdisjoint((component, "etcd", "kube-apiserver"))


def check_local_components(cluster, active, recent):
    """``recent`` faults are active, or ended so lately that a new leader may still wait for the Lease."""
    for component in ("kube-scheduler", "kube-controller-manager"):
        works = any(link.user == component and not link.is_halted for link in cluster.parts.links)
        assert not (works and stops(active, component)), component
        assert works or stops(recent, component), component


def check_hosts(cluster, active):
    def holds(kinds, host, process):
        own = (fault for fault in active if fault["kind"] in kinds and fault.get("host") == host)
        return any(fault.get("process", fault.get("component")) in (None, process) for fault in own)

    parts = cluster.parts
    for host in MASTERS:
        assert parts.apiservers[host].is_running != holds(("fail-host", "crash"), host, "kube-apiserver")
        member = parts.etcd_cluster.machines[f"{host}/etcd"].member
        if all(fault["kind"] != "lose-quorum" for fault in active):
            assert member.is_running != holds(("fail-host", "crash"), host, "etcd")
        assert not member.is_running or member.is_paused == holds(("pause-host", "pause"), host, "etcd")
    for each in parts.candidates:
        assert not (each.link and holds(("fail-host", "crash"), each.host_name, each.name))
        assert not each.link or (each.link._paused is not None) == holds(("pause-host", "pause"), each.host_name, each.name)
    for source, destination in permutations([host for host in MASTERS if parts.hosts[host].is_up], 2):
        is_cut = any(separates(fault, source, destination) for fault in active)
        assert parts.network.reaches(f"{source}/kube-apiserver", f"{destination}/kube-apiserver") != is_cut


def separates(fault, source, destination):
    if fault["kind"] == "cut-link":
        return (fault["host"], fault["to"]) in [(source, destination), *([] if fault["oneWay"] else [(destination, source)])]
    alone = fault["host"] if fault["kind"] == "isolate-host" else fault.get("groups", [[None]])[0][0]
    return alone in (source, destination)


def label(client, namespace, name):
    found = client.get("Deployment", name, namespace)
    if found is not None and "seen" not in found["metadata"].get("labels", {}):
        client.patch("Deployment", name, {"metadata": {"labels": {"seen": "yes"}}}, namespace)


def run(setup, seed):
    options = {**SETUPS[setup], **({"autoscaler_options": EAGER} if setup == "autoscaler" else {})}
    cluster = Cluster(nodes=len(NODES), zones=2, seed=seed, **options)
    cluster.add_controller("Deployment", label, name="own")
    cluster.apply(builders.deployment("web", 3, cpu="2"), builders.service("web"))
    hosts = MASTERS if cluster.parts.hosts else []
    faults = draw_faults(random.Random(seed), hosts)
    for fault in faults:
        cluster.inject(**{**fault, "at": f"{fault['at']}s", "duration": f"{fault['duration']}s"})
    start_ns, were_off = cluster.kernel.now_ns, set()
    for second in sorted({fault["at"] + span for fault in faults for span in (0, fault["duration"])}):
        cluster.run_for(f"{max(start_ns + second * 10**9 + 10**8 - cluster.kernel.now_ns, 0)}ns")
        now = (cluster.kernel.now_ns - start_ns) / 10**9  # a controller's request may have taken longer
        active = [fault for fault in faults if fault["at"] <= now < fault["at"] + fault["duration"]]
        check_nodes(cluster, active, were_off)
        were_off = {name for name, agent in cluster.parts.kubelets.nodes.items() if not agent.alive}
        check_links(cluster, active)
        if hosts:
            check_hosts(cluster, active)
        else:
            recent = [fault for fault in faults if fault["at"] <= now < fault["at"] + fault["duration"] + LEASE_WAIT_SECONDS]
            check_local_components(cluster, active, recent)
    cluster.run_for("1s").run_until_converged("3h")
    assert cluster.faults.active() == {}
    assert cluster.get("Deployment", "web")["status"]["availableReplicas"] == 3
    assert all(agent.alive and agent.lease is not None for agent in cluster.parts.kubelets.nodes.values())
    assert not any(node["spec"].get("unschedulable") for node in cluster.objects("nodes"))
    assert invariants.broken(cluster.objects) == []
    if not hosts:
        resync_cluster(cluster)


def test_every_kind_is_drawn():
    rng = random.Random(0)
    drawn = {*of_nodes(rng), *of_components(rng, MASTERS), *of_hosts(rng), *MAINTENANCE}
    assert drawn == {*all_kinds()}, "draw the parameters of each kind in `of_nodes`, `of_components` or `of_hosts` in this file"


@pytest.mark.slow
@pytest.mark.parametrize("setup", ["local", "autoscaler"])
@settings(max_examples=15, phases=[Phase.generate])
@given(seed=st.integers(0, 2**32))
def test_faults_compose(setup, seed):
    run(setup, seed)


@pytest.mark.slow
@example(seed=8229)  # a report of disk pressure is lost in an outage
@settings(max_examples=2, phases=[Phase.generate])
@given(seed=st.integers(0, 2**32))
def test_faults_compose_on_three_control_planes(seed):
    run("three-control-planes", seed)
