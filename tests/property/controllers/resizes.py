"""Pods of three priorities are resized on one node of 1.38, while the scheduler crashes and preemption is switched off and on."""

from random import Random

from kubesim.api.conditions import get_condition
from tests.property.controllers.strict import StrictMachine
from tests.property.seeded import note_draw

CORES = 10
PRIORITIES = (0, 10, 20)


def container(cores):
    return {"name": "main", "image": "app:1", "resources": {"requests": {"cpu": str(cores)}}}


def desired(pod):
    return int(pod["spec"]["containers"][0]["resources"]["requests"]["cpu"])


def allocated(pod):
    return int(pod["status"]["containerStatuses"][0]["allocatedResources"]["cpu"])


def check_resizes(seed):
    rng, machine = Random(seed), StrictMachine()
    machine.nodes = [{"name": "only", "cpu": CORES, "memory": "8Gi"}]
    machine.cluster_options = {"seed": seed, "kubernetes_version": "1.38", "watch_latency": rng.choice(["1ms", "300ms"])}
    cluster = machine.cluster
    for value in PRIORITIES:
        cluster.apply({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": f"p{value}"}, "value": value})
    for index in range(5):
        metadata = {"name": f"pod-{index}", "annotations": {"kubesim.dev/stop-delay": rng.choice(["0s", "20s"])}}
        spec = {"containers": [container(rng.randint(1, 2))], "priorityClassName": f"p{rng.choice(PRIORITIES)}"}
        cluster.apply(note_draw({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}))
    priorities = [pod["spec"]["priority"] for pod in cluster.run_until_converged().list("Pod")]
    for _ in range(6):
        pause, name, cores = note_draw(
            (rng.choice(["0s", "1s", "30s"]), rng.choice(cluster.list("Pod"))["metadata"]["name"], rng.randint(1, 7))
        )
        cluster.patch("Pod", name, {"spec": {"containers": [container(cores)]}}, subresource="resize")
        if rng.random() < 0.15:
            cluster.inject(**note_draw({"kind": "crash", "component": "kube-scheduler", "duration": "5s"}))
        policy = note_draw({"disableResizePreemption": ["example.com/a"]} if rng.random() < 0.2 else None)
        cluster.patch("Node", "only", {"spec": {"podPreemptionPolicy": policy}})
        cluster.run_for(pause)
    cluster.patch("Node", "only", {"spec": {"podPreemptionPolicy": None}})
    pods = cluster.run_for("2m").run_until_converged().list("Pod")
    assert sum(map(allocated, pods)) <= CORES
    for pod in pods:
        assert get_condition(pod, "SchedulerEvaluationCompleted") is None
        kept = [each for each in pods if each is not pod and each["spec"]["priority"] >= pod["spec"]["priority"]]
        assert allocated(pod) == desired(pod) or desired(pod) + sum(map(allocated, kept)) > CORES, pod["metadata"]["name"]
    assert [pod["spec"]["priority"] for pod in pods].count(max(priorities)) == priorities.count(max(priorities))
