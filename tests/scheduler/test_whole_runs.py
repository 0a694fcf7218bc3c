"""Rules that show only over a whole run: back-off, nominations, failed evictions, and what the kubelet admits afterwards."""

import pytest

import kubesim
from kubesim import Cluster
from kubesim.kernel.time import MINUTE
from kubesim.kubelet.models.default import DefaultModel
from kubesim.scheduler import Plugin, Wait
from tests.scheduler import builders
from tests.scheduler.builders import node

CLASSES = [{"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": f"p{n}"}, "value": n} for n in (1, 2, 3)]


def pod(name, cpu, priority=0, stop="0s", **more):
    obj = builders.pod(name, cpu, **more, **({"priorityClassName": f"p{priority}"} if priority else {}))
    metadata = {"name": name, "labels": obj["metadata"]["labels"], "annotations": {"kubesim.dev/stop-delay": stop}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": obj["spec"]}


def cluster_with(*pods, **options):
    cluster = Cluster(nodes=[node("only", cpu="8")], **options)
    cluster.apply(CLASSES)
    for each in pods:
        cluster.apply(each)
        cluster.run_for("3s")
    return cluster


def status(cluster, name, field="phase"):
    return cluster.get("Pod", name)["status"].get(field)


@pytest.mark.parametrize("options", [{"mode": "direct"}, {"mode": "cluster"}, {"backlog": "upstream"}], ids=str)
def test_a_pod_still_backs_off_in_the_second_of_its_expiry(options):
    # "early" fails at 1.1 and 2.7 s, so its back-off expires in second 4. That of "late" expires in second 3. One of them fits at 4.2 s.
    rows = [("long", 0, 100, 4), ("first", 0, 2.7, 1), ("second", 0, 4.2, 3), ("early", 1.1, 5, 3), ("late", 2.9, 5, 3)]
    pods = [dict(zip(("name", "arrival", "duration", "cpu"), row)) for row in rows]
    started = {job["name"]: round(job["started"], 1) for job in kubesim.replay(pods, nodes=1, **options).jobs}
    assert (started["late"], started["early"]) == (4.2, 9.2)


@pytest.mark.parametrize("stop", ["0s", "20s"])
def test_a_waiting_pod_runs_in_the_room_of_one_deleted_by_force(stop):
    cluster = cluster_with(pod("old", "6", stop=stop), pod("new", "6"))
    cluster.delete("Pod", "old", gracePeriodSeconds=0)
    assert status(cluster.run_for("10s"), "new") == "Running"


def test_a_replay_with_start_up_times_loses_no_preemptor():
    pods = [{"arrival": 0, "duration": 100, "cpu": 6, "priority": 0}, {"arrival": 50, "duration": 10, "cpu": 6, "priority": 5}]
    assert kubesim.replay(pods, nodes=1, model=DefaultModel()).jobs["state"] == ["Completed", "Completed"]


def test_victims_that_are_terminating_already_leave_lower_nominations_alone():
    cluster = cluster_with(pod("victim", "8", stop="25s"), pod("low", "4", 1), pod("high", "4", 2))
    assert [status(cluster, name, "nominatedNodeName") for name in ("low", "high")] == ["only", "only"]


@pytest.mark.parametrize("backlog", ["screened", "upstream"])
def test_deleting_a_nominated_pod_wakes_the_pods_that_it_kept_out(backlog):
    cluster = cluster_with(pod("victim", "4", stop="25s"), pod("nominee", "8", 2), pod("small", "2"), backlog=backlog)
    assert status(cluster, "small") == "Pending"
    cluster.delete("Pod", "nominee")
    assert cluster.run_for("1s").get("Pod", "small")["spec"]["nodeName"] == "only"


def test_a_preemptor_is_retried_after_its_eviction_failed():
    cluster = cluster_with(pod("victim", "8"))
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["DELETE"], "resources": ["pods"]}
    head = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": "keep"}}
    policy = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]}
    cluster.apply({**head, "kind": "ValidatingAdmissionPolicy", "spec": policy})
    cluster.apply({**head, "kind": "ValidatingAdmissionPolicyBinding", "spec": {"policyName": "keep", "validationActions": ["Deny"]}})
    cluster.apply(pod("preemptor", "8", 1))
    assert status(cluster.run_for("4s"), "victim") == "Running"
    cluster.delete("ValidatingAdmissionPolicyBinding", "keep")
    assert status(cluster.run_for("10s"), "preemptor") == "Running"


def test_victims_that_wait_in_permit_are_requeued_and_not_deleted():
    class Holds(Plugin):
        name, extends = "Holds", frozenset({"reserve", "permit"})

        def permit(self, pod, row):
            return Wait(10 * MINUTE) if pod.name.startswith("held") else None

        def unreserve(self, pod, row):  # as a coscheduling plugin does
            for other in list(self.handle.waiting):
                self.handle.waiting.reject(other.info.uid, self.name, "its group was rejected")

    cluster = cluster_with(pod("held-1", "4"), pod("held-2", "4"), pod("preemptor", "8", 1), scheduler_plugins=[Holds]).run_for("10s")
    assert [status(cluster, name) for name in ("preemptor", "held-1", "held-2")] == ["Running", "Pending", "Pending"]
