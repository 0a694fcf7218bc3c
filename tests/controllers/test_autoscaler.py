"""How many Pods an autoscaler asks for, and when: pkg/controller/podautoscaler (replica_calculator.go, horizontal.go)."""

from typing import Any

import pytest

from kubesim import Cluster
from kubesim.controllers.horizontal_pod_autoscaler.behaviour import tolerances
from kubesim.controllers.horizontal_pod_autoscaler.replicas import MetricUnavailable, PodsEstimate
from kubesim.controllers.horizontal_pod_autoscaler.usage import Sample
from kubesim.kernel.time import HOUR, MINUTE, format_time
from kubesim.selftest.lab import workload
from kubesim.testing import builders

Object = dict[str, Any]
USAGE = "kubesim.dev/usage-cpu"
HALF, MEAN = {"type": "Utilization", "averageUtilization": 50}, {"type": "AverageValue", "averageValue": "500m"}


def container(name: str, cpu: str = "1", **more: Any) -> Object:
    return {"name": name, "image": "registry.example/app:1", "resources": {"requests": {"cpu": cpu}}, **more}


def pod(used: int | None, phase: str = "Running", unready_since_ns: int | None = None, start_ns: int = 0, **spec: Any) -> Object:
    """A Pod that asks for one CPU, and the millicores that it uses."""
    ready = {"type": "Ready", "status": str(unready_since_ns is None), "lastTransitionTime": format_time(unready_since_ns or 0)}
    status = {"phase": phase, "startTime": format_time(start_ns), "conditions": [ready]}
    return {"spec": {"containers": [container("main")], **spec}, "status": status, "used": used}


def replicas_of(pods: list[Object], target: Object, **source: str) -> int:
    named = [{**each, "metadata": {"name": f"p{number}"}} for number, each in enumerate(pods)]
    used = {each["metadata"]["name"]: [Sample(each["used"])] for each in named if each["used"] is not None}
    estimate = PodsEstimate({"name": "cpu", "target": target, **source}, named, used, len(pods), tolerances({}), HOUR)
    return estimate.replicas(estimate.value())


SIDECARS = [container("setup"), container("proxy", restartPolicy="Always")]
COUNTS = {
    "twice the target": ([pod(1000)] * 3, HALF, 6),
    "55.9 % are 55 %, which is tolerated": ([pod(559)] * 3, HALF, 3),
    "56 % are not": ([pod(560)] * 3, HALF, 4),
    "going down the silent use all they ask for": ([pod(100)] * 5 + [pod(None)], HALF, 3),
    "or just the target": ([pod(100)] * 5 + [pod(None)], MEAN, 2),
    "going up they are idle": ([pod(1500), pod(1500), pod(None)], HALF, 6),
    "which never turns it round": ([pod(700), pod(None), pod(None)], HALF, 3),
    "going down the pending are left out": ([pod(100)] * 2 + [pod(900, "Pending")] * 3, HALF, 1),
    "going up they are idle too": ([pod(1000), pod(900, "Pending")], HALF, 2),
    "the failed do not count": ([pod(1000), pod(1000), pod(9000, "Failed")], HALF, 4),
    "nor one that never was ready": ([pod(1000), pod(1000, unready_since_ns=0)], HALF, 2),
    "one that was does": ([pod(1000), pod(1000, unready_since_ns=10 * MINUTE)], HALF, 4),
    "unless it is young": ([pod(1000), pod(1000, unready_since_ns=59 * MINUTE, start_ns=57 * MINUTE)], HALF, 2),
    "sidecars ask, init containers do not": ([pod(2000, initContainers=SIDECARS)] * 3, HALF, 6),
    "what the Pod asks as a whole comes first": ([pod(1000, resources={"requests": {"cpu": "4"}})] * 4, HALF, 2),
}


@pytest.mark.parametrize(("pods", "target", "expected"), COUNTS.values(), ids=COUNTS)
def test_replicas(pods: list[Object], target: Object, expected: int) -> None:
    assert replicas_of(pods, target) == expected


@pytest.mark.parametrize(
    ("one", "source", "why"),
    [
        (pod(1, "Pending"), {}, "did not receive metrics for targeted pods"),
        (pod(1), {"name": "memory"}, "missing request for memory in container main of Pod p0"),
        (pod(1), {"container": "other"}, "container other not found in Pod p0"),
        (pod(1, resources={"requests": {"cpu": "4"}}), {"name": "memory"}, "missing pod-level request for memory in Pod p0"),
        (pod(1, containers=[container("main", "0")]), {}, "no metrics returned matched known pods"),
    ],
)
def test_what_cannot_be_computed(one: Object, source: Object, why: str) -> None:
    with pytest.raises(MetricUnavailable, match=why):
        replicas_of([one], HALF, **source)


def autoscaled(annotations: Object, replicas: int = 2, **spec: Any) -> Cluster:
    """Running Pods of two containers that ask for 100m each, and a new autoscaler that wants them to use half of it."""
    cluster = Cluster(nodes=1)
    containers = [container("main", "100m"), container("helper", "100m")]
    template = {"metadata": {"labels": {"app": "web"}, "annotations": annotations}, "spec": {"containers": containers}}
    cluster.apply(workload("Deployment", "web", replicas=replicas, template=template))
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    metric = {"type": "Resource", "resource": {"name": "cpu", "target": HALF}}
    spec = {"scaleTargetRef": target, "maxReplicas": 12, "metrics": [metric], **spec}
    cluster.run_for("10s")
    cluster.apply({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "web"}, "spec": spec})
    return cluster.run_for("1s")


def size_after(cluster: Cluster, duration: str) -> int:
    size: int = cluster.run_for(duration).get("Deployment", "web")["spec"]["replicas"]
    return size


def rules(way: str, *policies: tuple[str, int, int], **more: Any) -> Object:
    listed = [{"type": type_, "value": value, "periodSeconds": seconds} for type_, value, seconds in policies]
    return {"behavior": {f"scale{way}": {"stabilizationWindowSeconds": 0, "policies": listed or None, **more}}}


# usage, the spec, the size at first and after each look, a reason of the first look
COURSES = {
    "without behaviours a look doubles": ("1", {}, [2, 4, 8, 12, 12], "ScaleUpLimit"),
    "with them it adds four at least": ("1", rules("Up"), [2, 6, 12, 12], "ScaleUpLimit"),
    "a Pod in half a minute": ("1", rules("Up", ("Pods", 1, 30)), [2, 3, 3, 4, 4], "ScaleUpLimit"),
    "the smaller step": ("1", rules("Up", ("Pods", 2, 15), ("Percent", 50, 15), selectPolicy="Min"), [2, 3, 5, 7], "ScaleUpLimit"),
    "a window going up": ("1", rules("Up", stabilizationWindowSeconds=30), [2, 2, 2, 6], "ScaleUpStabilized"),
    "the upper bound": ("1", {"maxReplicas": 3}, [2, 3, 3], "TooManyReplicas"),
    "within the tolerance": ("106m", {}, [2, 2, 2], "DesiredWithinRange"),
    "a tolerance of its own": ("106m", rules("Up", tolerance="0.05"), [2, 3], "DesiredWithinRange"),
    "five minutes going down": ("10m", {}, [2, *[2] * 20, 1], "ScaleDownStabilized"),
    "a third at a time": ("10m", rules("Down", ("Percent", 33, 15)), [9, 6, 4, 2, 1], "ScaleDownLimit"),
    "never down": ("10m", rules("Down", selectPolicy="Disabled"), [3, 3, 3], "ScaleDownLimit"),
    "the lower bound": ("10m", rules("Down") | {"minReplicas": 2}, [5, 2, 2], "TooFewReplicas"),
    "a curve is followed": ("0s=100m,60s=100m,61s=200m", {}, [2, 2, 2, 2, 4], "ReadyForNewScale"),
}


@pytest.mark.slow
@pytest.mark.parametrize(("usage", "spec", "sizes", "reason"), COURSES.values(), ids=COURSES)
def test_look_after_look(usage: str, spec: Object, sizes: list[int], reason: str) -> None:
    cluster = autoscaled({USAGE: usage}, sizes[0], **spec)
    assert size_after(cluster, "15s") == sizes[1]
    assert reason in [each["reason"] for each in cluster.get("HorizontalPodAutoscaler", "web")["status"]["conditions"]]
    assert [size_after(cluster, "15s") for _ in sizes[2:]] == sizes[2:]
    cluster.run_until_converged()


def test_the_window_holds_after_a_long_rest() -> None:
    """Upstream has recommended the present size all the while."""
    cluster = autoscaled({USAGE: "100m"}).run_for("1h")
    for each in cluster.list("Pod"):
        cluster.patch("Pod", each["metadata"]["name"], {"metadata": {"annotations": {USAGE: "10m"}}})
    assert (size_after(cluster, "290s"), size_after(cluster, "30s")) == (2, 1)


def test_a_metric_of_one_container_beside_one_of_memory() -> None:
    of_helper = {"name": "cpu", "container": "helper"}
    metrics = [
        {"type": "ContainerResource", "containerResource": {**of_helper, "target": HALF}},
        {"type": "Resource", "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": "1Gi"}}},
    ]
    cluster = autoscaled({USAGE: "1", f"{USAGE}.helper": "75m", "kubesim.dev/usage-memory": "64Mi"}, metrics=metrics)
    assert size_after(cluster, "15s") == 3
    helper, memory = cluster.get("HorizontalPodAutoscaler", "web")["status"]["currentMetrics"]
    assert helper["containerResource"] == {**of_helper, "current": {"averageValue": "75m", "averageUtilization": 75}}
    assert memory["resource"]["current"] == {"averageValue": "64Mi"}
    told = [event["message"] for event in cluster.list("Event") if event["reason"] == "SuccessfulRescale"]
    assert told == ["New size: 3; reason: cpu container resource utilization (percentage of request) above target"]


def test_a_scale_up_overwrites_the_earlier_ones_that_only_the_scale_down_policy_needs():
    """Kubernetes 1.34.3 went 1, 5, 10, 20, 9. It has kept only the last scale-up, so the policy's period seems to start at 10."""
    metric = {"type": "External", "external": {"metric": {"name": "queue"}, "target": {"type": "AverageValue", "averageValue": "1"}}}
    down = {"stabilizationWindowSeconds": 0, "policies": [{"type": "Pods", "value": 1, "periodSeconds": 600}]}
    cluster = Cluster(nodes=1)
    cluster.apply(builders.deployment("web", 1), builders.autoscaler("web", 30, metrics=[metric], behavior={"scaleDown": down}))
    cluster.set_demand("Deployment", "web", metrics={"queue": [(0, 20), (80, 1)]})
    assert cluster.run_for("150s").get("Deployment", "web")["spec"]["replicas"] == 9
