"""One table of waits right after a write, with the way in which each must end."""

import pytest

from kubesim import Cluster, NotConverged
from kubesim.testing import NoVerdict, builders, explore
from tests.cluster.waiting.test_catch_up import claim_with_volume
from tests.server.live import Live

pytestmark = pytest.mark.slow


def web(cluster):
    return cluster.get("Deployment", "web")


def counts(obj):
    return {obj["status"].get(name, 0) for name in ("replicas", "updatedReplicas", "availableReplicas")}


def is_done(cluster):
    obj = web(cluster)
    return obj["status"]["observedGeneration"] == obj["metadata"]["generation"] and counts(obj) == {obj["spec"]["replicas"]}


def has_begun(cluster):
    return not is_done(cluster)


def is_rolled_out(cluster):
    obj = web(cluster)
    return obj["spec"]["template"]["spec"]["containers"][0]["image"] == "web:2" and counts(obj) == {3}


def is_listed_as_complete(cluster):
    return any(counts(each) == {3} for each in cluster.objects("Deployment"))


def is_agent_ready(cluster):
    status = cluster.get("DaemonSet", "agent")["status"]
    return status["numberReady"] == status["desiredNumberScheduled"]


def is_replaced(cluster):
    return not cluster.list("Pod", selector="lost") and counts(web(cluster)) == {3}


def has_one_active_replica_set(cluster):
    return sum(each["spec"]["replicas"] > 0 for each in cluster.objects("ReplicaSet")) == 1


def has_three_pods(cluster):
    return len(cluster.list("Pod", selector="app=web")) == 3


def label_pod(cluster):
    name = cluster.list("Pod", selector="app=web")[0]["metadata"]["name"]
    cluster.patch("Pod", name, {"metadata": {"labels": {"lost": "yes"}}})
    return name


def has_phase(kind, phase):
    return lambda cluster: cluster.get(kind, "data")["status"]["phase"] == phase


def has_surplus(cluster):
    return web(cluster)["status"]["replicas"] > web(cluster)["spec"]["replicas"]


def roll_out(**options):
    return lambda cluster: cluster.apply(builders.deployment("web", 3, image="web:2", **options))


def scale(replicas):
    return lambda cluster: cluster.scale("Deployment", "web", replicas)


def add_agent(**options):
    agent = builders.deployment("agent", **options) | {"kind": "DaemonSet"}
    del agent["spec"]["replicas"]
    return lambda cluster: cluster.apply(agent)


def add_claim(cluster):
    cluster.apply(claim_with_volume())


def lose_pod(cluster):
    cluster.delete("Pod", label_pod(cluster), gracePeriodSeconds=0)


def lose_pod_for_good(cluster):
    cluster.cordon("node-1")
    lose_pod(cluster)


WAITS = {
    "rollout": (roll_out(), is_rolled_out, "later"),
    "rollout by generation": (roll_out(), is_done, "later"),
    "rollout by string": (roll_out(), "Deployment web complete", "later"),
    "rollout by objects": (roll_out(), is_listed_as_complete, "later"),
    "stuck rollout": (roll_out(cpu="100"), is_rolled_out, "timeout"),
    "stuck rollout by generation": (roll_out(cpu="100"), is_done, "timeout"),
    "stuck rollout by string": (roll_out(cpu="100"), "Deployment web complete", "timeout"),
    "stuck rollout by objects": (roll_out(cpu="100"), is_listed_as_complete, "timeout"),
    "start of a rollout": (roll_out(), has_begun, "later"),
    "surplus replicas": (scale(1), has_surplus, "timeout"),
    "new spec": (scale(5), lambda cluster: web(cluster)["spec"]["replicas"] == 5, "later"),
    "former replicas": (scale(0), lambda cluster: counts(web(cluster)) == {3}, "timeout"),
    "new DaemonSet": (add_agent(), is_agent_ready, "later"),
    "stuck DaemonSet": (add_agent(cpu="100"), is_agent_ready, "timeout"),
    "existence": (add_agent(), "DaemonSet agent exists", "at once"),
    "replaced Pod": (lose_pod, is_replaced, "later"),
    "stuck replacement": (lose_pod_for_good, is_replaced, "timeout"),
    "stale ReplicaSets": (roll_out(cpu="100"), has_one_active_replica_set, "timeout"),
    "stale Pods": (roll_out(cpu="100"), has_three_pods, "timeout"),
    "a write that changes nothing": (scale(3), has_three_pods, "at once"),
    "a write that was seen": (lambda cluster: scale(4)(cluster) and cluster.run_for("3s"), has_one_active_replica_set, "at once"),
    "Pending claim": (add_claim, "PersistentVolumeClaim data Pending", "at once"),
    "Bound claim": (add_claim, has_phase("pvc", "Bound"), "later"),
}


def with_three_replicas(*others, **options):
    cluster = Cluster(nodes=1, **options)
    cluster.apply(builders.deployment("web", 3), *others)
    return cluster.run_until_converged()


def ending_of(cluster, condition, **options):
    start = cluster.virtual_seconds
    try:
        cluster.run_until(condition, timeout="2m", **options)
    except NotConverged:
        return "timeout"
    return "at once" if cluster.virtual_seconds == start else "later"


@pytest.mark.parametrize("others", [[], [builders.pod("huge", cpu="100")]], ids=["alone", "beside a Pending Pod"])
@pytest.mark.parametrize("name", WAITS)
def test_how_a_wait_ends(name, others):
    write, condition, ending = WAITS[name]
    cluster = with_three_replicas(*others)
    write(cluster)
    assert ending_of(cluster, condition) == ending


@pytest.mark.parametrize("name", ["rollout", "stuck rollout", "stale Pods", "surplus replicas", "new spec"])
def test_a_wait_ends_alike_with_several_control_plane_nodes(name):
    write, condition, ending = WAITS[name]
    cluster = with_three_replicas(control_planes=3)
    write(cluster)
    assert ending_of(cluster, condition) == ending


def test_a_timeout_says_how_to_wait_for_a_brief_state():
    cluster = with_three_replicas()
    scale(1)(cluster)
    with pytest.raises(NotConverged, match="catch_up=False"):
        cluster.run_until(has_surplus, timeout="5s")
    with pytest.raises(NotConverged) as raised:
        cluster.run_until(has_surplus, timeout="5s")
    assert "catch_up" not in str(raised.value)


def test_only_the_first_wait_after_a_write_takes_time_also_in_a_fork():
    cluster = with_three_replicas()
    roll_out()(cluster)
    fork = cluster.fork()
    assert [ending_of(each, bool) for each in (cluster, fork)] == ["later", "later"]
    assert [ending_of(each, bool) for each in (cluster.fork(), cluster)] == ["at once", "at once"]


def test_a_cluster_that_was_saved_right_after_a_write_catches_up(tmp_path):
    cluster = with_three_replicas()
    roll_out(cpu="100")(cluster)
    cluster.save(tmp_path / "cluster.json")
    assert ending_of(Cluster.load(tmp_path / "cluster.json"), is_rolled_out) == "timeout"


def test_a_new_controller_sees_the_earlier_writes_before_the_first_check():
    cluster = with_three_replicas().run_for("1m")
    cluster.add_controller("Deployment", lambda client, namespace, name: client.delete("Deployment", name))
    assert ending_of(cluster, lambda each: each.list("Deployment")) == "timeout"


@pytest.fixture(params=["plain", "HA", "served"])
def any_cluster(request):
    if request.param != "served":
        yield with_three_replicas(control_planes=3 if request.param == "HA" else 1)
        return
    with Live() as live:
        live.cluster.apply(builders.deployment("web", 3))
        yield live.cluster.run_until_converged()


@pytest.mark.parametrize(
    ("name", "catch_up", "ending"),
    [
        ("new spec", None, "later"),
        ("stuck rollout", None, "timeout"),
        ("stuck rollout", False, "at once"),
        ("rollout by string", False, "later"),
        ("stale ReplicaSets", None, "timeout"),
        ("stale ReplicaSets", False, "at once"),
        ("stale ReplicaSets", True, "timeout"),
        ("rollout", True, "later"),
        ("existence", None, "at once"),
        ("existence", True, "later"),
        ("surplus replicas", False, "at once"),
    ],
)
def test_the_keyword_decides_in_every_kind_of_cluster(any_cluster, name, catch_up, ending):
    write, condition, _ = WAITS[name]
    write(any_cluster)
    assert ending_of(any_cluster, condition, catch_up=catch_up) == ending


@pytest.mark.parametrize(
    ("catch_up", "timeout", "observed"), [(False, "0s", [1]), (True, "0s", [2]), (None, "1m", [2]), (None, "0s", [1, 2])]
)
def test_a_true_condition_is_called_once_and_at_a_short_timeout(catch_up, timeout, observed):
    seen = []
    cluster = with_three_replicas()
    roll_out()(cluster)
    cluster.run_until(lambda each: not seen.append(web(each)["status"]["observedGeneration"]), timeout=timeout, catch_up=catch_up)
    assert seen == observed


def test_a_scenario_of_a_search_may_pass_the_keyword():
    endings = []

    def reconcile(client, namespace, name):
        client.patch("Deployment", name, {"metadata": {"labels": {"seen": "yes"}}}, namespace)

    def scenario(cluster):
        cluster.add_controller("Deployment", reconcile)
        cluster.apply(builders.deployment("web", 3))
        roll_out()(cluster.run_until_converged())
        endings.append(ending_of(cluster, is_rolled_out, catch_up=False))

    explore(scenario, replay="v1:0")
    assert set(endings) == {"at once"}


def test_the_keyword_must_be_a_boolean():
    with pytest.raises(ValueError, match="catch_up is 'no'"):
        Cluster(nodes=0).run_until(bool, catch_up="no")


def test_a_wait_for_an_observed_spec_lets_a_controller_change_the_spec_first():
    def reconcile(client, namespace, name):
        if name == "settings":
            client.patch("Deployment", "web", {"spec": {"replicas": 5}}, namespace)

    cluster = with_three_replicas()
    cluster.add_controller("ConfigMap", reconcile)
    cluster.run_for("5s").apply(builders.config_map("settings"))
    cluster.run_until(lambda each: web(each)["status"]["observedGeneration"] == web(each)["metadata"]["generation"])
    assert web(cluster)["status"]["observedGeneration"] == 2


def test_with_the_keyword_a_search_never_returns_while_the_condition_is_false():
    answers = []

    def reconcile(client, namespace, name):
        if secret := next(iter(client.list("Secret", namespace)), None):
            client.patch("Secret", name, {"metadata": {"annotations": secret["metadata"]["labels"]}}, namespace)

    def is_copied(cluster):
        metadata = cluster.get("Secret", "key")["metadata"]
        return metadata.get("annotations", {}).get("step") == metadata["labels"]["step"]

    def scenario(cluster):
        cluster.add_controller("Secret", reconcile)
        for step in "abc":
            cluster.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key", "labels": {"step": step}}})
            answers.append(is_copied(cluster.run_until(is_copied, timeout="10s", catch_up=True)))

    with pytest.raises(NoVerdict):
        explore(scenario, faults=["pause"], branch=False, budget=0)
    assert set(answers) == {True}


@pytest.mark.parametrize("time", ["stepped", "real"])
def test_the_wait_of_the_fixture_has_the_same_rule(kubesim_factory, time):
    served = kubesim_factory(nodes=1, time=time)
    served.cluster.apply(builders.deployment("web", 3))
    served.cluster.advance("1m")
    roll_out(cpu="100")(served.cluster)
    if time == "stepped":
        served.wait_for(is_rolled_out, catch_up=False)
    with pytest.raises(NotConverged, match="(?s)Insufficient cpu.*catch_up=False"):
        served.wait_for(is_rolled_out, "1m", patience=0)


@pytest.mark.parametrize(("fields", "is_reached"), [({}, False), ({"catch_up": False}, True)])
def test_the_wait_over_http_has_the_same_rule(kubesim, fields, is_reached):
    kubesim.cluster.apply(builders.deployment("web", 3))
    kubesim.cluster.advance("1m").cordon("node-1", "node-2")
    kubesim.cluster.delete("Pod", label_pod(kubesim.cluster), gracePeriodSeconds=0)
    start = kubesim.cluster.virtual_seconds
    answer = kubesim.client.post("/kubesim/advance", {"duration": "1m", "until": "Deployment web available", **fields})
    assert answer["reached"] is is_reached
    assert kubesim.cluster.virtual_seconds - start == pytest.approx(0 if is_reached else 60)
