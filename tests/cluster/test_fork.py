"""A fork is independent, and continues exactly as its parent."""

from contextlib import suppress

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from kubesim import ApiError, Cluster, ForkError
from kubesim.apiserver.requests import create
from kubesim.testing import builders
from tests.snapshot.objects import deployment, dump, job, obj, placements, service, stateful_set

CALLS = {
    "roll": lambda c, n: c.apply(deployment("web", 3, cpu=f"{n}00m")),
    "stateful": lambda c, n: c.apply(stateful_set("db", n)),
    "job": lambda c, n: c.apply(job(f"job-{n}")),
    "scale": lambda c, n: c.scale("StatefulSet", "db", n),
    "step": lambda c, n: c.run_for(f"{n**7}ms"),
    "wait": lambda c, n: c.run_for(f"{n * 10}s"),
    "fail": lambda c, n: c.fail_node(f"node-{n}"),
    "restore": lambda c, n: c.restore_node(f"node-{n}"),
    "add": lambda c, n: c.add_nodes(n),
    "remove": lambda c, n: c.remove_node(f"node-{n + 3}"),
    "drain": lambda c, n: c.drain(f"node-{n}", timeout="10s"),
    "crash": lambda c, n: c.inject("crash", component="kube-controller-manager", at=f"{n}s", duration="5s"),
    "partition": lambda c, n: c.partition(f"node-{n}"),
    "rate": lambda c, n: c.inject("random-failures", mtbf=f"{n}m", mttr="20s", duration="5m"),
    "demand": lambda c, n: (c.apply(builders.autoscaler("web", 4)), c.set_demand("Deployment", "web", cpu=lambda seconds: seconds % n)),
    "heal": lambda c, n: c.faults.end_all(),
    "connect": lambda c, n: c.connect(min(placements(c)), "http://web:80"),
    "at": lambda c, n: c.at(f"{n}s", lambda own: own.drain("node-1", timeout="5s")),
    "every": lambda c, n: c.every(f"{n * 9}s", lambda own: own.scale("Deployment", "web", int(own.virtual_seconds) % 4 + 1)),
    "watch": lambda c, n: c.watch("Job", lambda change: change.cluster.scale("Deployment", "web", n)),
}
CALL_LISTS = st.lists(st.tuples(st.sampled_from(list(CALLS)), st.integers(1, 3)), min_size=3, max_size=10)


def make_calls(cluster, calls):
    for name, number in calls:
        with suppress(ApiError, ValueError):
            CALLS[name](cluster, number)


@pytest.mark.slow
@settings(max_examples=15, deadline=None, phases=[Phase.generate])
@given(st.sampled_from(["plain", "shuffled", "hosts", "dump"]), CALL_LISTS, CALL_LISTS)
def test_parent_and_fork_have_equal_digests_under_equal_calls(form, before, after):
    parent = Cluster(3, shuffle_ties=form == "shuffled", control_planes=3 if form == "hosts" else 1)
    parent.apply(deployment("web", 3), service("web"))
    parent.run_until("Deployment web available")
    if form == "dump":
        parent = Cluster.from_snapshot(dump(parent))
    make_calls(parent, before)
    fork, digest = parent.fork().fork(), parent.digest
    assert fork.digest == digest
    make_calls(fork, [*after, ("wait", 1)])
    assert parent.digest == digest
    make_calls(parent, [*after, ("wait", 1)])
    assert fork.digest == parent.digest
    assert list(fork.results().pods) == list(parent.results().pods)


@pytest.mark.slow
def test_reading_an_object_that_etcd_has_just_committed_changes_no_digest():
    parent = Cluster(3, control_planes=3)
    parent.apply(deployment("web", 3))
    parent.run_until("Deployment web available")  # a fork repeats the run, but not its reads
    assert parent.fork().digest == parent.digest


def test_a_fork_needs_neither_the_callers_objects_nor_past_callbacks():
    parent, calls, body = Cluster(2), [], {"spec": {"replicas": 2}}
    parent.apply(deployment("web", 1))
    parent.at("1s", lambda c: calls.append(c.patch("Deployment", "web", body)))
    parent.run_for("2s")
    body["spec"]["replicas"] = 9
    assert (parent.fork().digest, len(calls)) == (parent.digest, 1)


def test_a_fork_has_the_added_controllers():
    def reconcile(client, namespace, name):
        if name.startswith("x") and client.get("Secret", name, namespace) is None:
            client.create(obj("v1", "Secret", name))

    parent = Cluster(1)
    parent.add_controller("ConfigMap", reconcile)
    parent.apply(obj("v1", "ConfigMap", "x1"))
    fork = parent.run_until_converged().fork()
    fork.apply(obj("v1", "ConfigMap", "x2"))
    assert [len(each.run_until_converged().list("Secret")) for each in (parent, fork)] == [1, 2]


@pytest.mark.slow
def test_a_fork_has_the_faults_of_hosts():
    parent = Cluster(1, control_planes=3)
    parent.hosts["master-1"].kill()
    fork = parent.fork()
    assert not fork.hosts["master-1"].is_up
    assert fork.run_for("30s").digest == parent.run_for("30s").digest


def test_a_change_behind_the_public_api_is_refused():
    cluster = Cluster(1)
    cluster.apiserver.call(create("configmaps", "default", obj("v1", "ConfigMap", "x")))
    with pytest.raises(ForkError, match="another history"):
        cluster.fork()


def test_a_forks_callback_cannot_change_the_parent():
    parent = Cluster(1)
    parent.at("1s", lambda _: parent.cordon("node-1"))
    with pytest.raises(ForkError, match="changes the parent"):
        parent.fork().run_for("2s")
