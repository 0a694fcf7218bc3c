"""A control plane of several masters: it comes up, survives what it must, and loses nothing that it has acknowledged."""

import pytest

from kubesim import ApiError, Cluster, NotConverged
from kubesim.apiserver.requests import Request, create, patch
from kubesim.client.informer import Informer
from kubesim.client.leader_election import ElectionSettings
from kubesim.client.network_link import NetworkLink
from kubesim.cluster.plane.ha import ComponentAddress
from kubesim.kernel.network import LinkProfile
from kubesim.kernel.time import MILLISECOND, SECOND, parse_time
from kubesim.testing.builders import config_map, deployment, service
from tests.cluster.failover import Prober, measure_fault

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster() -> Cluster:
    return Cluster(nodes=3, control_planes=3)


def running(cluster: Cluster) -> int:
    return sum(pod["status"]["phase"] == "Running" for pod in cluster.list("Pod"))


def leaders(cluster: Cluster) -> dict[str, str]:
    return {each.name: each.host_name for each in cluster.parts.candidates if each.is_leader}


def test_three_masters_run_a_deployment(cluster: Cluster) -> None:
    assert sorted(leaders(cluster)) == ["kube-controller-manager", "kube-scheduler"]
    assert list(cluster.hosts) == ["master-1", "master-2", "master-3", "lb-1", "lb-2"]
    cluster.apply(deployment("web", 4))
    cluster.run_until_converged()
    assert running(cluster) == 4
    served = [process.request_count for process in cluster.parts.apiservers.values()]
    assert all(served), "every apiserver has had clients"
    cluster.run_for("2s")
    stores = [machine.member.state.store for machine in cluster.parts.etcd_cluster.machines.values()]
    assert len({store.revision for store in stores}) == 1
    assert {process.revision for process in cluster.parts.apiservers.values()} == {stores[0].revision}
    lease = cluster.get("Lease", "kube-scheduler", "kube-system")
    assert lease["spec"]["holderIdentity"].startswith(leaders(cluster)["kube-scheduler"] + "_")
    with pytest.raises(ApiError) as refused:
        cluster.get("Pod", "nobody")
    assert refused.value.code == 404


def test_what_pods_refer_to_is_listed_before_it_is_missed(cluster: Cluster) -> None:
    web = deployment("web", 2)
    spec = web["spec"]["template"]["spec"]
    spec["containers"][0]["envFrom"] = [{"configMapRef": {"name": "settings"}}]
    spec["volumes"] = [{"name": "keys", "secret": {"secretName": "keys"}}]
    cluster.apply([config_map("settings", a="1"), {**config_map("keys", a="MQ=="), "kind": "Secret"}, web])
    cluster.run_until_converged()
    assert running(cluster) == 2
    assert [event["message"] for event in cluster.list("Event") if event.get("type") == "Warning"] == []


def test_the_first_question_about_the_pod_network_is_answered(cluster: Cluster) -> None:
    cluster.apply([deployment("web", 2), service("web")])
    cluster.run_until_converged()
    pod = cluster.list("Pod")[0]["metadata"]["name"]
    assert cluster.connect(pod, "http://web").outcome == "connected"


def test_a_cluster_has_not_converged_while_somebody_waits_for_a_first_list(cluster: Cluster) -> None:
    informer = Informer(cluster.parts.link("reader"), "nodes")
    informer.start()
    cluster.run_until_converged()
    assert len(informer.objects) == 3


def test_a_cluster_has_not_converged_while_a_watch_is_dead() -> None:
    cluster = Cluster(nodes=2, control_planes=3, seed=497)
    prober = Prober(cluster)
    cluster.parts.link("user").send(create("deployments.apps", "default", deployment("web", 3)))
    cluster.hosts["lb-1"].kill()
    cluster.hosts["lb-1"].restart()
    prober.run(12, SECOND // 12)
    cluster.run_until_converged()
    assert running(cluster) == 3


@pytest.mark.parametrize("pause_ms", [2, 6, 10, 14, 18])
def test_a_process_is_not_told_what_the_one_before_it_had_asked(cluster: Cluster, pause_ms: int) -> None:
    network = cluster.parts.network
    place = ComponentAddress(network, "reader")

    def watch(link: NetworkLink, *resources: str) -> Informer:
        for resource in resources:
            informer = Informer(link, resource)
            informer.start()
        return informer

    before = cluster.parts.new_link(place, "reader")
    for resources in (("nodes", "pods"), ("configmaps",)):
        watch(before, *resources)
        cluster.run_for("1s")
    network.cut("reader", "lb-1")
    before.close()  # nobody hears of it
    network.mend("reader", "lb-1")
    after = cluster.parts.new_link(place, "reader")
    watch(after, "nodes", "pods")
    cluster.run_for("1s")
    cluster.parts.link("user").send(create("configmaps", "default", config_map("settings")))
    cluster.run_for(f"{pause_ms}ms")
    told: list[str] = []
    watch(after, "namespaces").add_handler(lambda old, new: told.append((new or old)["kind"]))
    cluster.run_for("1s")
    assert {*told} == {"Namespace"}


def test_every_write_of_every_master_is_counted(cluster: Cluster) -> None:
    cluster.apply(deployment("web", 4))
    cluster.run_until_converged()
    assert cluster.metrics.writes()["events"]["create"] == len(cluster.list("Event")) > 20


def test_equal_seeds_give_equal_digests() -> None:
    def digest(seed: int) -> str:
        with Cluster(nodes=1, control_planes=3, seed=seed) as cluster:
            cluster.apply(deployment("web", 2))
            cluster.hosts["master-1"].kill()
            cluster.run_until_converged()
            return cluster.digest

    assert digest(1) == digest(1) != digest(2)


KILLS = [  # what is done, to which host
    ("kill", "master-1"),
    ("kill", "master-2"),
    ("isolate", "master-3"),
    ("pause", "master-1"),
    ("kill", "lb-1"),
]


@pytest.mark.parametrize(("fault", "host"), KILLS)
def test_a_fault_of_one_host_loses_nothing(cluster: Cluster, fault: str, host: str) -> None:
    row = measure_fault(cluster, fault, host, down_seconds=20.0, requests=300)
    assert row.lost == 0
    assert row.acknowledged > 100
    assert row.recovery_ns < 10 * SECOND
    assert row.recovery_after_return_ns < 5 * SECOND
    cluster.apply(deployment("after", 3))
    cluster.run_until_converged()
    assert running(cluster) == 3


def test_a_minority_answers_nothing(cluster: Cluster) -> None:
    prober = Prober(cluster)
    prober.run(50, 20 * MILLISECOND)
    cluster.hosts["master-1"].kill()
    cluster.hosts["master-2"].kill()
    cluster.run_for("3s")
    before = prober.acknowledged_count
    prober.run(50, 200 * MILLISECOND)
    assert prober.acknowledged_count == before, "one member of three is no majority"
    cluster.hosts["master-1"].restart()
    cluster.hosts["master-2"].restart()
    cluster.run_for("30s")
    prober.run(50, 20 * MILLISECOND)
    assert prober.acknowledged_count >= before + 40
    assert prober.lost() == []


def test_the_leader_of_a_lease_is_replaced_when_its_duration_is_over(cluster: Cluster) -> None:
    name = "kube-scheduler"
    old = leaders(cluster)[name]
    cluster.run_for("10s")
    renewed_ns = parse_time(cluster.get("Lease", name, "kube-system")["spec"]["renewTime"])
    assert cluster.kernel.now_ns - renewed_ns <= 2.1 * SECOND, "it is renewed"
    cluster.hosts[old].kill(name)
    killed_ns = cluster.kernel.now_ns
    while leaders(cluster).get(name) in (None, old):
        cluster.run_for("100ms")
    took_ns = cluster.kernel.now_ns - killed_ns
    assert 13 * SECOND <= took_ns <= 17.5 * SECOND, "15 s after the last renewal, found out within a retry of 2 s"


def test_a_holder_that_cannot_renew_steps_down_before_another_takes_over(cluster: Cluster) -> None:
    name = "kube-controller-manager"
    old = leaders(cluster)[name]
    cluster.hosts[old].isolate()
    seen = []
    for _ in range(250):
        cluster.run_for("100ms")
        now = tuple(each.host_name for each in cluster.parts.candidates if each.is_leader and each.name == name)
        assert len(now) <= 1, "two lead at once"
        if not seen or seen[-1] != now:
            seen.append(now)
    assert seen[0] == (old,) and () in seen and seen[-1] not in ((old,), ())


@pytest.mark.parametrize(("control_planes", "etcd_members"), [(2, 0), (1, 3), (2, 5)])
def test_any_number_of_masters_and_an_external_etcd(control_planes: int, etcd_members: int) -> None:
    cluster = Cluster(nodes=1, control_planes=control_planes, etcd_members=etcd_members)
    cluster.apply(deployment("web", 2))
    cluster.run_until_converged()
    assert running(cluster) == 2
    if etcd_members:
        leader = cluster.parts.etcd_cluster.leader.name.removesuffix("/etcd")
        cluster.hosts[leader].kill()
        cluster.run_for("20s")
        cluster.scale("Deployment", "web", 4)
        cluster.run_until_converged()
        assert running(cluster) == 4


@pytest.mark.parametrize("algorithm", ["least-connections", "source-hash"])
def test_other_ways_to_balance(algorithm: str) -> None:
    cluster = Cluster(nodes=1, control_planes=2, balancing=algorithm)
    cluster.apply(deployment("web", 1))
    cluster.run_until_converged()
    assert running(cluster) == 1


def test_a_lagging_apiserver_is_slow_and_never_wrong(cluster: Cluster) -> None:
    process = cluster.parts.apiservers["master-2"]
    cluster.apply(deployment("web", 1))
    cluster.run_until_converged()
    # What etcd tells this apiserver's copy is late from now on; its own questions are not.
    feed = process._feed
    feed.on_changes = lambda changes, revision, told=feed.on_changes: cluster.kernel.after(SECOND, told, changes, revision)
    link = cluster.parts.link("prober")
    link._resolve = lambda: process.host
    answers = []
    for number in range(3):
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "one", "namespace": "default"}, "data": {"n": str(number)}}
        verb = "create" if not number else "update"
        link.send(Request(verb, "configmaps", "default", "one", body), answers.append)
        link.send(Request("get", "configmaps", "default", "one"), answers.append)
        cluster.run_for("4s")
    values = [answer["data"]["n"] for answer in answers]
    assert values[0::2] == ["0", "1", "2"]
    assert cluster.get("ConfigMap", "one")["data"] == {"n": "2"}


def test_a_disruption_budget_is_one_for_all_apiservers(cluster: Cluster) -> None:
    spec = {"minAvailable": 4, "selector": {"matchLabels": {"app": "web"}}}
    budget = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web"}, "spec": spec}
    cluster.apply([budget, deployment("web", 6)])
    cluster.run_until_converged()
    assert cluster.get("PodDisruptionBudget", "web")["status"]["disruptionsAllowed"] == 2
    outcomes: list[object] = []
    processes = list(cluster.parts.apiservers.values())
    for number, pod in enumerate(cluster.list("Pod")):
        name, process = pod["metadata"]["name"], processes[number % 3]
        link = cluster.parts.link(f"drainer-{number}")
        link._resolve = lambda host=process.host: host
        link.send_once(Request("create", "pods", "default", name, {"metadata": {"name": name}}, "eviction"), outcomes.append)
    cluster.run_for("1s")
    codes = [outcome.code if isinstance(outcome, ApiError) else outcome["code"] for outcome in outcomes]
    assert sorted(codes) == [201, 201, 429, 429, 429, 429]


@pytest.mark.parametrize("seed", range(5))
def test_a_cluster_is_not_idle_while_its_controllers_watch_an_apiserver_that_lags(seed: int) -> None:
    cluster = Cluster(nodes=3, control_planes=3, seed=seed)
    cluster.hosts["master-1"].cut("master-2")
    cluster.hosts["master-3"].slow("30ms")
    cluster.apply(deployment("web", 2))
    assert running(cluster.run_until_converged()) == 2


def test_a_link_that_is_cut_or_slow(cluster: Cluster) -> None:
    cluster.hosts["master-1"].cut("master-2")
    cluster.hosts["master-3"].slow("30ms")
    cluster.apply(deployment("web", 2))
    cluster.run_until_converged()
    assert running(cluster) == 2
    cluster.hosts.heal()
    cluster.hosts.partition(["master-1", "lb-1"])
    cluster.run_for("30s")
    cluster.hosts.heal()
    cluster.scale("Deployment", "web", 3)
    cluster.run_until_converged()
    assert running(cluster) == 3


BAD = [
    ({"control_planes": 0}, "control_planes is 0; expected a number from 1 to 9"),
    ({"control_planes": 10}, "control_planes is 10"),
    ({"control_planes": True}, "control_planes is True"),
    ({"control_planes": 3, "etcd_members": 8}, "etcd_members is 8; expected a number from 0 to 7"),
    ({"control_planes": 3, "balancing": "random"}, "balancing is 'random'; expected one of round-robin"),
]


@pytest.mark.parametrize(("options", "text"), BAD)
def test_what_cannot_exist_is_refused(options: dict, text: str) -> None:
    with pytest.raises(ValueError, match=text):
        Cluster(nodes=1, **options)


def test_hosts_that_do_not_exist(cluster: Cluster) -> None:
    with pytest.raises(KeyError, match="host 'master-9' does not exist; expected one of master-1"):
        cluster.hosts["master-9"]
    with pytest.raises(ValueError, match="latency is 'long'; expected a duration such as"):
        cluster.hosts["master-1"].slow("long")
    with pytest.raises(ValueError, match='"master-9": there is no such host; expected one of master-1'):
        cluster.hosts["master-1"].cut("master-9")
    with pytest.raises(ValueError, match="runs no 'nginx'; expected one of etcd, kube-apiserver"):
        cluster.hosts["master-1"].kill("nginx")
    with pytest.raises(RuntimeError, match="create one with Cluster\\(control_planes=3\\)"):
        Cluster(nodes=1).hosts  # noqa: B018


def test_a_watch_event_that_was_lost_is_noticed_though_no_other_follows(cluster: Cluster) -> None:
    link = next(link for link in cluster.parts.links if link.user == "kubelet")
    holder = cluster.parts.address.holder
    cluster.parts.network.cut(holder, link.host, one_way=True)
    cluster.apply(deployment("web", 3))
    cluster.run_for("1s")
    cluster.parts.network.mend(holder, link.host)
    assert running(cluster) == 0
    cluster.run_for("45s")  # a connection is pinged every 30 s
    assert running(cluster) == 3


def test_a_manager_that_has_ended_keeps_nobody_waiting(cluster: Cluster) -> None:
    cluster.apply(deployment("web", 3))
    cluster.run_for("5ms")  # its Deployment controller will look for progress in ten minutes
    cluster.hosts[leaders(cluster)["kube-controller-manager"]].kill("kube-controller-manager")
    began_ns = cluster.kernel.now_ns
    cluster.run_until_converged()
    assert running(cluster) == 3
    assert cluster.kernel.now_ns - began_ns < 60 * SECOND


@pytest.mark.parametrize("name", ["kube-scheduler", "kube-controller-manager"])
def test_a_lease_changes_hands_to_the_millisecond(cluster: Cluster, name: str) -> None:
    """A candidate takes it at its first look once the duration has passed since it saw the last renewal."""
    cluster.run_for("9s")
    old = leaders(cluster)[name]
    cluster.hosts[old].kill(name)
    cluster.run_for("5s")  # all others have seen the last renewal by now
    others = [each.elector for each in cluster.parts.candidates if each.name == name and each.host_name != old]
    settings = others[0].settings
    looks = []
    for elector in others:
        # A look is answered after the same way each time: so renewals are seen, and the Lease is taken, at times of one grid.
        rounds = -(-settings.duration_ns // settings.retry_ns)
        looks.append(elector._seen_ns + rounds * settings.retry_ns)
    cluster.run_until(lambda _: leaders(cluster).get(name) not in (None, old), timeout="30s")
    acquired = cluster.get("Lease", name, "kube-system")["spec"]["acquireTime"]
    late_ns = parse_time(acquired) - min(looks)
    assert abs(late_ns) <= MILLISECOND, f"{late_ns / MILLISECOND} ms after its time"


def test_a_claim_without_a_class_gets_a_volume_as_with_one_control_plane() -> None:
    cluster = Cluster(nodes=1, control_planes=3)
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    cluster.apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec})
    claim = cluster.run_until_converged().get("PersistentVolumeClaim", "data")
    assert (claim["spec"]["storageClassName"], claim["status"]["phase"]) == ("standard", "Bound")


def test_a_write_that_restores_what_a_lagging_apiserver_has_is_not_lost(cluster: Cluster) -> None:
    plane = cluster.parts
    cluster.apply(config_map("settings", mode="old"))
    leader = plane.etcd_cluster.leader.name.removesuffix("/etcd")
    lagging = next(host for host in plane.apiservers if host != leader)
    cluster.run_for("1s").hosts[lagging].slow("300ms")
    for host, mode in ((leader, "new"), (lagging, "old")):
        responses: list = []
        plane.apiservers[host].server.submit(patch("configmaps", "default", "settings", {"data": {"mode": mode}}), responses.append)
        plane.wait(responses.__len__)
    assert cluster.get("ConfigMap", "settings")["data"] == {"mode": "old"}


@pytest.mark.parametrize("seed", range(3))
def test_a_silent_apiserver_fails_three_health_checks_in_any_order_of_timers(seed: int) -> None:
    cluster = Cluster(nodes=1, control_planes=3, shuffle_ties=True, seed=seed)
    cluster.hosts["master-1"].pause("kube-apiserver")
    cluster.run_for("9s")
    assert [len(balancer.healthy) for balancer in cluster.parts.balancers] == [2, 2]


@pytest.mark.parametrize(
    ("round_trip_ms", "renew_seconds", "survives"), [(2400, 10, True), (4000, 10, True), (6000, 10, False), (6000, 20, True)]
)
def test_a_leader_survives_round_trips_of_under_half_its_renew_deadline(round_trip_ms: int, renew_seconds: int, survives: bool) -> None:
    """The cases with the default deadline of 10 s were seen on Kubernetes 1.34.3."""
    election = ElectionSettings(duration_ns=renew_seconds * SECOND * 3 // 2, renew_ns=renew_seconds * SECOND)
    cluster = Cluster(nodes=1, control_planes=3, election=election)
    plane = cluster.parts
    before = [each.elector for each in plane.candidates if each.is_leader]
    for each in plane.candidates:
        plane.network.set_link(each.link.host, "lb-1", LinkProfile(latency_ns=round_trip_ms * MILLISECOND // 2))
    cluster.run_for("1m")
    assert [each.elector for each in plane.candidates if each.is_leader] == (before if survives else [])


def test_a_cluster_whose_schedulers_have_all_crashed_does_not_converge(cluster: Cluster) -> None:
    cluster.run_until_converged().inject("crash", component="kube-scheduler")
    with pytest.raises(NotConverged):
        cluster.run_until_converged("1m")


def test_a_cluster_converges_with_paused_schedulers_and_again_once_they_resume(cluster: Cluster) -> None:
    cluster.run_until_converged().inject("pause", component="kube-scheduler")
    cluster.run_for("1m").apply(deployment("web", 2))
    assert [pod["spec"].get("nodeName") for pod in cluster.run_until_converged().list("Pod")] == [None, None]
    cluster.faults.end_all()
    assert running(cluster.run_until_converged()) == 2


def test_convergence_waits_for_the_successor_of_a_paused_leader(cluster: Cluster) -> None:
    cluster.inject("pause", component="kube-scheduler", host=leaders(cluster.run_until_converged())["kube-scheduler"])
    cluster.apply(deployment("web", 2))
    assert running(cluster.run_until_converged("2m")) == 2


def test_a_concurrent_write_comes_before_the_request_that_it_hits(cluster: Cluster) -> None:
    def update(client, namespace, name):
        if name == "page" and not codes:
            try:
                client.update(client.get("ConfigMap", "page") | {"data": {"value": "2"}})
            except ApiError as error:
                codes.append(error.code)

    codes: list[int] = []
    cluster.apply(config_map("page", value="1"))
    cluster.inject("concurrent-write", verb="update", times=1)
    cluster.add_controller("ConfigMap", update)
    page = cluster.run_until_converged().get("ConfigMap", "page")
    assert codes == [409]
    assert not page["metadata"].get("labels")


def test_a_delete_whose_response_is_lost_succeeds(cluster: Cluster) -> None:
    cluster.apply(config_map("page"))
    cluster.run_until_converged().inject("crash", component="kube-apiserver", at="5ms", duration="1s")
    cluster.delete("ConfigMap", "page")
    assert cluster.apiserver.link.retried_count
    with pytest.raises(ApiError, match="not found"):
        cluster.delete("ConfigMap", "page")


@pytest.mark.slow
def test_a_latency_at_which_no_leader_is_elected_is_refused_by_name():
    with pytest.raises(ValueError, match="no controller manager gets elected with a watch_latency of 1s"):
        Cluster(nodes=1, etcd_members=1, watch_latency="1s")
