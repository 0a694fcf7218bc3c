"""What autoscalers say when there is no target, or nobody who knows a metric."""

from typing import Any

import pytest

from kubesim.selftest.lab import Lab, workload

NO_CUSTOM_API = "unable to fetch metrics from custom metrics API: no custom metrics API (custom.metrics.k8s.io) registered"
PER_POD, WHOLE = {"type": "AverageValue", "averageValue": "10"}, {"type": "Value", "value": "10"}
QUEUE = {"name": "depth", "selector": {"matchLabels": {"queue": "a"}}}
DESCRIBED = {"apiVersion": "v1", "kind": "Service", "name": "front"}
# (metric, the cause, what comes between "failed to get " and the cause in the event about all metrics)
UNSERVED = [
    (
        {"type": "Resource", "resource": {"name": "memory", "target": PER_POD}},
        "failed to get memory usage: unable to get metrics for resource memory: unable to fetch metrics from resource metrics API: "
        "the server could not find the requested resource (get pods.metrics.k8s.io)",
        "memory resource metric value: ",
    ),
    (
        {"type": "Pods", "pods": {"metric": {"name": "rps"}, "target": PER_POD}},
        f"unable to get metric rps: {NO_CUSTOM_API}",
        "pods metric value: ",
    ),
    (
        {"type": "Object", "object": {"metric": {"name": "rps"}, "describedObject": DESCRIBED, "target": WHOLE}},
        f"unable to get metric rps: Service on default front/{NO_CUSTOM_API}",
        "object metric value: ",
    ),
    (
        {"type": "External", "external": {"metric": QUEUE, "target": PER_POD}},
        "unable to get external metric default/depth/&LabelSelector{MatchLabels:map[string]string{queue: a,},"
        "MatchExpressions:[]LabelSelectorRequirement{},}: unable to fetch metrics from external metrics API: "
        "the server could not find the requested resource (get depth.external.metrics.k8s.io)",
        "depth external metric value: failed to get depth external metric: ",
    ),
]


@pytest.mark.parametrize(("metric", "cause", "words"), UNSERVED, ids=[row[0]["type"] for row in UNSERVED])
def test_an_autoscaler_without_metrics(metric: Any, cause: str, words: str) -> None:
    """horizontal.go: computeStatusFor...Metric; an entry without a type stands for each metric that could not be had."""
    lab = Lab()
    lab.create(workload("Deployment", "web", replicas=2))
    status = _autoscaler_status(lab, metrics=[metric])
    (active,) = [condition for condition in status["conditions"] if condition["type"] == "ScalingActive"]
    assert active["message"] == f"the HPA was unable to compute the replica count: {cause}"
    assert status["currentMetrics"] == [{"type": ""}]
    told = {event["reason"]: event["message"] for event in lab.all("events")}
    assert told["FailedComputeMetricsReplicas"] == f"invalid metrics (1 invalid out of 1), first error is: failed to get {words}{cause}"


@pytest.mark.parametrize(
    ("api_version", "kind", "why"),
    [
        ("apps/v1", "Deployment", 'deployments.apps "web" not found'),
        ("apps/v1", "StatefulSet", 'statefulsets.apps "web" not found'),
        ("example.com/v1", "Robot", 'no matches for kind "Robot" in group "example.com"'),
    ],
)
def test_an_autoscaler_without_a_target(api_version: str, kind: str, why: str) -> None:
    """horizontal.go: reconcileAutoscaler (FailedGetScale)."""
    lab = Lab()
    status = _autoscaler_status(lab, scaleTargetRef={"apiVersion": api_version, "kind": kind, "name": "web"})
    (condition,) = status["conditions"]
    assert condition["message"] == f"the HPA controller was unable to get the target's current scale: {why}"
    assert [event["message"] for event in lab.all("events") if event["reason"] == "FailedGetScale"] == [why]


def test_two_autoscalers_of_the_same_pods() -> None:
    """horizontal.go: validateAndParseSelector; when one of them goes, the other gets on."""
    lab = Lab()
    lab.create(workload("Deployment", "web", replicas=2))
    _autoscaler_status(lab)
    _autoscaler_status(lab, name="other")
    lab.run(20)
    text = "pods by selector app=web are controlled by multiple HPAs: [default/other default/web]"
    for name in ("web", "other"):
        status = lab.get("horizontalpodautoscalers.autoscaling", name)["status"]
        told = [(found["reason"], found["message"]) for found in status["conditions"] if found["type"] == "ScalingActive"]
        assert told == [("AmbiguousSelector", text)] and status["currentMetrics"] is None
    lab.delete("horizontalpodautoscalers.autoscaling", "other")
    lab.run(20)
    assert lab.get("horizontalpodautoscalers.autoscaling", "web")["status"]["conditions"][1]["reason"] == "FailedGetResourceMetric"


def test_an_autoscaler_of_nothing_forgets_the_metrics() -> None:
    """horizontal.go: reconcileAutoscaler (ScalingDisabled)."""
    lab = Lab()
    lab.create(workload("Deployment", "web", replicas=2))
    _autoscaler_status(lab)
    lab.merge("deployments.apps", "web", {"spec": {"replicas": 0}})
    lab.run(20)
    status = lab.get("horizontalpodautoscalers.autoscaling", "web")["status"]
    assert status["conditions"][1]["reason"] == "ScalingDisabled" and status["currentMetrics"] is None


def _autoscaler_status(lab: Lab, name: str = "web", **spec: Any) -> Any:
    """The status of an autoscaler of the Deployment "web" after its first look."""
    spec = {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "maxReplicas": 4, **spec}
    lab.create({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": name}, "spec": spec})
    lab.run(20)
    return lab.get("horizontalpodautoscalers.autoscaling", name)["status"]
