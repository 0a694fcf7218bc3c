"""The caches inside the write pipeline change no result: shared bodies are treated like unshared copies."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kubesim import Cluster
from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import Request, create, delete, patch, update
from kubesim.apiserver.server import ApiServer
from kubesim.etcd.local import LocalEtcd
from kubesim.kernel.loop import Kernel
from tests.apiserver.builders import namespace, pod

Object = dict[str, Any]


class Side:
    """A server of one Pod, which gets bodies as they are or as copies that no cache knows."""

    def __init__(self, is_shared: bool, debug: bool = True, track_fields: bool = False) -> None:
        self.kernel = Kernel(seed=3)
        self.etcd = LocalEtcd(self.kernel)
        self.server = ApiServer(self.kernel, self.etcd, debug=debug, track_fields=track_fields)
        self.answer = self.server.call if is_shared else self._call_with_copy
        self.seen: list[Any] = []
        self.server.audit.append(lambda now_ns, request, obj, revision: self.seen.append((now_ns, request.verb, obj, revision)))
        self.server.call(create("namespaces", "", namespace("a")))
        self.server.call(create("pods", "default", pod(namespace="default")))

    def _call_with_copy(self, request: Request) -> Any:
        copy = json.loads(json.dumps(request.obj))
        return self.server.call(Request(request.verb, request.resource, request.namespace, request.name, copy, request.subresource))

    def outcome(self, request: Request) -> Any:
        try:
            return self.answer(request)
        except ApiError as error:
            return error.code, error.message


def event(name: str, space: str, about: Any, **more: Any) -> Object:
    """An Event as a recorder makes it."""
    return {
        "kind": "Event", "apiVersion": "v1", "metadata": {"name": name, "namespace": space}, "involvedObject": about, "reason": "R",
        "message": "m", "source": {}, "firstTimestamp": None, "lastTimestamp": None, "count": 1, "type": "Normal", "eventTime": None,
        "reportingComponent": "c", "reportingInstance": "", **more,
    }  # fmt: skip


def count_again(control_planes, stored, message):
    """Patch an Event as a recorder does when it occurs again."""
    cluster = Cluster(nodes=0, control_planes=control_planes)
    cluster.apiserver.call(create("events", "default", stored))
    body = {"count": 2, "lastTimestamp": cluster.now, "message": message}
    return cluster.apiserver.call(Request("patch", "events", "default", "p.1", body))


@pytest.mark.parametrize("control_planes", [1, 3])
def test_counting_an_event_that_had_no_message_stores_the_message(control_planes):
    stored = event("p.1", "default", {"namespace": "default"})
    del stored["message"]
    assert count_again(control_planes, stored, "new")["message"] == "new"


@pytest.mark.parametrize("control_planes", [1, 3])
def test_counting_an_event_with_an_event_time_refuses_a_long_message(control_planes):
    stored = event("p.1", "default", {"namespace": "default"}, eventTime="2026-01-01T00:00:00.000000Z", action="A", reportingInstance="i")
    with pytest.raises(ApiError, match="at most 1024 characters"):
        count_again(control_planes, stored, "x" * 2000)


CHANGES = {
    "report": lambda pod: {**pod, "status": {**pod["status"], "phase": "Running", "podIP": "10.0.0.1"}},
    "none": lambda pod: pod,
    "no qos": lambda pod: {**pod, "status": {"phase": "Failed"}},
    "other qos": lambda pod: {**pod, "status": {"qosClass": "Burstable"}},
    "bad address": lambda pod: {**pod, "status": {"podIPs": [{"ip": "x"}]}},
    "no status": lambda pod: {key: value for key, value in pod.items() if key != "status"},
    "other spec": lambda pod: {**pod, "spec": {**pod["spec"], "nodeName": "n"}, "status": {"phase": "Running"}},
    "equal metadata": lambda pod: {**pod, "metadata": {**pod["metadata"]}, "status": {"phase": "Running"}},
    "label": lambda pod: {**pod, "metadata": {**pod["metadata"], "labels": {"a": "b"}}},
    "stale": lambda pod: {**pod, "metadata": {**pod["metadata"], "resourceVersion": "1"}},
    "other kind": lambda pod: {**pod, "kind": "Service"},
    "other version": lambda pod: {**pod, "apiVersion": "v2"},
}


@pytest.mark.slow
@given(st.lists(st.sampled_from(sorted(CHANGES)), min_size=1, max_size=6), st.booleans())
def test_a_status_update_is_stored_like_its_copy(changes: list[str], is_dying: bool) -> None:
    sides = Side(True), Side(False)
    if is_dying:
        for side in sides:
            side.server.call(patch("pods", "default", "p", {"metadata": {"finalizers": ["a/b"]}}))
            side.server.call(delete("pods", "default", "p"))
    for change in changes:
        requests = [update("pods", CHANGES[change](side.server.get("pods", "default", "p")), "status") for side in sides]
        assert sides[0].outcome(requests[0]) == sides[1].outcome(requests[1])
    assert sides[0].seen == sides[1].seen
    assert sides[0].kernel.trace.digest() == sides[1].kernel.trace.digest()


def body(metadata: Object, spec: Object) -> Object:
    """A Pod as its owner asks for it."""
    return {"kind": "Pod", "apiVersion": "v1", "metadata": metadata, "spec": {"containers": [{"name": "c", "image": "i"}], **spec}}


BODIES = {
    "plain": body({"generateName": "web-"}, {}),
    "labelled": body({"generateName": "web-", "namespace": "default", "labels": {"a": "b"}, "finalizers": ["a/b"]}, {}),
    "gated": body({"generateName": "gated-"}, {"schedulingGates": [{"name": "a/b"}]}),
    "long": body({"generateName": "x" * 70}, {}),
    "wrong": body({"generateName": "X-"}, {}),
    "named": body({"generateName": "web-", "name": "one"}, {}),
    "important": body({"generateName": "web-"}, {"priorityClassName": "high"}),
    "job": {
        "kind": "Job", "apiVersion": "batch/v1", "metadata": {"generateName": "j-"},
        "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}}},
    },
}  # fmt: skip
EVENTS_BETWEEN = {
    "a class": create("priorityclasses.scheduling.k8s.io", "", {
        "kind": "PriorityClass", "apiVersion": "scheduling.k8s.io/v1", "metadata": {"name": "high"}, "value": 7}),
    "a limit": create("limitranges", "default", {
        "kind": "LimitRange", "apiVersion": "v1", "metadata": {"name": "limits", "namespace": "default"},
        "spec": {"limits": [{"type": "Container", "default": {"cpu": "1"}}]}}),
    "a quota": create("resourcequotas", "default", {
        "kind": "ResourceQuota", "apiVersion": "v1", "metadata": {"name": "quota", "namespace": "default"},
        "spec": {"hard": {"pods": "9"}}}),
}  # fmt: skip


@pytest.mark.slow
@given(
    st.lists(st.tuples(st.sampled_from(sorted(BODIES) + sorted(EVENTS_BETWEEN)), st.integers(1, 4)), min_size=1, max_size=8), st.booleans()
)
def test_a_request_that_comes_again_is_created_like_its_copy(steps: list[tuple[str, int]], track_fields: bool) -> None:
    sides = Side(True, debug=False, track_fields=track_fields), Side(False, track_fields=track_fields)
    requests = {name: create("jobs.batch" if name == "job" else "pods", "default", each) for name, each in BODIES.items()}
    for name, count in steps:
        request = EVENTS_BETWEEN.get(name) or requests[name]
        for _ in range(count):
            assert sides[0].outcome(request) == sides[1].outcome(request)
            for side in sides:
                side.kernel.run_due(side.kernel.now_ns + 700_000_000)
    assert sides[0].seen == sides[1].seen
    assert sides[0].kernel.trace.digest() == sides[1].kernel.trace.digest()


DAEMON, CONTAINERS = {"generateName": "agent-", "namespace": "default", "labels": {"a": "b"}}, [{"name": "c", "image": "i"}]


def for_node(name: str, operator: str = "In", **more: Any) -> Object:
    """The body of a daemon's Pod: all have the same parts."""
    terms = [{"matchFields": [{"key": "metadata.name", "operator": operator, "values": [name]}]}]
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}
    return {"kind": "Pod", "apiVersion": "v1", "metadata": DAEMON, "spec": {"containers": CONTAINERS, "affinity": affinity, **more}}


DAEMONS = {
    "one": for_node("n"), "other": for_node("m"), "wrong": for_node("m", "Near"), "named": for_node("n", hostname="h"),
    "bad name": for_node("n", hostname="H_"), "more": for_node("n", priority=7), "kind": {**for_node("n"), "kind": "Job"},
    "no affinity": {**for_node("n"), "spec": {"containers": CONTAINERS}}, "no spec": {**for_node("n"), "spec": {}},
}  # fmt: skip


@pytest.mark.slow
@given(st.lists(st.sampled_from(sorted(DAEMONS)), min_size=3, max_size=12))
def test_a_body_with_fields_of_its_own_is_created_like_its_copy(steps: list[str]) -> None:
    sides = Side(True), Side(False)
    for name in ["one", "other", "one", *steps]:
        request = create("pods", "default", DAEMONS[name])
        assert sides[0].outcome(request) == sides[1].outcome(request)
    assert sides[0].seen == sides[1].seen
    assert sides[0].kernel.trace.digest() == sides[1].kernel.trace.digest()


def test_containers_that_were_valid_in_one_pod_are_checked_again_in_another():
    side, containers = Side(True), [{"name": "c", "image": "i", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]
    side.answer(create("pods", "default", body({"name": "a"}, {"containers": containers, "volumes": [{"name": "data", "emptyDir": {}}]})))
    assert side.outcome(create("pods", "default", body({"name": "b"}, {"containers": containers})))[0] == 422


def test_a_mutating_webhook_sees_an_update_after_the_built_in_plugins():
    server, seen = Side(True).server, []

    def hook(review):
        seen.append(review["request"]["object"]["spec"].get("preemptionPolicy"))
        return {**review, "response": {"uid": review["request"]["uid"], "allowed": True}}

    server.outbound_client.functions.register("https://hook/", hook)
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["pods"]}
    webhook = {"name": "a.b.c", "clientConfig": {"url": "https://hook/"}, "rules": [rule], "sideEffects": "None"}
    configuration = {"metadata": {"name": "h"}, "webhooks": [{**webhook, "admissionReviewVersions": ["v1"]}]}
    server.call(create("mutatingwebhookconfigurations.admissionregistration.k8s.io", "", configuration))
    server.call(patch("pods", "default", "p", {"spec": {"preemptionPolicy": None}}))
    assert seen == ["PreemptLowerPriority"]  # restored by the Priority plugin
