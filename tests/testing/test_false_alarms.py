"""Steps with which a machine must pass a correct program, and similar ones with which it must fail a wrong one."""

from contextlib import suppress
from copy import deepcopy

import pytest

from kubesim import ApiError, Cluster
from kubesim.api.meta import controller_reference
from kubesim.controllers import deployment as deployment_controller
from kubesim.observe.stalled_rollouts import ANOTHER_SCALING, DESIRED_REPLICAS, ROLLING_UPDATE, stall_of
from kubesim.selftest.lab import workload
from kubesim.testing import HealthWarning, QuorumMachine, builders, invariants
from kubesim.testing.exploration.edits.drawing import Drawing
from tests.property.controllers.write_checks import CheckedMachine
from tests.testing.controllers import kit

pytestmark = pytest.mark.slow
RECREATE = {"type": "Recreate"}


class HighlyAvailable(CheckedMachine):
    control_planes = 3


def recreate_in_a_rollout(cluster, replicas):
    cluster.apply(builders.deployment("web", 2, minReadySeconds=5))
    cluster.run_until_converged().apply(builders.deployment("web", 2, image="web:2", minReadySeconds=5))
    cluster.run_for("1s").apply(builders.deployment("web", replicas, image="web:2", strategy=RECREATE))
    return cluster.run_until_converged()


def causes(cluster):
    return [wait.waits_for for wait in cluster.run_until_converged().waits()]


@pytest.mark.parametrize("replicas", [0, 1, 3, 5])
def test_a_change_to_recreate_may_stall_a_rollout(replicas):
    machine = CheckedMachine()
    cluster = recreate_in_a_rollout(machine.cluster, replicas)
    machine.check_converged()
    assert causes(cluster) == [ROLLING_UPDATE]
    cluster.patch("Deployment", "web", {"spec": {"strategy": {"type": "RollingUpdate"}}})
    assert causes(cluster) == []


def test_a_scaling_may_stall_a_rollout():
    machine = CheckedMachine()
    cluster = machine.cluster
    cluster.apply(builders.deployment("web", 3, strategy=builders.rolling(0, 1)))
    cluster.run_until_converged().apply(builders.deployment("web", 3, image="web:2", strategy=builders.rolling(0, 1)))
    cluster.run_until(lambda each: sum(one["spec"]["replicas"] for one in each.objects("ReplicaSet")) == 2, catch_up=False)
    cluster.scale("Deployment", "web", 2)
    assert causes(cluster) == [ANOTHER_SCALING]
    machine.teardown()


@pytest.mark.parametrize("strategy", [RECREATE, builders.rolling(0, 1)])
@pytest.mark.parametrize("replicas", [2, 3])
def test_any_other_stall_breaks_e1(strategy, replicas, monkeypatch):
    machine = CheckedMachine()
    machine.cluster.apply(builders.deployment("web", 2, strategy=strategy))
    machine.cluster.run_until_converged().apply(builders.deployment("web", replicas, image="web:2", strategy=strategy))
    monkeypatch.setattr(deployment_controller, "is_scaling_event", lambda rollout: True)
    monkeypatch.setattr(deployment_controller, "scale", lambda rollout: [])
    with pytest.raises(AssertionError, match=r"E1: .* has Pods but not the images"):
        machine.teardown()


def test_a_stalled_rollout_needs_a_true_status():
    cluster = recreate_in_a_rollout(Cluster(nodes=1), 3)
    objects = {resource: deepcopy(cluster.list(resource)) for resource in ("deployments.apps", "replicasets.apps")}
    assert not invariants.deployments(objects.get)
    objects["deployments.apps"][0]["status"]["updatedReplicas"] = 3
    assert invariants.deployments(objects.get)


def test_a_complete_new_replica_set_ends_a_stall():
    cluster = recreate_in_a_rollout(Cluster(nodes=1), 1)
    new, old = sorted(deepcopy(cluster.list("ReplicaSet")), key=lambda each: each["spec"]["replicas"])
    new["metadata"]["annotations"][DESIRED_REPLICAS] = "1"
    assert not stall_of(cluster.get("Deployment", "web"), [old, new])


@pytest.mark.parametrize("kills_hosts", [False, True])
def test_an_outage_explains_a_failed_write(kills_hosts):
    codes = []

    def reconcile(client, namespace, name):
        try:
            client.create(builders.config_map(name))
        except ApiError as error:
            codes.append(error.code)

    machine = HighlyAvailable()
    cluster = machine.cluster
    cluster.add_controller("Secret", reconcile)
    cluster.run_for("1s").apply(kit.make("Secret", "key"))
    if kills_hosts:
        for action in ("kill", "restart"):
            getattr(cluster.hosts["master-1"], action)("etcd")
            getattr(cluster.hosts["master-2"], action)("etcd")
            cluster.run_for("2m")
    else:
        machine.lose_quorum(seconds=30, seed=0)
        machine.pass_time("10s")
    machine.teardown()
    assert codes in ([503], [504])


def test_an_outage_explains_no_invalid_write():
    def reconcile(client, namespace, name):
        with suppress(ApiError):
            client.create(builders.config_map("Not a name"))

    machine = HighlyAvailable()
    machine.cluster.add_controller("Secret", reconcile)
    machine.lose_quorum(seconds=5, seed=0)
    machine.cluster.run_for("1m").apply(kit.make("Secret", "key"))
    with pytest.warns(HealthWarning, match="422"), pytest.raises(AssertionError, match="422"):
        machine.teardown()


@pytest.mark.parametrize("timing", [{}, {"duration": "20m"}, {"at": "1ms"}, {"at": "10m"}, {"at": "1s", "duration": "1m"}])
def test_the_fault_of_the_last_step_ends(timing):
    machine = CheckedMachine()
    machine.cluster.apply(builders.deployment("web", 2))
    machine.cluster.inject("crash", component="kube-scheduler", **timing)
    machine.teardown()
    assert [entry.what for entry in machine.cluster.faults.log] == ["begins", "ends"]


@pytest.mark.parametrize("machine_type", [CheckedMachine, HighlyAvailable])
@pytest.mark.parametrize("surge", [0, 1])
def test_pressure_ends_early_only_for_a_daemon_set_with_a_surge(machine_type, surge):
    machine = machine_type()
    cluster = machine.cluster
    machine.inject({"kind": "disk-pressure", "node": "node-1", "duration": "5m"})
    cluster.run_for("20s").apply(workload("DaemonSet", "agent", updateStrategy=builders.rolling(surge, 1 - surge)))
    assert len(cluster.run_for("10s").list("Pod")) < 10
    assert len(cluster.faults.active()) == 1 - surge
    machine.teardown()
    assert [pod["status"]["phase"] for pod in cluster.list("Pod")] == ["Running"] * 3


def test_pressure_ends_early_if_a_surging_daemon_set_replaces_evicted_pods():
    machine = CheckedMachine()
    machine.cluster.apply(workload("DaemonSet", "agent", updateStrategy=builders.rolling(1, 0)))
    machine.inject({"kind": "memory-pressure", "node": "node-1", "fill": 100, "duration": "5m"})
    assert len(machine.cluster.run_for("2m").list("Pod")) < 10
    machine.teardown()


def test_a_namespace_may_stay_for_a_pod_that_a_replica_set_has_adopted_from_a_job():
    machine = CheckedMachine()
    cluster = machine.cluster
    cluster.apply(builders.namespace("team"))
    orphan = builders.pod("orphan", namespace="team")
    orphan["metadata"] |= {"labels": {"app": "web"}, "finalizers": ["batch.kubernetes.io/job-tracking"]}
    replica_set = builders.deployment("web", 1, namespace="team") | {"kind": "ReplicaSet"}
    replica_set["spec"].pop("strategy", None)
    cluster.run_for("5s").apply(replica_set)
    orphan["metadata"]["ownerReferences"] = [controller_reference(cluster.get("ReplicaSet", "web", "team"))]
    cluster.apply(orphan)
    cluster.run_for("5s").delete("Namespace", "team")
    machine.teardown()
    assert [pod["metadata"]["name"] for pod in cluster.list("Pod", "team")] == ["orphan"]


def test_a_rule_may_remove_an_added_node():
    machine = CheckedMachine()
    machine.add_node(builders.node())
    machine.cluster.run_for("1s").remove_node("added-1")
    machine.remove_node()
    machine.teardown()
    assert len(machine.cluster.list("Node")) == 3


def test_an_endless_fault_of_a_quorum_lasts_until_the_drawn_ones_expire():
    machine = QuorumMachine()
    machine.inject({"kind": "lose-quorum", "duration": "5s"})
    machine.quorum.inject("lose-quorum", at="1s")
    machine.teardown()
    first_end_ns, second_end_ns = (entry.time_ns for entry in machine.quorum.faults.log if entry.what == "ends")
    assert first_end_ns == second_end_ns


def test_the_delayed_fault_of_a_quorum_ends():
    machine = QuorumMachine()
    machine.quorum.inject("lose-quorum", at="1s")
    machine.teardown()
    assert [entry.what for entry in machine.quorum.faults.log] == ["begins", "ends"]


@pytest.mark.parametrize("delay", ["0s", "10ms", "50ms"])
@pytest.mark.parametrize("kind", ["disk-pressure", "fail-node", "lose-lease"])
def test_a_node_completes_its_registration_after_a_lost_quorum(kind, delay):
    cluster = Cluster(nodes=1, control_planes=3).run_until_converged()
    [name] = cluster.add_nodes(1)
    cluster.run_for(delay).inject("lose-quorum", duration="30s")
    cluster.inject(kind, node=name, duration="2m")
    status = cluster.run_for("10m").get("Node", name)["status"]
    assert [each["type"] for each in status["conditions"] if each["status"] == "True"] == ["Ready"]
    assert status["addresses"]


@pytest.mark.parametrize("kind", ["DaemonSet", "StatefulSet", "Deployment"])
@pytest.mark.parametrize("delay", ["0.5ms", "10.5ms", "11.5ms"])
def test_a_pod_may_lose_its_owner_just_before_its_deletion(kind, delay):
    machine = CheckedMachine()
    cluster = machine.cluster
    cluster.apply(workload(kind, "web"))
    cluster.run_until_converged().patch(kind, "web", {"spec": {"template": {"metadata": {"labels": {"version": "2"}}}}})
    for pod in cluster.run_for(delay).list("Pod"):
        cluster.patch("Pod", kit.name_of(pod), {"metadata": {"ownerReferences": None}}, patch_type="merge")
    machine.teardown()
    assert {pod["metadata"]["labels"]["version"] for pod in cluster.list("Pod")} == {"2"}


@pytest.mark.parametrize(
    ("items", "values"),
    [
        ({"type": "boolean"}, [[True]]),
        ({"type": "boolean", "default": None}, [[True]]),
        ({"type": "object"}, [[{}]]),
        ({"default": {}}, []),
    ],
)
def test_a_null_item_is_edited_by_its_schema(items, values):
    [change] = Drawing({}).changes({"type": "array", "items": items}, [None], peers=())
    assert change.values == values


def test_a_recreate_that_stops_although_its_old_pod_has_kept_its_owner_breaks_e1(monkeypatch):
    machine = CheckedMachine()
    cluster = machine.cluster
    cluster.apply(builders.deployment("web", 1, strategy=RECREATE))
    cluster.run_for("10s")
    monkeypatch.setattr(deployment_controller, "_old_pods_running", lambda *_: True)
    cluster.apply(builders.deployment("web", 1, image="web:2", strategy=RECREATE))
    cluster.run_for("1m")
    with pytest.raises(AssertionError, match=r"wants 1 Pods; its ReplicaSets want \[0\]"):
        machine.check_converged()
