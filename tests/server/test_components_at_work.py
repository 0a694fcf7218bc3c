"""What kube-scheduler and kube-controller-manager write and ask once they have started, in protobuf as by default."""

from typing import Any

import pytest

from kubesim.server.apiserver.encoding import protobuf
from tests.server.test_components import JSON, METADATA, PROTOBUF, events_of

TYPE = "application/vnd.kubernetes.protobuf"
STRATEGIC, MERGE = "application/strategic-merge-patch+json", "application/merge-patch+json"
PODS = "/api/v1/namespaces/default/pods"


def send(door: Any, method: str, path: str, obj: dict[str, Any] | None = None, **headers: str) -> tuple[int, dict[str, Any]]:
    """Send an object in protobuf and read the answer, which is protobuf, too."""
    given = {"accept": PROTOBUF, **({"content-type": TYPE} if obj else {}), **headers}
    user = None if "authorization" in headers else "admin"
    answer = door.ask(method, path, protobuf.encode(obj) if obj else None, user, given)
    assert answer.content_type == TYPE
    return answer.status, protobuf.decode(answer.body)


def patch(door: Any, path: str, change: dict[str, Any], kind: str) -> tuple[int, dict[str, Any]]:
    """Send a patch, which is JSON, and read the answer in protobuf."""
    answer = door.ask("PATCH", path, change, headers={"accept": PROTOBUF, "content-type": kind})
    return answer.status, protobuf.decode(answer.body)


@pytest.fixture
def pod(door) -> dict[str, Any]:
    """A Pod that nobody has placed."""
    body = {"kind": "Pod", "apiVersion": "v1", "metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    status, obj = send(door, "POST", PODS, body)
    assert status == 201
    return obj


def test_the_scheduler_reports_what_it_cannot_place_and_takes_a_victim_away(door, pod) -> None:
    assert door.ask("GET", "/apis/events.k8s.io/v1").json["kind"] == "APIResourceList"
    condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/1 nodes are available"}
    change = {"status": {"$setElementOrder/conditions": [{"type": "PodScheduled"}], "conditions": [condition], "nominatedNodeName": "n"}}
    status, obj = patch(door, f"{PODS}/p/status", change, STRATEGIC)
    assert (status, obj["status"]["nominatedNodeName"], obj["status"]["conditions"][0]["reason"]) == (200, "n", "Unschedulable")
    victim = {"status": {"conditions": [{"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}]}}
    assert [each["type"] for each in patch(door, f"{PODS}/p/status", victim, STRATEGIC)[1]["status"]["conditions"]] == [
        "DisruptionTarget", "PodScheduled",
    ]  # fmt: skip
    assert send(door, "DELETE", f"{PODS}/p", {"kind": "DeleteOptions", "apiVersion": "v1"})[0] == 200
    assert door.ask("GET", f"{PODS}/p").status == 404


def test_events_of_both_groups_are_taken(door, pod) -> None:
    regarding = {"kind": "Pod", "namespace": "default", "name": "p", "uid": pod["metadata"]["uid"]}
    new = {
        "kind": "Event", "apiVersion": "events.k8s.io/v1", "metadata": {"name": "p.1", "namespace": "default"}, "regarding": regarding,
        "eventTime": "2026-01-01T00:00:00.000001Z", "reportingController": "default-scheduler", "reportingInstance": "default-scheduler-x",
        "action": "Binding", "reason": "Scheduled", "type": "Normal", "note": "Successfully assigned default/p to n",
    }  # fmt: skip
    assert send(door, "POST", "/apis/events.k8s.io/v1/namespaces/default/events", new)[0] == 201
    lease = {"kind": "Lease", "apiVersion": "coordination.k8s.io/v1", "namespace": "kube-system", "name": "kube-scheduler"}
    old = {
        "kind": "Event", "apiVersion": "v1", "metadata": {"name": "kube-scheduler.2", "namespace": "kube-system"}, "involvedObject": lease,
        "reason": "LeaderElection", "message": "x became leader", "type": "Normal", "source": {"component": "scheduler"}, "count": 1,
    }  # fmt: skip
    assert send(door, "POST", "/api/v1/namespaces/kube-system/events", old)[0] == 201
    assert [each["reason"] for each in door.ask("GET", "/api/v1/events").json["items"]] == ["Scheduled", "LeaderElection"]


def test_their_own_callers_are_judged(door) -> None:
    review = {"kind": "TokenReview", "apiVersion": "authentication.k8s.io/v1", "spec": {"token": "alice-token"}}
    status, judged = send(door, "POST", "/apis/authentication.k8s.io/v1/tokenreviews", review)
    assert (status, judged["status"]["user"]["username"]) == (201, "alice")
    wish = {"user": "alice", "resourceAttributes": {"verb": "get", "resource": "pods", "namespace": "default"}}
    access = {"kind": "SubjectAccessReview", "apiVersion": "authorization.k8s.io/v1", "spec": wish}
    status, judged = send(door, "POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", access)
    assert (status, judged["status"].get("allowed", False)) == (201, False)
    where = "/api/v1/namespaces/kube-system/configmaps?fieldSelector=metadata.name%3Dextension-apiserver-authentication"
    for name in ("extension-apiserver-authentication", "another"):
        door.ask("POST", "/api/v1/namespaces/kube-system/configmaps", {"metadata": {"name": name}})
    seen = events_of(door.watch(f"{where}&watch=true").body, JSON)
    assert [obj["metadata"]["name"] for _, obj in seen] == ["extension-apiserver-authentication"]


def test_the_garbage_collector_reads_metadata_and_changes_only_what_it_has_read(door, pod) -> None:
    read = door.ask("GET", f"{PODS}/p", headers={"accept": METADATA})
    found = protobuf.decode(read.body)
    assert (read.content_type.partition(";")[0], found["kind"], "spec" in found) == (TYPE, "PartialObjectMetadata", False)
    uid, version = found["metadata"]["uid"], found["metadata"]["resourceVersion"]
    for kind in (MERGE, STRATEGIC):
        other = {"metadata": {"uid": "11111111-2222-3333-4444-555555555555", "finalizers": ["a/b"]}}
        assert patch(door, f"{PODS}/p", other, kind)[0] == 422  # another object of that name
        status, obj = patch(door, f"{PODS}/p", {"metadata": {"uid": uid, "resourceVersion": version, "labels": {"by": kind[12:17]}}}, kind)
        assert status == 200
        assert patch(door, f"{PODS}/p", {"metadata": {"uid": uid, "resourceVersion": version, "labels": {"by": "x"}}}, kind)[0] == 409
        version = obj["metadata"]["resourceVersion"]
    headers = {"accept": f"{TYPE},application/json"}
    right = {"uid": uid, "resourceVersion": version}
    for conditions, status in (({**right, "resourceVersion": "1"}, 409), ({**right, "uid": "other"}, 409), (right, 200)):
        options = {"kind": "DeleteOptions", "apiVersion": "v1", "preconditions": conditions, "propagationPolicy": "Background"}
        assert door.ask("DELETE", f"{PODS}/p", options, headers=headers).status == status


def test_a_controller_reports_with_the_credentials_of_its_own_account(door) -> None:
    accounts = "/api/v1/namespaces/kube-system/serviceaccounts"
    account = {"kind": "ServiceAccount", "apiVersion": "v1", "metadata": {"name": "replicaset-controller", "namespace": "kube-system"}}
    assert send(door, "POST", accounts, account)[0] == 201
    wish = {"kind": "TokenRequest", "apiVersion": "authentication.k8s.io/v1", "spec": {"expirationSeconds": 3600}}
    status, made = send(door, "POST", f"{accounts}/replicaset-controller/token", wish)
    assert status == 201
    bearer = {"authorization": f"Bearer {made['status']['token']}"}
    sets = "/apis/apps/v1/namespaces/default/replicasets"
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    body = {"metadata": {"name": "r"}, "spec": {"replicas": 1, "selector": {"matchLabels": {"a": "b"}}, "template": template}}
    assert door.ask("POST", sets, body).status == 201
    status, obj = send(door, "GET", f"{sets}/r", **bearer)
    status, obj = send(door, "PUT", f"{sets}/r/status", {**obj, "status": {"replicas": 1, "observedGeneration": 1}}, **bearer)
    assert (status, obj["status"]["replicas"]) == (200, 1)
    assert send(door, "GET", "/api/v1/secrets", **bearer)[0] == 403


def test_the_manager_waits_for_a_healthy_server(door) -> None:
    answer = door.ask("GET", "/healthz?timeout=5s", headers={"accept": PROTOBUF})
    assert (answer.status, answer.body) == (200, b"ok")
