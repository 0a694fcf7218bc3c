"""One table of waits right after a write, with the way in which each must end."""

import operator
import warnings

import pytest
import yaml

from kubesim import Cluster, NotConverged
from kubesim.testing import builders
from tests.cluster.test_catch_up import claim_with_volume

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


def is_observed_once_and_rolled_out(cluster):
    return web(cluster)["status"]["observedGeneration"] >= 1 and is_rolled_out(cluster)


def is_listed_as_complete(cluster):
    return any(counts(each) == {3} for each in cluster.objects("Deployment"))


def is_agent_ready(cluster):
    status = cluster.get("DaemonSet", "agent")["status"]
    return status["numberReady"] == status["desiredNumberScheduled"]


def is_replaced(cluster):
    return not cluster.list("Pod", selector="lost") and counts(web(cluster)) == {3}


def has_phase(kind, phase):
    return lambda cluster: cluster.get(kind, "data")["status"]["phase"] == phase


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
    name = cluster.list("Pod", selector="app=web")[0]["metadata"]["name"]
    cluster.patch("Pod", name, {"metadata": {"labels": {"lost": "yes"}}})
    cluster.delete("Pod", name, gracePeriodSeconds=0)


def lose_pod_for_good(cluster):
    cluster.cordon("node-1")
    lose_pod(cluster)


def report_failure(cluster):
    cluster.patch("Deployment", "web", {"status": {"conditions": [{"type": "ReplicaFailure", "status": "True"}]}}, subresource="status")


WAITS = {
    "rollout": (roll_out(), is_rolled_out, "later"),
    "rollout by generation": (roll_out(), is_done, "later"),
    "rollout by string": (roll_out(), "Deployment web complete", "later"),
    "rollout by objects": (roll_out(), is_listed_as_complete, "later"),
    "stuck rollout": (roll_out(cpu="100"), is_rolled_out, "timeout"),
    "stuck rollout by generation": (roll_out(cpu="100"), is_done, "timeout"),
    "stuck rollout by string": (roll_out(cpu="100"), "Deployment web complete", "timeout"),
    "stuck rollout by objects": (roll_out(cpu="100"), is_listed_as_complete, "timeout"),
    "start of a rollout": (roll_out(), has_begun, "at once"),
    "start of a stuck rollout": (roll_out(cpu="100"), has_begun, "at once"),
    "start of scaling up": (scale(5), has_begun, "at once"),
    "start of scaling down": (scale(1), has_begun, "at once"),
    "surplus replicas": (scale(1), lambda cluster: web(cluster)["status"]["replicas"] > web(cluster)["spec"]["replicas"], "warning"),
    "stuck rollout, observed once": (roll_out(cpu="100"), is_observed_once_and_rolled_out, "timeout"),
    "stuck rollout, logged": (roll_out(cpu="100"), lambda cluster: yaml.safe_dump(web(cluster)) and is_rolled_out(cluster), "timeout"),
    "new spec": (scale(5), lambda cluster: web(cluster)["spec"]["replicas"] == 5, "later"),
    "former replicas": (scale(0), lambda cluster: counts(web(cluster)) == {3}, "timeout"),
    "new DaemonSet": (add_agent(), is_agent_ready, "later"),
    "stuck DaemonSet": (add_agent(cpu="100"), is_agent_ready, "timeout"),
    "existence": (add_agent(), "DaemonSet agent exists", "at once"),
    "replaced Pod": (lose_pod, is_replaced, "later"),
    "stuck replacement": (lose_pod_for_good, is_replaced, "timeout"),
    "missing Pod": (lose_pod, lambda cluster: len(cluster.list("Pod", selector="app=web")) == 2, "at once"),
    "Pending claim": (add_claim, has_phase("pvc", "Pending"), "at once"),
    "Pending volume": (add_claim, has_phase("pv", "Pending"), "at once"),
    "Bound claim": (add_claim, has_phase("pvc", "Bound"), "later"),
    "the caller's status": (report_failure, "Deployment web ReplicaFailure", "at once"),
}


def with_three_replicas(*others, **options):
    cluster = Cluster(nodes=1, **options)
    cluster.apply(builders.deployment("web", 3), *others)
    return cluster.run_until_converged()


def ending_of(cluster, condition):
    start = cluster.virtual_seconds
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", UserWarning)
        try:
            cluster.run_until(condition, timeout="2m")
        except NotConverged:
            return "timeout"
    if caught:
        return "warning"
    return "at once" if cluster.virtual_seconds == start else "later"


@pytest.mark.parametrize("others", [[], [builders.pod("huge", cpu="100")]], ids=["alone", "beside a Pending Pod"])
@pytest.mark.parametrize("name", WAITS)
def test_how_a_wait_ends(name, others):
    write, condition, ending = WAITS[name]
    cluster = with_three_replicas(*others)
    write(cluster)
    assert ending_of(cluster, condition) == ending


@pytest.mark.parametrize("name", ["rollout", "stuck rollout", "start of scaling down", "surplus replicas"])
def test_a_wait_ends_alike_with_several_control_plane_nodes(name):
    write, condition, ending = WAITS[name]
    cluster = with_three_replicas(control_planes=3)
    write(cluster)
    assert ending_of(cluster, condition) == ending


def test_a_wait_that_succeeds_sees_no_past_object():
    generations = set()

    def condition(cluster):
        generations.add(web(cluster)["metadata"]["generation"])
        return is_rolled_out(cluster)

    cluster = with_three_replicas()
    roll_out()(cluster)
    assert is_done(cluster.run_until(condition))
    assert generations == {2}


@pytest.mark.parametrize("is_ahead", [operator.gt, operator.ne, lambda new, old: not new <= old, operator.sub])
def test_a_wait_for_an_unobserved_spec_returns_while_it_holds(is_ahead):
    kept = []

    def condition(cluster):
        kept.extend(cluster.list("Deployment"))
        return is_ahead(kept[-1]["metadata"]["generation"], kept[-1]["status"]["observedGeneration"])

    cluster = with_three_replicas()
    scale(0)(cluster)
    assert condition(cluster.run_until(condition))
    assert {type(each["status"]["observedGeneration"]) for each in kept} == {int}
