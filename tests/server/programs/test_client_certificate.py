"""A client that takes only a certificate from its kubeconfig, as easykube does, is the program's user. No other client is."""

import runpy
import socket
import sys

import pytest

from kubesim import Cluster

pytestmark = pytest.mark.slow
CLIENT = """
import base64, json, os, pathlib, ssl, tempfile, time, urllib.error, urllib.request

def create(name, has_certificate=True):
    config = json.loads(pathlib.Path(os.environ["KUBECONFIG"]).read_text())
    cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if "certificate-authority-data" in cluster:
        context.load_verify_locations(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())
    with tempfile.NamedTemporaryFile(buffering=0) as file:
        file.write(base64.b64decode(user["client-certificate-data"]) + base64.b64decode(user["client-key-data"]))
        if has_certificate:
            context.load_cert_chain(file.name)
    body = json.dumps({"metadata": {"name": name}}).encode()
    request = urllib.request.Request(cluster["server"] + "/api/v1/namespaces/default/secrets", body, {"Content-Type": "application/json"})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    opener.open(request).close()

if __name__ == "__main__":
    try:
        create("anonymous", has_certificate=False)
    except urllib.error.HTTPError as error:
        create(f"after-{error.code}")
    time.sleep(600)
"""


@pytest.fixture
def program(tmp_path):
    path = tmp_path / "client.py"
    path.write_text(CLIENT)
    return str(path)


def created_secrets(cluster):
    """A list that will have the name and the user of each new Secret."""
    created = []

    def on_write(time_ns, request, obj, revision):
        if request.resource == "secrets":
            created.append((obj["metadata"]["name"], request.user))

    cluster.apiserver.audit.append(on_write)
    return created


def test_a_process_needs_the_certificate(program):
    with Cluster(nodes=1) as cluster:
        created = created_secrets(cluster)
        cluster.add_operator([sys.executable, program], name="mine")
        cluster.run_until(lambda _: bool(created))
    assert created == [("after-401", "mine")]


def test_without_tls_only_the_operators_own_connections_need_no_token(program):
    kopf = pytest.importorskip("kopf")
    create = runpy.run_path(program)["create"]
    with Cluster(nodes=1) as cluster:
        created = created_secrets(cluster)
        operator = cluster.add_operator(lambda: kopf.on.startup(id="start")(lambda **_: create("own")), name="mine")
        cluster.run_until_converged()
        with socket.create_connection(("127.0.0.1", operator.gateway.endpoint.port), timeout=60) as other:
            other.sendall(b"GET /api/v1/secrets HTTP/1.1\r\nHost: localhost\r\n\r\n")
            operator.gateway.loop.run_until_idle(wait_seconds=0.1)
            assert other.recv(12) == b"HTTP/1.1 401"
    assert created == [("own", "mine")]
