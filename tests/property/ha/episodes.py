"""The faults of a ``Scene``. Each episode starts on a healthy cluster, and states what must go on working meanwhile."""

from copy import deepcopy

from kubesim.api.errors import ApiError
from kubesim.apiserver.allocators import PORT_MIN
from kubesim.apiserver.requests import create, delete, list_, update_status
from kubesim.client.leader_election import LEASES
from kubesim.kernel.time import MILLISECOND, SECOND, parse_time
from kubesim.testing import builders
from tests.cluster.specimens import definition
from tests.property.ha.leaders import COMPONENTS
from tests.property.ha.scene import DEPOSED_SECONDS, FAILOVER_SECONDS, RECOVERY_SECONDS
from tests.property.ha.writes import ADMINISTRATOR

BALANCERS = ("lb-1", "lb-2")
OUTAGES = ("fail-host", "pause-host", "isolate-host")
FAULT_SECONDS = 20  # longer than a Lease lasts
HEALTH_CHECK_SECONDS = 13  # three failed checks, the election of an etcd leader, and the clients' back-off
RENEW_DEADLINE_SECONDS = 10
REPAIR_SECONDS = 135  # a round of compaction, and two more repairs, which are a minute apart
VRRP_SILENCE_NS = 3609 * MILLISECOND  # after which lb-2, with its priority of 100, takes the virtual IP
VRRP_SECONDS = 8  # three missed advertisements, and the clients' next requests


def begin(scene, kind, **parameters):
    """Start a fault while requests are in flight, unless the cluster is to be caught idle."""
    if not scene.plane.idle.is_asleep:
        for client in scene.clients:
            client.send()
        if not scene.cluster.faults.active():
            scene.workload.change()
        scene.wait(scene.rng.randrange(24))
    scene.inject(kind, **parameters)
    scene.wait(0)
    if kind in ("fail-host", "pause-host") and "duration" not in parameters:
        names = [parameters["process"]] if "process" in parameters else COMPONENTS
        scene.halted_addresses.update(f"{parameters['host']}/{name}" for name in names)


def leading_host(scene):
    return scene.leaders()[scene.rng.choice(COMPONENTS)].host_name


def some_member(scene):
    leader = scene.plane.etcd_cluster.leader
    return scene.rng.choice([*scene.members, *([leader.name.removesuffix("/etcd")] * 2 if leader else [])])


def survive(scene, seconds, lost_members=()):
    """If a quorum is left, the API answers within ``seconds``, and the leaders are replaced in time."""
    end_ns = scene.kernel.now_ns + FAULT_SECONDS * SECOND
    if 2 * len(set(scene.members) - set(lost_members)) > len(scene.members):
        scene.expect_service(seconds, scene.balanced_clients)
        scene.expect_work(seconds + FAILOVER_SECONDS)
        assert scene.plane.has_quorum
        scene.reached.add("a fault that leaves a quorum")
    scene.run((end_ns - scene.kernel.now_ns) // SECOND, milliseconds_max=2000)


def lose_leading_host(scene):
    host = leading_host(scene)
    begin(scene, scene.rng.choice(OUTAGES), host=host)
    survive(scene, HEALTH_CHECK_SECONDS, [host])


def lose_leading_process(scene):
    name = scene.rng.choice(COMPONENTS)
    leader = scene.leaders()[name]
    begin(scene, scene.rng.choice(("fail-host", "pause-host")), host=leader.host_name, process=name)
    scene.expect_work(FAILOVER_SECONDS)
    assert not leader.is_leader


def lose_apiserver(scene):
    host = leading_host(scene)
    begin(scene, scene.rng.choice(("fail-host", "pause-host")), host=host, process="kube-apiserver")
    lost_ns = scene.kernel.now_ns
    survive(scene, HEALTH_CHECK_SECONDS)
    assert scene.pinned_clients[host].served_ns <= lost_ns, f"the halted apiserver of {host} has answered"
    assert f"{host}/kube-apiserver" not in scene.plane.active_balancer.healthy


def lose_minority(scene):
    """The apiservers of the lost members still have their clients."""
    lost = scene.rng.sample(scene.members, max((len(scene.members) - 1) // 2, 1))
    kind = scene.rng.choice(("partition-members", "partition-members", "fail-host", "pause-host"))
    if kind == "partition-members":
        begin(scene, kind, groups=[lost])
    else:
        for host in lost:
            begin(scene, kind, host=host, process="etcd")
    is_stacked = scene.members == scene.masters
    survive(scene, HEALTH_CHECK_SECONDS if is_stacked else RECOVERY_SECONDS * len(lost), lost)


def lose_majority(scene):
    for host in scene.rng.sample(scene.members, scene.rng.randint((len(scene.members) + 1) // 2, len(scene.members))):
        begin(scene, "fail-host", host=host)
    expect_outage(scene)


def split_members(scene):
    """No group of members has a quorum. Every process goes on running, so only a check that needs the quorum can notice."""
    members = scene.rng.sample(scene.members, len(scene.members))
    size = scene.rng.randint(1, len(members) // 2)
    begin(scene, "partition-members", groups=[members[first : first + size] for first in range(0, len(members), size)])
    expect_outage(scene)


def expect_outage(scene):
    """Without a quorum, the leaders step down, every apiserver fails its health check, and no client is served."""
    lost_ns = scene.kernel.now_ns
    scene.run(RENEW_DEADLINE_SECONDS + 0.1)
    assert not scene.leaders(), "a leader has outlasted its renew deadline"
    scene.run(FAULT_SECONDS - RENEW_DEADLINE_SECONDS)
    assert not scene.plane.has_quorum
    assert not scene.plane.active_balancer.healthy, "an apiserver passes its health check without a quorum"
    assert all(client.served_ns <= lost_ns for client in scene.clients), "a minority has answered"
    assert not scene.leaders()
    if any(process.is_serving for process in scene.plane.apiservers.values()):
        scene.reached.add("an apiserver without a quorum")


def lose_active_balancer(scene):
    leaders = scene.leaders()
    begin(scene, scene.rng.choice(OUTAGES), host="lb-1")
    lost_ns = scene.kernel.now_ns
    survive(scene, VRRP_SECONDS)
    assert scene.leaders() == leaders
    assert scene.plane.address.holder == "lb-2"
    moved_ns, _ = scene.plane.address.moves[-1]
    last_heard_ms = (moved_ns - VRRP_SILENCE_NS - lost_ns) // MILLISECOND  # lb-1 advertises every second, and that takes a few ms
    assert -1000 <= last_heard_ms <= 5, f"the virtual IP moved {(moved_ns - lost_ns) / SECOND} s after the fault"


def slow_active_balancer(scene):
    """A round trip crosses four slow links. It then takes longer than the leaders' retry period, but does not time out."""
    leaders = {name: each.elector for name, each in scene.leaders().items()}
    begin(scene, "slow-host", host="lb-1", latency=scene.rng.choice(("600ms", "950ms")))
    scene.run(FAULT_SECONDS, milliseconds_max=2000)
    assert {name: each.elector for name, each in scene.leaders().items()} == leaders, "a leader has lost its Lease"


def split_balancers(scene):
    """Both balancers claim the virtual IP. Then the process of one is restarted."""
    begin(scene, "cut-link", host="lb-1", to="lb-2", oneWay=scene.rng.random() < 0.5, duration="6s")
    scene.run(8)
    assert scene.plane.address.holder == "lb-1"
    begin(scene, "fail-host", host="lb-1", process="haproxy", duration="300ms")
    scene.expect_service(VRRP_SECONDS, scene.clients)


def lose_both_balancers(scene):
    for host in BALANCERS:
        begin(scene, scene.rng.choice(OUTAGES), host=host)
    lost_ns = scene.kernel.now_ns
    scene.run(62, milliseconds_max=4000)
    is_local = scene.plane.config.local_apiserver
    (lease,) = [each for each in scene.cluster.objects("Lease") if each["metadata"]["name"] == "node-1"]
    assert parse_time(lease["spec"]["renewTime"]) <= lost_ns
    assert bool(scene.leaders()) == is_local
    assert scene.is_node_ready() != is_local
    scene.heal()
    scene.expect("the node is ready", RECOVERY_SECONDS, scene.is_node_ready)


def cut_backend(scene):
    source, destination = scene.rng.sample(["lb-1", scene.rng.choice(scene.masters)], 2)
    begin(scene, "cut-link", host=source, to=destination, oneWay=scene.rng.random() < 0.5)
    survive(scene, HEALTH_CHECK_SECONDS)


def degrade_member(scene):
    host = some_member(scene)
    slow_disk = ("slow-etcd-disk", {"latency": scene.rng.choice(("300ms", "3s"))})
    slow_links = ("slow-host", {"latency": scene.rng.choice(("200ms", "700ms", "4s"))})
    lossy_links = ("lossy-links", {"loss": 0.4, "duplication": 0.1, "reorder": 0.1})
    for kind, parameters in scene.rng.sample([slow_disk, slow_links, lossy_links], 2):
        begin(scene, kind, host=host, **parameters)
    scene.run(FAULT_SECONDS)


def lag_apiserver(scene):
    """Clients move to an apiserver that is behind what they have seen, because the others restart."""
    lagging, *others = scene.rng.sample(scene.masters, len(scene.masters))
    watched_member = scene.plane.apiservers[lagging].etcd.watches[0].endpoint.removesuffix("/etcd")
    latency = scene.rng.choice(("400ms", "900ms", "4s"))
    for host in scene.members if watched_member == lagging else [watched_member]:
        if host != lagging:
            begin(scene, "slow-host", host=lagging, to=host, latency=latency)
    for _ in range(3):
        for _ in range(12):
            scene.pinned_clients[lagging].send()
            scene.step(200)
        for host in others:
            scene.inject("fail-host", host=host, process="kube-apiserver", duration="200ms")
        scene.run(2)


def lose_single_messages(scene):
    """Cuts that are too short for a health check, on links that have several messages in flight."""
    begin(scene, "slow-host", host="lb-1", latency=scene.rng.choice(("40ms", "150ms")))
    for number in range(12):
        if number % 3 == 0:
            scene.rng.choice(scene.balanced_clients).watch()
        for host in scene.masters:
            source, destination = scene.rng.choice([(host, "lb-1"), (host, "lb-1"), ("lb-1", host)])
            scene.inject("cut-link", host=source, to=destination, oneWay=True, at=f"{scene.rng.randrange(300)}ms", duration="100ms")
        scene.run(0.5, milliseconds_max=80)


def mix_short_faults(scene):
    for _ in range(12):
        host = scene.rng.choice(list(scene.plane.hosts))
        kind = scene.rng.choice((*OUTAGES, "partition-hosts"))
        parameters = {"host": host}
        if kind == "partition-hosts":
            parameters = {"groups": [scene.rng.sample(list(scene.plane.hosts), 2)]}
        elif kind != "isolate-host" and scene.rng.random() < 0.6:
            parameters["process"] = scene.rng.choice(list(scene.plane.hosts[host].processes))
        begin(scene, kind, duration=scene.rng.choice(("3ms", "300ms", "3s", "12s")), **parameters)
        scene.run(scene.rng.choice((0, 1, 2)))


def restart_members(scene):
    """Members restart during writes, too briefly for a health check. A slow disk keeps writes unsynced for longer."""
    for host in scene.members:
        scene.inject("slow-etcd-disk", host=host, latency=scene.rng.choice(("2ms", "20ms")))
    for _ in range(4):
        process = scene.rng.choice(({}, {"process": "etcd"}))
        first, *others = scene.rng.choice(([some_member(scene)], [some_member(scene)], scene.members))
        scene.workload.change()
        scene.run(0.1, milliseconds_max=10)
        begin(scene, "fail-host", host=first, duration=scene.rng.choice(("3ms", "300ms")), **process)
        for host in others:
            scene.inject("fail-host", host=host, duration="300ms", **process)
        scene.run(0.4, milliseconds_max=100)
        scene.run(3)


def restart_apiservers(scene):
    """An apiserver restarts during writes. It has no history then, so its watchers list again."""
    scene.converge()
    host = scene.rng.choice(scene.masters)
    scene.inject("fail-host", host=host, process="kube-apiserver", duration="50ms")
    scene.wait(10)
    assert scene.pinned_clients[host].link.connection is None, f"the killed apiserver of {host} has not reset its connections"
    for _ in range(6):
        scene.allocations.race(scene.pinned_clients.values())
        duration = scene.rng.choice(("1ms", "50ms", "500ms"))
        begin(scene, "fail-host", host=scene.rng.choice(scene.masters), process="kube-apiserver", duration=duration)
        scene.run(0.8, milliseconds_max=60)


def restart_leaders(scene):
    """One leader restarts at once. The other is frozen until it exits, and then killed before its restart is due."""
    restarted, frozen = scene.rng.sample(list(scene.leaders().values()), 2)
    begin(scene, "fail-host", host=restarted.host_name, process=restarted.name, duration="3ms")
    begin(scene, "pause-host", host=frozen.host_name, process=frozen.name, duration="11s")
    scene.run(6)
    for _ in range(9):  # until the renew deadline, in steps that are shorter than the delay of a restart
        if frozen.is_leader:
            scene.wait(500)
    assert not frozen.is_leader, f"{frozen.name} has outlasted its renew deadline"
    assert not restarted.is_leader, f"{restarted.name} leads again before its former Lease has expired"
    begin(scene, "fail-host", host=frozen.host_name, process=frozen.name)
    scene.expect_work(FAILOVER_SECONDS)


def delete_leases(scene):
    """Whoever comes first creates the Lease again. If that is not the leader, it exits at its deadline, also in an idle cluster."""
    scene.converge()  # two leaders that both act would break the workload's invariants, as upstream's do
    for name in scene.rng.sample(COMPONENTS, 2):
        scene.wait(scene.rng.randrange(2000))
        old_leader = scene.edit_lease(name, scene.rng.choice((None, None, {"holderIdentity": ""})))
        scene.rest(3)
        holder = scene.cluster.apiserver.peek(LEASES, "kube-system", name)["spec"]["holderIdentity"]
        assert holder, f"no candidate has taken the Lease of {name}"
        scene.rest(DEPOSED_SECONDS - 3)
        assert [each.elector.identity for each in scene.plane.candidates if each.name == name and each.is_leader] == [holder]
        assert old_leader.is_running == (holder == old_leader.identity)
    scene.expect_work(3)


def hold_lease(scene):
    """An administrator stops a component by taking its Lease, for longer than the candidates' own duration."""
    scene.converge()
    name = scene.rng.choice(COMPONENTS)
    seconds = scene.rng.randint(18, 24)
    old_leader = scene.edit_lease(name, {"holderIdentity": ADMINISTRATOR, "leaseDurationSeconds": seconds})
    scene.rest(DEPOSED_SECONDS)
    assert not old_leader.is_running, f"{name} has outlasted its renew deadline"
    scene.rest(seconds - DEPOSED_SECONDS - 1)
    assert name not in scene.leaders(), f"{name} has taken the administrator's Lease before it expired"
    scene.expect_work(FAILOVER_SECONDS)


def miss_compaction(scene):
    """A host is isolated until etcd has compacted what its apiserver would watch next."""
    begin(scene, "isolate-host", host=scene.rng.choice(scene.masters))
    scene.run(2 * FAULT_SECONDS, milliseconds_max=4000)


def race_for_allocations(scene):
    """Without a fault, nothing leaks: the loser of a race releases what it has allocated."""
    scene.converge()
    leaked_before = scene.allocations.leaked()
    for _ in range(16):
        scene.allocations.race(scene.rng.sample(scene.clients, 4))
        scene.wait(scene.rng.choice((4, 10, 100)))
    scene.converge()
    assert scene.allocations.leaked() <= leaked_before, "an address or a node port is allocated, but no Service has it"


def crash_between_writes(scene):
    """An apiserver reserves numbers, and dies before it writes their Service. The others free them, although the cluster is idle."""
    scene.converge()
    host = scene.rng.choice(scene.masters)
    address, port = "10.96.0.200", PORT_MIN + 5  # no other request gets these
    service = builders.service("interrupted", type="NodePort", clusterIP=address, ports=[{"port": 80, "nodePort": port}])
    scene.pinned_clients[host].link.send_once(create("services", "default", deepcopy(service)), lambda outcome: None)
    awaited = scene.rng.choice((address, port))
    for _ in range(500):
        if awaited not in scene.allocations.leaked():
            scene.wait(1)
    assert awaited in scene.allocations.leaked()
    scene.inject("fail-host", host=host, process="kube-apiserver")
    scene.rest(REPAIR_SECONDS)
    assert address not in scene.allocations.leaked(), "an IPAddress without a Service has stayed"
    outcome = scene.call(create("services", "default", service))
    assert not isinstance(outcome, ApiError), outcome
    scene.call(delete("services", "default", "interrupted"))


def miss_new_policies(scene):
    """One apiserver is away while a kind and a quota are created. Afterwards all serve the kind, and share the quota."""
    namespace = f"limited-{scene.history.revision}"
    scene.call(create("namespaces", "", builders.namespace(namespace)))

    def create_everywhere():
        obj = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "counted-", "namespace": namespace}}
        return scene.call_each_apiserver(lambda: create("configmaps", namespace, deepcopy(obj)), count=3)

    assert set(create_everywhere()) == {200}  # each apiserver now knows that the namespace has no quota
    begin(scene, scene.rng.choice(("fail-host", "pause-host")), host=scene.rng.choice(scene.masters), process="kube-apiserver")
    crd = definition()
    scene.call(create("customresourcedefinitions.apiextensions.k8s.io", "", crd))
    hard = {"configmaps": "4"}
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "few"}, "spec": {"hard": hard}}
    quota = scene.call(create("resourcequotas", namespace, quota))
    scene.call(update_status("resourcequotas", quota, {"hard": hard, "used": {"configmaps": "0"}}))  # its controller does not run
    scene.recover()
    assert set(scene.call_each_apiserver(lambda: list_(crd["metadata"]["name"]))) == {200}, "an apiserver lacks the new kind"
    assert create_everywhere().count(200) == 4, f"racing clients did not get exactly the quota {hard}"


def idle_between_faults(scene):
    """An idle control plane skips its heartbeats. That neither causes a failover nor hastens one."""
    scene.rest(RECOVERY_SECONDS)
    electors = [each.elector for each in scene.plane.candidates]
    moves = list(scene.plane.address.moves)
    scene.rest(40)
    if not scene.plane.idle.is_asleep:
        scene.rest(5)  # a round of etcd compaction wakes it until each candidate has read its Lease again
    assert scene.plane.idle.is_asleep
    scene.expect_service(3, scene.clients)
    scene.run(4)
    scene.rest(40)
    assert [each.elector for each in scene.plane.candidates] == electors
    assert scene.plane.address.moves == moves
    scene.rng.choice((lose_leading_host, lose_leading_process, lose_active_balancer))(scene)


_FUNCTIONS = (
    lose_leading_host,
    lose_leading_process,
    lose_apiserver,
    lose_minority,
    lose_majority,
    split_members,
    lose_active_balancer,
    lose_both_balancers,
    cut_backend,
    degrade_member,
    lag_apiserver,
    lose_single_messages,
    mix_short_faults,
    slow_active_balancer,
    split_balancers,
    restart_members,
    restart_apiservers,
    restart_leaders,
    delete_leases,
    hold_lease,
    miss_compaction,
    race_for_allocations,
    crash_between_writes,
    miss_new_policies,
    idle_between_faults,
)
EPISODES = {function.__name__: function for function in _FUNCTIONS}
