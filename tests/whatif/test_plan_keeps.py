"""A plan keeps the nodes that later work or a Pod's files need, and counts each node at its own price."""

import pytest

from kubesim import Cluster, whatif
from kubesim.testing import builders

pytestmark = pytest.mark.slow
KINDS = "Node Namespace Pod Deployment ReplicaSet Job CronJob ServiceAccount"
POOLS = [{"name": "general", "price": 1}, {"name": "gpu", "price": 10}]
GPU = {"nvidia.com/gpu": "1"}
GATED = {"schedulingGates": [{"name": "example.com/quota"}]}


def nodes(pool, count, labels=None, **capacity):
    return [builders.node(f"{pool}-{number}", labels={"pool": pool, **(labels or {})}, **capacity) for number in range(count)]


def dumped(all_nodes, *objects):
    cluster = Cluster(all_nodes)
    cluster.apply(objects)
    cluster.run_for("1m")
    return Cluster.from_snapshot([each for kind in KINDS.split() for each in cluster.list(kind)])


def with_gpus(count, *objects):
    return dumped([*nodes("general", 2), *nodes("gpu", count, **GPU)], builders.deployment("web", 2, cpu="1"), *objects)


def pod_spec(resources, **fields):
    return {"containers": [{"name": "main", "image": "batch:1", "resources": {"limits": resources}}], **fields}


def job_spec(resources, **fields):
    return {"template": {"spec": pod_spec(resources, restartPolicy="Never", **fields)}}


def named(version, kind, spec, name="later"):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def cron_job(resources, name="later"):
    return named("batch/v1", "CronJob", {"schedule": "0 3 * * *", "jobTemplate": {"spec": job_spec(resources)}}, name)


def gated_deployment(resources, replicas=1):
    deployment = builders.deployment("later", replicas)
    deployment["spec"]["template"]["spec"] = pod_spec(resources, **GATED)
    return deployment


LATER_WORK = {
    "CronJob": cron_job,
    "suspended Job": lambda resources: named("batch/v1", "Job", {"suspend": True, **job_spec(resources)}),
    "gated Job": lambda resources: named("batch/v1", "Job", job_spec(resources, **GATED)),
    "gated Pod": lambda resources: named("v1", "Pod", pod_spec(resources, **GATED)),
    "gated Deployment": gated_deployment,
    "Pod of another scheduler": lambda resources: named("v1", "Pod", pod_spec(resources, schedulerName="volcano")),
}


def kept_gpus(answer):
    return {name: why for name, why in answer.kept.items() if name.startswith("gpu")}


@pytest.mark.parametrize("kind", LATER_WORK)
def test_later_work_keeps_one_node_that_it_needs(kind):
    [why] = kept_gpus(whatif.plan(with_gpus(2, LATER_WORK[kind](GPU)), pools=POOLS)).values()
    assert why.endswith("/later would have no room")


@pytest.mark.parametrize("kind", LATER_WORK)
@pytest.mark.parametrize("resources", [{"cpu": "1"}, {"nvidia.com/gpu": "8"}])
def test_later_work_that_fits_elsewhere_or_nowhere_keeps_no_node(kind, resources):
    assert not kept_gpus(whatif.plan(with_gpus(1, LATER_WORK[kind](resources)), pools=POOLS))


def test_cron_jobs_take_turns():
    assert len(kept_gpus(whatif.plan(with_gpus(3, cron_job(GPU, "one"), cron_job(GPU, "two")), pools=POOLS))) == 1


@pytest.mark.parametrize(("replicas", "kept"), [(2, 2), (5, 3)])
def test_gated_replicas_do_not_take_turns(replicas, kept):
    assert len(kept_gpus(whatif.plan(with_gpus(3, gated_deployment(GPU, replicas)), pools=POOLS))) == kept


def test_the_cron_job_of_a_manifest_replaces_the_dumped_one():
    assert kept_gpus(whatif.plan(with_gpus(1, cron_job({"cpu": "1"})), cron_job(GPU), pools=POOLS))
    assert not kept_gpus(whatif.plan(with_gpus(1, cron_job(GPU)), cron_job({"cpu": "1"}), pools=POOLS))


@pytest.mark.parametrize(
    ("path_type", "is_read_only", "annotations", "is_kept"),
    [
        ("DirectoryOrCreate", False, {}, True),
        ("DirectoryOrCreate", True, {}, False),
        ("Socket", False, {}, False),
        ("", False, {"cluster-autoscaler.kubernetes.io/safe-to-evict": "true"}, False),
        ("", False, {"cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes": "data"}, False),
        ("", False, {"cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes": "other"}, True),
    ],
)
def test_a_written_host_path_keeps_its_node(path_type, is_read_only, annotations, is_kept):
    database = builders.deployment("db", 1, cpu="1")
    template = database["spec"]["template"]
    template["metadata"]["annotations"] = annotations
    template["spec"]["volumes"] = [{"name": "data", "hostPath": {"path": "/data", "type": path_type}}]
    template["spec"]["containers"][0]["volumeMounts"] = [{"name": "data", "mountPath": "/data", "readOnly": is_read_only}]
    cluster = dumped(nodes("general", 2), database, builders.deployment("web", 1, cpu="5"))
    [pod] = cluster.list("Pod", selector="app=db")
    assert (pod["spec"]["nodeName"] in whatif.plan(cluster, pools=POOLS[:1]).kept) == is_kept


@pytest.mark.parametrize(("minimum", "cost", "removed_count"), [(0, 0.6, 2), (3, 1.6, 1)])
def test_spot_nodes_count_at_their_price(minimum, cost, removed_count):
    spot = [builders.node(f"a-{number}", labels={"pool": "general", "karpenter.sh/capacity-type": "spot"}) for number in range(2)]
    cluster = dumped([*spot, *nodes("general", 2)], builders.deployment("web", 4, cpu="3"))
    answer = whatif.plan(cluster, pools=[{"name": "general", "price": 1, "spot_price": 0.3, "min": minimum}])
    assert (answer.cost_before, answer.cost, answer.lower_bound) == (2.6, cost, cost)
    assert [each["price"] for each in answer.remove] == [1] * removed_count
