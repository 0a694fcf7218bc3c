"""An operator gets a Pod's surroundings: its ServiceAccount's files and permissions, Service names, and exec rules."""

import json
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from kubesim import Cluster
from kubesim.cli.main import main
from kubesim.testing import Coverage, ExecResult, builders

pytest.importorskip("kopf")
from kubesim.server.programs import sandbox

pytestmark = pytest.mark.slow

ROLE = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "manager"}}
ROLE["rules"] = [{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["create"]}]
WORK = """
import os, pathlib, urllib.request, urllib3
from kubernetes import client, config
def work(**_):
    config.load_incluster_config()
    namespace = pathlib.Path("/var/run/secrets/kubernetes.io/serviceaccount/namespace").read_text()
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    data = {host: direct.open(f"http://{host}:2181").read().decode() for host in ("zk", "zk.shop.svc.cluster.local")}
    try:
        client.CoreV1Api().list_namespaced_secret(namespace)
    except client.ApiException as error:
        data["secrets"] = str(error.status)
    settings = client.Configuration.get_default_copy()
    headers = {"Authorization": "Bearer " + pathlib.Path("/var/run/secrets/kubernetes.io/serviceaccount/token").read_text()}
    for path in ("metrics", "version"):
        response = urllib3.PoolManager(ca_certs=settings.ssl_ca_cert).request("GET", f"{settings.host}/{path}", headers=headers)
        data[path] = str(response.status)
    client.CoreV1Api().create_namespaced_config_map(namespace, {"metadata": {"name": "seen"}, "data": data})
"""


class Mock(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"imok")


@pytest.fixture
def mock_port():
    with HTTPServer(("127.0.0.1", 0), Mock) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server.server_port
        server.shutdown()


@pytest.mark.parametrize("kind", ["kopf", "command"])
def test_an_operator_has_its_files_its_role_and_its_services(tmp_path, mock_port, kind):
    if kind == "command" and sandbox.mount_obstacle():
        pytest.skip(sandbox.mount_obstacle())
    ending = "import kopf\nkopf.on.startup()(work)" if kind == "kopf" else "work()\nimport signal\nsignal.pause()"
    (tmp_path / "main.py").write_text(WORK + ending)
    operator = tmp_path / "main.py" if kind == "kopf" else [sys.executable, tmp_path / "main.py"]
    with Cluster(nodes=0) as cluster:
        services = {"zk.shop:2181": mock_port}
        program = cluster.add_operator(operator, service_account="shop/manager", role=ROLE, services=services, timeout=120)
        cluster.run_until(lambda _: cluster.apiserver.peek("configmaps", "shop", "seen"), "1m")
        seen = cluster.get("ConfigMap", "seen", "shop")["data"]
        assert seen == {"zk": "imok", "zk.shop.svc.cluster.local": "imok", "secrets": "403", "metrics": "403", "version": "200"}
        assert "may not list secrets in the namespace shop" in program.caveats()["forbidden/list-secrets"]


def test_the_accounts_namespace_exists_without_a_role():
    with Cluster(nodes=0) as cluster:
        cluster.add_operator(lambda: None, service_account="shop/manager")
        assert cluster.get("Namespace", "shop")


def test_a_bad_service_in_a_scenario_file_is_refused_before_any_run(tmp_path, capsys):
    scenario = {"apiVersion": "kubesim.dev/v1alpha1", "kind": "Exploration", "steps": [{"runFor": "1s"}], "services": {"db": 1}}
    (tmp_path / "scenario.yaml").write_text(json.dumps(scenario))
    assert main(["explore", str(tmp_path / "scenario.yaml"), "--", "true"]) == 2
    assert "scenario.yaml: services has 'db'" in capsys.readouterr().err


def test_what_cannot_be_mounted_is_named_with_what_to_change(monkeypatch):
    from kubesim.testing import OperatorError

    monkeypatch.setattr(sandbox, "mount_obstacle", lambda: "unshare: Operation not permitted")
    with Cluster(nodes=0) as cluster, pytest.raises(OperatorError, match=r"(?s)\nshop\n.*KUBESIM_SERVICE_ACCOUNT_DIR.*/etc/hosts"):
        command = ["sh", "-c", 'cat "$KUBESIM_SERVICE_ACCOUNT_DIR/namespace"; exit 1']
        cluster.add_operator(command, service_account="shop/manager", services={"zk:2181": 1})


@pytest.mark.parametrize(
    "options", [{"service_account": "a/b/c"}, {"services": {"zk": 1}}, {"services": {"zk:1": "example.com:1"}}, {"role": builders.pod("a")}]
)
def test_bad_surroundings_are_refused(options):
    with Cluster(nodes=0) as cluster, pytest.raises(ValueError, match="expected"):
        cluster.add_operator(["true"], **options)


def test_a_scenario_file_gives_exec_rules_and_the_operators_surroundings(tmp_path, monkeypatch):
    def explore(scenario, **_):
        with Cluster(nodes=0) as cluster:
            monkeypatch.setattr(Cluster, "add_operator", lambda _, command, **options: given.update(options))
            scenario(cluster)
            [rule] = cluster.parts.kubelets.exec_rules
        assert (rule.prefix, rule.pod, rule.respond(None)) == (["mqctl", "up"], "mq-*", ExecResult("yes", exit_code=3))
        return Coverage(passed=1)

    given, rules = {}, [{"command": "mqctl up", "stdout": "yes", "exitCode": 3, "pod": "mq-*"}]
    scenario = {"apiVersion": "kubesim.dev/v1alpha1", "kind": "Exploration", "steps": [{"runFor": "1s"}], "exec": rules}
    (tmp_path / "role.yaml").write_text(json.dumps(ROLE))
    (tmp_path / "scenario.yaml").write_text(json.dumps({**scenario, "serviceAccount": "a/b", "role": "role.yaml", "services": {"c:1": 2}}))
    monkeypatch.setattr("kubesim.testing.explore", explore)
    assert main(["explore", str(tmp_path / "scenario.yaml"), "--", "true"]) == 0
    assert (given["service_account"], given["role"], given["services"]) == ("a/b", [tmp_path / "role.yaml"], {"c:1": 2})
