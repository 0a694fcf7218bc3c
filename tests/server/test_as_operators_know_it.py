"""Tokens, the published authority, webhooks, key order, versions and rare HTTP behave as on kube-apiserver."""

import http.client
import http.server
import json
import ssl
import threading
from base64 import b64decode, b64encode
from contextlib import closing

import pytest

from kubesim import Cluster, ManifestError
from kubesim.server.apiserver.auth import certificates
from kubesim.server.apiserver.protocol import configuration

DEFAULT = "/api/v1/namespaces/default"


def get_with(served, token, method="GET", path="/api", body=None, headers=()):
    """A request that trusts only the published authority."""
    context = ssl.create_default_context(cadata=served.client.get(f"{DEFAULT}/configmaps/kube-root-ca.crt")["data"]["ca.crt"])
    with closing(http.client.HTTPSConnection(served.url.removeprefix("https://"), context=context, timeout=20)) as link:
        link.request(method, path, body, {"Authorization": f"Bearer {token}", "Content-Type": "application/json", **dict(headers)})
        answer = link.getresponse()
        return answer.status, answer.read().decode()


def token_of(served, **spec):
    served.client.post(f"{DEFAULT}/serviceaccounts", {"metadata": {"name": "agent"}})
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"}
    binding = {
        "metadata": {"name": "agent"},
        "roleRef": role,
        "subjects": [{"kind": "ServiceAccount", "name": "agent", "namespace": "default"}],
    }
    served.client.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding)
    return served.client.post(f"{DEFAULT}/serviceaccounts/agent/token", {"spec": spec})["status"]["token"]


def test_a_token_secret_works_until_it_is_deleted(kubesim):
    metadata = {"name": "key", "annotations": {"kubernetes.io/service-account.name": "default"}}
    kubesim.client.post(f"{DEFAULT}/secrets", {"metadata": metadata, "type": "kubernetes.io/service-account-token"})
    data = kubesim.cluster.advance("1s").get("Secret", "key")["data"]
    assert b64decode(data["ca.crt"]).decode() == kubesim.cluster.get("ConfigMap", "kube-root-ca.crt")["data"]["ca.crt"]
    token = b64decode(data["token"]).decode()
    assert get_with(kubesim, token)[0] == 200
    kubesim.cluster.delete("Secret", "key")
    kubesim.cluster.advance("11s")
    assert get_with(kubesim, token)[0] == 401


def test_a_token_outlives_its_expiry_by_a_minute(kubesim):
    token = token_of(kubesim, expirationSeconds=600)
    assert [kubesim.cluster.advance(span) and get_with(kubesim, token)[0] for span in ("640s", "40s")] == [200, 401]


def test_a_token_ends_with_its_node(kubesim):
    kubesim.client.post("/api/v1/nodes", {"metadata": {"name": "edge"}})
    token = token_of(kubesim, boundObjectRef={"apiVersion": "v1", "kind": "Node", "name": "edge"})
    assert get_with(kubesim, token)[0] == 200
    kubesim.client.delete("/api/v1/nodes/edge")
    kubesim.cluster.advance("11s")
    assert get_with(kubesim, token)[0] == 401


def test_keys_are_sorted_and_rare_requests_are_answered(kubesim):
    token, body = token_of(kubesim), json.dumps({"metadata": {"name": "a"}, "data": {"z": "1", "a": "2"}})
    status, text = get_with(kubesim, token, "POST", f"{DEFAULT}/configmaps", body, {"Connection": "Upgrade", "Upgrade": "h2c"})
    assert (status, '"data":{"a":"2","z":"1"}' in text) == (201, True)
    selector = "job+notin+(" + ",".join(f"j-{number:06}" for number in range(8000)) + ")"
    status, text = get_with(kubesim, token, path=f"{DEFAULT}/configmaps?labelSelector={selector}&fieldSelector=metadata.name=a")
    assert (status, [list(each["data"]) for each in json.loads(text)["items"]]) == (200, [["a", "z"]])


def test_a_watch_over_a_websocket(kubesim):
    websocket = pytest.importorskip("websocket")
    how = {"header": [f"Authorization: Bearer {token_of(kubesim)}"], "sslopt": {"ca_certs": kubesim._process.certificates.file("ca.crt")}}
    url = kubesim.url.replace("https", "wss") + "/api/v1/nodes?watch=1"
    with closing(websocket.create_connection(url, timeout=20, **how)) as socket:
        assert [json.loads(socket.recv())["type"] for _ in range(2)] == ["ADDED"] * 2
        kubesim.client.post("/api/v1/nodes", {"metadata": {"name": "edge"}})
        assert json.loads(socket.recv())["object"]["metadata"]["name"] == "edge"
    with pytest.raises(websocket.WebSocketBadStatusException, match="400"):
        websocket.create_connection(url + "&labelSelector=%3D%3D", timeout=20, **how)


def test_a_stream_that_is_not_read_is_not_pinged():
    assert configuration(print, log_config=None).ws_ping_interval is None


class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        body = json.dumps({**review, "response": {"uid": review["request"]["uid"], "allowed": True}}).encode()
        self.send_response(200 if self.path == "/here" else 307)
        for header in {
            "Location": "/loop" if "loop" in self.path else "/here",
            "X-Trace": "a" * 100_000,
            "Content-Length": len(body),
        }.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@pytest.mark.parametrize(("path", "status", "text"), [("/moved", 201, "Secret"), ("/loop", 500, "stopped after 10 redirects")])
def test_a_webhook_with_redirects_long_headers_and_a_commented_bundle(kubesim, tmp_path, path, status, text):
    authority = certificates.make_authority()
    pair = certificates.make_server(authority, [])
    (tmp_path / "hook.pem").write_bytes(pair.certificate + pair.key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "hook.pem")
    token, bundle = token_of(kubesim), b64encode("# Autorité\n".encode() + authority.certificate).decode()
    with http.server.HTTPServer(("127.0.0.1", 0), Hook) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            hook = {"name": "a.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None"}
            hook["rules"] = [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]}]
            hook["clientConfig"] = {"url": f"https://127.0.0.1:{server.server_port}{path}", "caBundle": bundle}
            hooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
            kubesim.client.post(hooks, {"metadata": {"name": "a"}, "webhooks": [hook]})
            answer = get_with(kubesim, token, "POST", f"{DEFAULT}/secrets", '{"metadata": {"name": "a"}}')
        finally:
            server.shutdown()
    assert (answer[0], text in answer[1]) == (status, True), answer


def test_a_custom_resource_is_validated_in_the_version_of_the_request(kubesim):
    def version(name, required):
        spec = {"type": "object", "required": [required], "properties": {"old": {"type": "string"}, "new": {"type": "string"}}}
        schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
        return {"name": name, "served": True, "storage": name == "v1", "schema": schema}

    def route(name, field):
        return {"apiVersion": "example.com/v1beta1", "kind": "Route", "metadata": {"name": name}, "spec": {field: "x"}}

    spec = {"group": "example.com", "scope": "Cluster", "names": {"plural": "routes", "kind": "Route"}}
    definition = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "routes.example.com"}}
    kubesim.cluster.apply(
        {**definition, "spec": {**spec, "versions": [version("v1", "new"), version("v1beta1", "old")]}}, route("a", "old")
    )
    with pytest.raises(ManifestError, match=r"spec\.old: Required"):
        kubesim.cluster.apply(route("b", "new"))
    token, path = token_of(kubesim), "/apis/example.com/v1beta1/routes"
    assert [get_with(kubesim, token, "POST", path, json.dumps(route(field, field)))[0] for field in ("old", "new")] == [201, 422]
    for version_name in ("v1", "v1beta1"):
        stored = json.loads(get_with(kubesim, token, path=f"/apis/example.com/{version_name}/routes/a")[1])
        assert list(stored["metadata"]) == sorted(stored["metadata"])


def test_a_cluster_converges_before_the_ttl_of_a_job():
    pod = {"spec": {"restartPolicy": "Never", "containers": [{"name": "a", "image": "a"}]}}
    cluster = Cluster(nodes=1)
    cluster.apply(
        {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "a"}, "spec": {"ttlSecondsAfterFinished": 7200, "template": pod}}
    )
    assert cluster.run_until_converged().get("Job", "a")["status"]["succeeded"] == 1
    assert cluster.run_for("2h1m").list("Job") == []
