"""Aggregated APIs in process: what keeps a backend from being available, when it is asked again, and how requests get there."""

from typing import Any

import orjson
import pytest

from kubesim import Cluster
from kubesim.api import conditions
from kubesim.api.errors import ApiError, not_found
from kubesim.apiserver.api_service_checks import failure, resolve_service, resources_of, unavailable_reason
from kubesim.apiserver.outbound import DEADLINE, Reply
from kubesim.apiserver.requests import Request

Object = dict[str, Any]
PLACE = ("default", "stats", 443)
URL = "https://10.96.0.9:443/apis/stats.example/v1"
VALUES = {"apples": 3, "pears": 4}


def service(port: int = 443, name: str = "", **spec: Any) -> Object:
    """The Service."""
    whole = {"type": "ClusterIP", "clusterIP": "10.96.0.9", "ports": [{"port": port, "name": name}], **spec}
    return {"metadata": {"name": "stats"}, "spec": whole}


def endpoints(ready: bool | None = True, port_name: str = "", owner: str = "stats") -> Object:
    """A slice of endpoints."""
    conditions = {} if ready is None else {"ready": ready}
    return {"metadata": {"labels": {"kubernetes.io/service-name": owner}}, "ports": [{"name": port_name, "port": 8443}],
            "endpoints": [{"addresses": ["10.0.0.1"], "conditions": conditions}]}  # fmt: skip


@pytest.mark.parametrize(
    ("found", "slices", "expected"),
    [
        (None, [], ("ServiceNotFound", 'service/stats in "default" is not present')),
        (service(80), [endpoints()], ("ServicePortError", 'service/stats in "default" is not listening on port 443')),
        (service(), [endpoints(owner="other")], ("EndpointsNotFound", 'cannot find endpointslices for service/stats in "default"')),
        (service(), [endpoints(ready=False)],
         ("MissingEndpoints", 'endpointslices for service/stats in "default" have no addresses with port name ""')),
        (service(name="api"), [endpoints(port_name="web")],
         ("MissingEndpoints", 'endpointslices for service/stats in "default" have no addresses with port name "api"')),
        (service(name="api"), [endpoints(ready=False), endpoints(port_name="api")], None),
        (service(), [endpoints(ready=None)], None),
        (service(80, type="ExternalName"), [], None),
    ],
)  # fmt: skip
def test_what_the_objects_say(found: Object | None, slices: list[Object], expected: tuple[str, str] | None) -> None:
    assert unavailable_reason(PLACE, found, slices) == expected


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        (service(), ("10.96.0.9:443", "")),
        (service(clusterIP="None"), ("", 'cannot route to service with ClusterIP "None"')),
        (service(80, type="NodePort"), ("", 'no service port 443 found for service "stats"')),
        (service(type="ExternalName", externalName="stats.example"), ("stats.example:443", "")),
        (service(type="Odd"), ("", 'unsupported service type "Odd"')),
    ],
)
def test_where_a_service_is(found: Object, expected: tuple[str, str]) -> None:
    assert resolve_service(found, 443) == expected


@pytest.mark.parametrize(
    ("reply", "expected"),
    [
        (Reply(200, b"{}"), ""),
        (Reply(302), f"bad status from {URL}: 302"),
        (Reply(failure="EOF"), f'Get "{URL}": EOF'),
        (Reply(failure=DEADLINE), f'Get "{URL}": context deadline exceeded (Client.Timeout exceeded while awaiting headers)'),
    ],
)
def test_what_an_answer_says(reply: Reply, expected: str) -> None:
    assert failure(URL, reply) == expected


@pytest.mark.parametrize(
    ("document", "names"),
    [
        ({"kind": "APIResourceList", "resources": [{"name": "a", "more": 1}, {"kind": "B"}]}, ["a"]),
        ({"kind": "APIResourceList", "resources": None}, []),
        ({"kind": "APIResourceList", "resources": [{"name": "a", "verbs": "get"}]}, None),
        ({"kind": "APIResourceList", "resources": [{"name": 3}]}, None),
        ({"kind": "Status"}, None),
        ([], None),
        ("no", None),
    ],
)
def test_a_discovery_document_that_is_rubbish_lists_nothing(document: Any, names: list[str] | None) -> None:
    found = resources_of(Reply(200, orjson.dumps(document)))
    assert (found if found is None else [each["name"] for each in found]) == names


def reports(request: Object) -> Object:
    """The backend: ``reports.stats.example``."""
    _, _, _, _, *rest = request["path"].split("/")
    if not rest:
        entry = {"name": "reports", "singularName": "report", "namespaced": False, "kind": "Report", "verbs": ["get", "list", "create"]}
        return {"kind": "APIResourceList", "groupVersion": "stats.example/v1", "resources": [entry]}
    if request["method"] == "POST":
        VALUES[request["object"]["metadata"]["name"]] = request["object"]["value"]
        return dict(request["object"])
    if len(rest) == 1:
        return {"kind": "ReportList", "items": [{"metadata": {"name": name}, "by": request["user"]["username"]} for name in VALUES]}
    if rest[1] not in VALUES:
        raise not_found("reports.stats.example", rest[1])
    return {"kind": "Report", "metadata": {"name": rest[1]}, "value": VALUES[rest[1]]}


API_SERVICE = """
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.stats.example}
spec: {group: stats.example, version: v1, groupPriorityMinimum: 100, versionPriority: 10, service: {namespace: default, name: stats}}
"""
SERVICE = """
apiVersion: v1
kind: Service
metadata: {name: stats}
spec: {selector: {app: stats}, ports: [{port: 443}]}
"""
POD = """
apiVersion: v1
kind: Pod
metadata: {name: stats, labels: {app: stats}}
spec: {containers: [{name: main, image: "stats:1"}]}
"""


def available(cluster: Cluster) -> tuple[str, str]:
    """Status and reason of the condition."""
    condition = conditions.get_condition(cluster.get("APIService", "v1.stats.example"), "Available")
    assert condition is not None
    return condition["status"], condition["reason"]


@pytest.mark.slow
@pytest.mark.parametrize("masters", [1, 3])
def test_a_backend_comes_answers_and_goes(masters: int) -> None:
    with Cluster(nodes=1, control_planes=masters) as cluster:
        seen = []
        for manifest in (API_SERVICE, SERVICE, POD):
            cluster.apply(manifest)
            cluster.run_until_converged()
            cluster.run_for("1s")
            seen.append(available(cluster))
        assert seen == [("False", "ServiceNotFound"), ("False", "MissingEndpoints"), ("False", "FailedDiscoveryCheck")]
        cluster.webhooks.register("default/stats", reports)
        cluster.run_for("31s")
        assert available(cluster) == ("True", "Passed")
        assert cluster.list("reports") == [{"metadata": {"name": name}, "by": "kubectl"} for name in VALUES]
        assert cluster.get("Report", "apples")["value"] == 3
        cluster.apiserver.call(Request("create", "reports.stats.example", obj={"metadata": {"name": "plums"}, "value": 5}))
        assert VALUES.pop("plums") == 5
        with pytest.raises(ApiError) as refused:
            cluster.get("Report", "plums")
        assert (refused.value.code, refused.value.message) == (404, 'reports.stats.example "plums" not found')
        cluster.delete("Pod", "stats")
        cluster.run_for("40s")
        assert available(cluster) == ("False", "MissingEndpoints")
        with pytest.raises(ApiError) as refused:
            cluster.get("Report", "apples")
        assert refused.value.code == (503 if masters == 1 else 504)  # over the network a 503 is asked again, until patience ends
        cluster.delete("APIService", "v1.stats.example")
        cluster.run_for("1s")
        with pytest.raises(ValueError, match="there is no kind called 'Report'"):
            cluster.get("Report", "apples")


def test_an_api_service_that_becomes_local_is_available() -> None:
    with Cluster(nodes=1) as cluster:
        cluster.apply(API_SERVICE)
        cluster.run_until_converged()
        cluster.patch("APIService", "v1.stats.example", {"spec": {"service": None}}, patch_type="merge")
        cluster.run_until_converged()
        assert available(cluster) == ("True", "Local")
