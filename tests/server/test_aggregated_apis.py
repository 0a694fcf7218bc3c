"""An aggregated API behind a served cluster: requests and watches are handed on, discovery and OpenAPI are merged, it comes and goes."""

import os
import shutil
import ssl
import subprocess
import tempfile
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

pytest.importorskip("uvicorn", reason="the server extra is not installed")
from kubesim.api import conditions
from kubesim.api.errors import ApiError, not_found
from kubesim.server.apiserver.auth.certificates import make_authority
from kubesim.server.apiserver.outbound.forwarding import end_to_end_headers
from kubesim.server.embedded import Embedded
from kubesim.server.http_client import Client
from tests.ports import free_port
from tests.server.aggregated import PREFIX, RESOURCES, Server, document, write_certificate

Object = dict[str, Any]
NAME = "v1.stats.example"
AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"


@pytest.fixture(scope="module", params=[1, 3])
def served(request: pytest.FixtureRequest) -> Iterator[Embedded]:
    with Embedded(nodes=1, control_planes=request.param) as served:
        yield served


@pytest.fixture(scope="module")
def authority(served: Embedded) -> bytes:
    """The authority of the aggregated server's certificate, whose files are in the home of the cluster."""
    return write_certificate(served.home)


@pytest.fixture(autouse=True)
def unregistered(served: Embedded) -> Iterator[None]:
    """What a test has registered is gone after it."""
    yield
    if any(each["metadata"]["name"] == NAME for each in served.cluster.list("APIService")):
        served.cluster.delete("APIService", NAME)


def backend(served: Embedded, port: int = 0) -> Server:
    """The aggregated server: it trusts whom the ConfigMap says, as upstream's library does."""
    trust = served.cluster.get("ConfigMap", "extension-apiserver-authentication", "kube-system")["data"]
    return Server(served.home, trust["requestheader-client-ca-file"], port or free_port())


def register(served: Embedded, port: int, **tls: Any) -> None:
    """A Service that leads to a port of this machine, and the APIService."""
    metadata = {"name": "stats", "annotations": {"kubesim.dev/address": f"127.0.0.1:{port}"}}
    named = {"type": "ExternalName", "externalName": "stats.example"}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": named}
    spec = {"group": "stats.example", "version": "v1", "groupPriorityMinimum": 17760, "versionPriority": 10,
            "service": {"namespace": "default", "name": "stats"}, **tls}  # fmt: skip
    api_service = {"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": NAME}, "spec": spec}
    served.cluster.apply(service, api_service)


def wait_until(served: Embedded, reason: str) -> Object:
    """Wait for a reason of the condition Available, and return the condition."""

    def found(cluster: Any) -> Object:
        return conditions.get_condition(cluster.get("APIService", NAME), "Available") or {"reason": ""}

    served.wait_for(lambda cluster: found(cluster)["reason"] == reason)
    return served.call(found, served._cluster)


def kubectl(served: Embedded, *args: str) -> tuple[int, str, str]:
    """Status and output of kubectl, with a cache of its own each time."""
    with tempfile.TemporaryDirectory() as cache:
        environment = {**os.environ, "KUBECONFIG": str(served.kubeconfig), "KUBECACHEDIR": cache}
        done = subprocess.run(["kubectl", *args], check=False, env=environment, capture_output=True, text=True, timeout=60)
    return done.returncode, done.stdout, done.stderr


@pytest.mark.slow
def test_requests_are_handed_on_with_who_asks(served: Embedded, authority: bytes) -> None:
    with backend(served) as server:
        register(served, server.port, caBundle=b64encode(authority).decode())
        assert wait_until(served, "Passed")["message"] == "all checks passed"
        assert [each["value"] for each in served.client.get(f"{PREFIX}/reports?limit=5")["items"]] == [3, 4]
        path, headers = server.seen[-1]
        assert path == f"{PREFIX}/reports?limit=5"
        assert (headers["X-Remote-User"], headers["X-Remote-Group"]) == ("kubernetes-admin", "system:authenticated")
        assert not {"authorization", "impersonate-user"} & {name.lower() for name in headers}
        with pytest.raises(ApiError) as refused:
            served.client.get(f"{PREFIX}/reports/plums")
        assert (refused.value.code, refused.value.message) == (404, f"no {PREFIX}/reports/plums")


def test_who_may_not_is_refused_here(served: Embedded, authority: bytes) -> None:
    with backend(served) as server:
        register(served, server.port, caBundle=b64encode(authority).decode())
        wait_until(served, "Passed")
        client = Client.of(served.kubeconfig)
        client._headers |= {"Impersonate-User": "bob", "Impersonate-Uid": "7", "Impersonate-Extra-Team": "red"}
        count = len(server.seen)
        with pytest.raises(ApiError) as refused:
            client.get(f"{PREFIX}/reports")
        why = 'User "bob" cannot list resource "reports" in API group "stats.example" at the cluster scope'
        assert (refused.value.message, len(server.seen)) == (f"reports.stats.example is forbidden: {why}", count)
        rule = {"apiGroups": ["stats.example"], "resources": ["reports"], "verbs": ["list"]}
        role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "reader"}, "rules": [rule]}
        reference = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "reader"}
        binding = {**role, "kind": "ClusterRoleBinding", "roleRef": reference, "subjects": [{"kind": "User", "name": "bob"}]}
        served.cluster.apply(role, {key: value for key, value in binding.items() if key != "rules"})
        assert len(client.get(f"{PREFIX}/reports")["items"]) == 2
        client.close()
        headers = server.seen[-1][1]
        assert [headers[f"X-Remote-{name}"] for name in ("User", "Uid", "Extra-team")] == ["bob", "7", "red"]
        assert not any(name.lower().startswith("impersonate-") for name in headers)


def test_a_watch_is_a_stream_and_ends_with_its_client(served: Embedded, authority: bytes) -> None:
    with backend(served) as server:
        register(served, server.port, caBundle=b64encode(authority).decode())
        wait_until(served, "Passed")
        events = served.client.watch(f"{PREFIX}/reports")
        assert [next(events)["object"]["metadata"]["name"] for _ in range(2)] == ["apples", "pears"]
        assert not server.has_ended.is_set()
        events.close()
        assert server.has_ended.wait(60)


def test_a_websocket_is_handed_on(served: Embedded, authority: bytes) -> None:
    websocket = pytest.importorskip("websocket")
    context = ssl.create_default_context(cafile=str(served.home / "pki" / "ca.crt"))
    context.load_cert_chain(served.home / "pki" / "admin.crt", served.home / "pki" / "admin.key")

    def connect(path: str) -> Any:
        url = f"wss{served.url.removeprefix('https')}{PREFIX}/reports/apples/{path}"
        return websocket.create_connection(url, sslopt={"context": context}, subprotocols=["v1.talk", "v2.talk"], timeout=60)

    with backend(served) as server:
        register(served, server.port, caBundle=b64encode(authority).decode())
        wait_until(served, "Passed")
        with closing(connect("talk?to=me")) as talk:
            assert talk.getsubprotocol() == "v1.talk"
            assert server.seen[-1][0] == f"{PREFIX}/reports/apples/talk?to=me"
            assert server.seen[-1][1]["X-Remote-User"] == "kubernetes-admin"
            for said in ("hello", "x" * 70_000):
                talk.send(said)
                assert talk.recv() == said.upper()
            talk.send_binary(b"bytes")
            assert talk.recv() == b"BYTES"
        assert server.has_ended.wait(60)
        with pytest.raises(websocket.WebSocketBadStatusException) as refused:
            connect("nothing")
        assert (refused.value.status_code, b"no /apis/" in refused.value.resp_body) == (404, True)
    with pytest.raises(websocket.WebSocketBadStatusException) as refused:
        connect("talk")
    assert refused.value.status_code == 503


@pytest.mark.slow
def test_discovery_and_openapi_are_merged(served: Embedded, authority: bytes) -> None:
    client = served.client
    with backend(served) as server:
        register(served, server.port, caBundle=b64encode(authority).decode())
        wait_until(served, "Passed")
        names = [group["name"] for group in client.get("/apis")["groups"]]
        assert names[:4] == ["apiregistration.k8s.io", "apps", "stats.example", "events.k8s.io"]  # by priority
        assert client.get("/apis/stats.example")["preferredVersion"]["version"] == "v1"
        assert client.get(PREFIX)["resources"] == RESOURCES
        version = aggregated(served)
        assert version["freshness"] == "Current"
        assert [(each["resource"], [below["subresource"] for below in each["subresources"]]) for each in version["resources"]] == [
            ("reports", ["status"])
        ]
        url = client.get("/openapi/v3")["paths"][PREFIX[1:]]["serverRelativeURL"]
        assert "example.stats.v1.Report" in client.get(url)["components"]["schemas"]
        whole = client.get("/openapi/v2")
        assert f"{PREFIX}/reports/{{name}}" in whole["paths"]
        assert "/healthz" not in whole["paths"]
        assert ("example.stats.v1.Report" in whole["definitions"], "unused" in whole["definitions"]) == (True, False)


def aggregated(served: Embedded) -> Object:
    """The version in the one document of all groups."""
    client = Client.of(served.kubeconfig)
    client._headers["Accept"] = AGGREGATED
    items = client.get("/apis")["items"]
    client.close()
    return next(item for item in items if item["metadata"]["name"] == "stats.example")["versions"][0]


@pytest.mark.skipif(shutil.which("kubectl") is None, reason="kubectl is not installed")
def test_kubectl_while_it_is_up_down_and_up_again(served: Embedded, authority: bytes) -> None:
    with backend(served) as server:
        port = server.port
        register(served, port, caBundle=b64encode(authority).decode())
        wait_until(served, "Passed")
        assert kubectl(served, "get", "rp", "-o", "name") == (0, "report.stats.example/apples\nreport.stats.example/pears\n", "")
        assert "How many there are." in kubectl(served, "explain", "reports.value")[1]
    unable = "the server is currently unable to handle the request"
    code, _, errors = kubectl(served, "get", "--raw", f"{PREFIX}/reports")  # nobody has noticed yet
    assert (code, errors.strip()) == (1, f"Error from server (ServiceUnavailable): {unable}")
    served.cluster.advance("31s")
    url = f"https://stats.example:443{PREFIX}"
    refused = f'failing or missing response from {url}: Get "{url}": dial tcp stats.example:443: connect: connection refused'
    assert wait_until(served, "FailedDiscoveryCheck")["message"] == refused
    row = kubectl(served, "get", "apiservice", NAME, "--no-headers")[1].split()
    assert row[1:4] == ["default/stats", "False", "(FailedDiscoveryCheck)"]
    assert aggregated(served) == {"version": "v1", "freshness": "Stale"}
    assert kubectl(served, "get", "rp")[2] == 'error: the server doesn\'t have a resource type "rp"\n'
    assert kubectl(served, "get", "pods")[0] == 0  # all others are as before
    with backend(served, port):
        served.cluster.advance("31s")
        wait_until(served, "Passed")
        assert kubectl(served, "get", "report", "pears", "-o", "jsonpath={.value}") == (0, "4", "")


def test_a_certificate_that_is_not_trusted(served: Embedded, authority: bytes) -> None:
    with backend(served) as server:
        other = make_authority("another").certificate
        register(served, server.port, caBundle=b64encode(other).decode())
        message = wait_until(served, "FailedDiscoveryCheck")["message"]
        assert message.endswith("tls: failed to verify certificate: x509: certificate signed by unknown authority")
        served.cluster.delete("APIService", NAME)
        register(served, server.port, insecureSkipTLSVerify=True)
        wait_until(served, "Passed")
        served.cluster.delete("APIService", NAME)
        with pytest.raises(ApiError) as gone:
            served.client.get(f"{PREFIX}/reports")
        assert gone.value.code == 404


def test_a_python_function_in_place_of_a_server(served: Embedded) -> None:
    def answer(request: Object) -> Object:
        status, body = document(request["path"])
        if status == 404:
            raise not_found("reports.stats.example", "plums")
        return body

    served.cluster.webhooks.register("default/stats", answer)
    register(served, 1, insecureSkipTLSVerify=True)
    wait_until(served, "Passed")
    assert served.client.get(f"{PREFIX}/reports/apples")["value"] == 3
    assert served.cluster.get("Report", "pears")["value"] == 4
    with pytest.raises(ApiError) as refused:
        served.client.get(f"{PREFIX}/reports/plums")
    assert refused.value.message == 'reports.stats.example "plums" not found'
    served.cluster.webhooks.forget("default/stats")


def test_versions_of_custom_resources_have_their_apiservice(served: Embedded, authority: bytes) -> None:
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    names = {"plural": "lions", "singular": "lion", "kind": "Lion", "listKind": "LionList"}
    spec = {"group": "zoo.example", "scope": "Namespaced", "names": names, "versions": [version]}
    kind = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    served.cluster.apply({**kind, "metadata": {"name": "lions.zoo.example"}, "spec": spec})
    served.wait_for("APIService v1.zoo.example Available")
    found = served.cluster.get("APIService", "v1.zoo.example")
    assert found["metadata"]["labels"] == {"kube-aggregator.kubernetes.io/automanaged": "true"}
    assert (found["spec"]["groupPriorityMinimum"], found["spec"]["versionPriority"]) == (1000, 100)
    served.cluster.delete("CustomResourceDefinition", "lions.zoo.example")
    served.wait_for("APIService v1.zoo.example deleted")


def test_headers_of_one_connection_are_not_handed_on() -> None:
    given = [("Connection", "keep-alive, X-Mine"), ("Keep-Alive", "5"), ("X-Mine", "1"), ("Transfer-Encoding", "chunked"), ("Etag", "e")]
    assert end_to_end_headers(given) == [("Etag", "e")]
