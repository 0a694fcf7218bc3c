"""Which Pods a question counts, beside those that exist."""

import pytest

from kubesim import Cluster, whatif
from kubesim.whatif import demand
from kubesim.whatif.forecast import Forecast
from kubesim.whatif.planning.expansion import _later_stateful_pods
from kubesim.workload.manifests import from_objects
from tests.snapshot.objects import deployment, job, obj, stateful_set
from tests.whatif import dumps
from tests.whatif.small_clusters import POOLS, WEB, running


def autoscaler(minimum):
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    return obj(
        "autoscaling/v2", "HorizontalPodAutoscaler", "web", spec={"minReplicas": minimum, "maxReplicas": 9, "scaleTargetRef": target}
    )


@pytest.mark.parametrize(("replicas", "expected"), [(0, 0), (1, 3), (2, 3), (3, 3), (4, 4)])
def test_a_workload_counts_with_the_minimum_of_its_autoscaler_unless_it_is_switched_off(replicas, expected):
    cluster = Cluster(nodes=1)
    cluster.apply(deployment("web", replicas), autoscaler(3))
    found = demand.schedulable_demand(cluster, from_objects([deployment("web", replicas)]))
    assert found.manifest.items[0].object["spec"]["replicas"] == expected
    assert found.warnings == [f"{WEB} is counted with the minimum of its autoscaler, 3 replicas"] * (replicas != expected)
    demand.scale_to_minimums(cluster)
    assert cluster.get("Deployment", "web")["spec"]["replicas"] == expected


@pytest.mark.slow
def test_a_plan_names_the_workloads_that_it_does_not_count():
    suspended = job("later")
    suspended["spec"]["suspend"] = True
    gated, other = deployment("gated", 1, schedulingGates=[{"name": "quota"}]), deployment("other", 1, schedulerName="volcano")
    nightly = obj("batch/v1", "CronJob", "nightly", spec={"schedule": "0 0 * * *", "jobTemplate": {"spec": job("x")["spec"]}})
    answer = whatif.plan(running("a", suspended, gated, other), nightly, pools=POOLS)
    assert answer.uncounted == {
        "default/Job/later": "the Job is suspended",
        "default/Deployment/gated": "its Pods have scheduling gates",
        "default/Deployment/other": "its Pods wait for the scheduler volcano",
    }
    assert "default/CronJob/nightly gets no new nodes; give a Job to plan room for its Pods" in answer.warnings


@pytest.mark.parametrize("policy", ["OrderedReady", "Parallel"])
@pytest.mark.slow
def test_a_plan_has_room_for_the_pods_that_a_stateful_set_has_yet_to_create(policy):
    database = deployment("db", 4, "StatefulSet", cpu="3")
    database["spec"] |= {"podManagementPolicy": policy, "ordinals": {"start": 5}}
    cluster = running("a", database)
    first = cluster.get("Pod", "db-6")
    assert list(_later_stateful_pods(cluster, first)) == (["db-7", "db-8"] if policy == "OrderedReady" else [])
    assert dumps.added(whatif.plan(cluster, pools=POOLS)) == 3


def test_a_forecast_gives_another_replica_of_a_stateful_set_its_own_claim():
    database = stateful_set("db", 1)
    cluster = running("a", database)
    volumes = Forecast(cluster).make_replica(cluster.get("Pod", "db-0"), "db-1")["spec"]["volumes"]
    assert [each["persistentVolumeClaim"]["claimName"] for each in volumes] == ["data-db-1"]
