"""examples/go-operator: its envtest suite, and its bug behind a timer."""

import json
import os
import re
import subprocess
from pathlib import Path

import pytest
import yaml

from kubesim import Cluster
from kubesim.cli.main import main
from kubesim.kernel.time import SECOND
from tests.ports import free_port
from tests.testing.controllers.kit import IS_FULL
from tools.go_overlay import write_overlay

EXAMPLE = Path(__file__).parents[2] / "examples/go-operator"
# A goroutine that writes without a pause does not stop the clock.
BUSY_TEST = """func TestBusy(t *testing.T) {
	e := &envtest.Environment{}
	config, err := e.Start()
	must(t, err)
	api, err := client.New(config, client.Options{})
	must(t, err)
	version, err := discovery.NewDiscoveryClientForConfigOrDie(config).ServerVersion()
	must(t, err)
	if version.Minor != "35" { t.Fatal(version) }
	writes, meta := 0, metav1.ObjectMeta{Namespace: "default", GenerateName: "busy-"}
	go func() { for api.Create(t.Context(), &corev1.ConfigMap{ObjectMeta: meta}) == nil { writes++ } }()
	time.Sleep(100 * time.Millisecond)
	if writes < 5 || writes > 21 { t.Fatal(writes, "writes") }
	must(t, e.Stop())
}
"""


@pytest.fixture(scope="module")
def manager(go_build):
    program, result = go_build(EXAMPLE, "./cmd")
    assert result.returncode == 0 and "warning" not in result.stderr, result.stderr
    return program


@pytest.fixture
def explore(manager, tmp_path, capfd):
    """Explores the example's scenario, on free ports so that tests can run side by side."""

    def run(options, flags=(), steps=slice(None)):
        port, scenario = free_port(), yaml.safe_load((EXAMPLE / "scenario.yaml").read_text())
        service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "webhook-service", "namespace": "system"}}
        scenario["setup"] = [
            *(str(EXAMPLE / each) for each in scenario["setup"]),
            {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "system"}},
            {**service, "spec": {"ports": [{"port": 443, "targetPort": port}]}},
        ]
        (tmp_path / "scenario.yaml").write_text(json.dumps({**scenario, "steps": scenario["steps"][steps]}))
        command = [manager, "--leader-elect", f"--webhook-port={port}", f"--health-probe-bind-address=127.0.0.1:{free_port()}", *flags]
        main(["explore", "--json", "--timeout", "120", *options, str(tmp_path / "scenario.yaml"), "--", *map(str, command)])
        output = capfd.readouterr()
        assert output.out, output.err
        return json.loads(output.out)

    return run


def test_the_envtest_suite_passes_unchanged(manager, tmp_path):
    assert main(["envtest", "--dir", str(tmp_path)]) == 0
    env = os.environ | {"KUBEBUILDER_ASSETS": str(tmp_path), "KUBEBUILDER_CONTROLPLANE_START_TIMEOUT": "2m", "USE_EXISTING_CLUSTER": ""}
    command = ["go", "test", "-v", "-vet=off", "-count=1", "-overlay", write_overlay(tmp_path / "go"), "./internal/controller"]
    env["KUBEBUILDER_ATTACH_CONTROL_PLANE_OUTPUT"] = "true"
    for _ in range(3):  # envtest picks a free port and releases it, so a connection of another test can take it first
        result = subprocess.run(command, cwd=EXAMPLE, env=env, capture_output=True, text=True, check=False)
        if "already in use" not in result.stdout + result.stderr:
            break
    assert result.returncode == 0 and result.stdout.count("--- PASS") == 3, result.stdout + result.stderr


def with_own_ports(source):
    """Give each environment of a suite its ports. envtest would pick and release some that another test's socket can take first."""

    def control_plane(match):
        etcd = f'&envtest.Etcd{{URL: &url.URL{{Scheme: "http", Host: "127.0.0.1:{free_port()}"}}}}'
        address = f'envtest.ListenAddr{{Address: "127.0.0.1", Port: "{free_port()}"}}'
        apiserver = f"&envtest.APIServer{{SecureServing: envtest.SecureServing{{ListenAddr: {address}}}}}"
        return f"{match[0]}ControlPlane: envtest.ControlPlane{{Etcd: {etcd}, APIServer: {apiserver}}},"

    source = re.sub(r"envtest\.Environment\{", control_plane, source).replace("import (", 'import (\n"net/url"')
    return source.replace("InstallOptions{", f'InstallOptions{{LocalServingHost: "127.0.0.1", LocalServingPort: {free_port()}, ')


@pytest.mark.slow
def test_go_test_runs_the_suite_and_its_server_on_one_virtual_clock(manager, tmp_path, monkeypatch, capfd):
    """With the backup after an hour in place of a second, and a second environment whose certificates are dated that much later."""
    suite = EXAMPLE / "internal/controller/suite_test.go"
    text = suite.read_text().replace('"shop", time.Second)', '"shop", time.Hour)\ntime.Sleep(59*time.Minute + 30*time.Second)')
    text = text.replace("import (", 'import (\n"k8s.io/client-go/discovery"') + BUSY_TEST
    text += 'func TestLater(t *testing.T) { e := &envtest.Environment{}; _, err := e.Start(); must(t, err); t.Fatal("left running") }\n'
    (tmp_path / "suite_test.go").write_text(with_own_ports(text))
    (tmp_path / "overlay.json").write_text(json.dumps({"Replace": {str(suite): str(tmp_path / "suite_test.go")}}))
    monkeypatch.setenv("USE_EXISTING_CLUSTER", "")
    go_arguments = ["-C", str(EXAMPLE), "-overlay", str(tmp_path / "overlay.json"), "./...", "-v"]
    status = main(["go", "test", "--kubernetes-version", "1.35", *go_arguments])
    output = "".join(capfd.readouterr())
    assert (status, output.count("--- PASS")) == (1, 4) and re.search(r"delay \((3599|3600)\.", output) and "left running" in output, output
    assert "on the real clock" not in output, output


def start(cluster, manager):
    return cluster.add_operator([manager, "--leader-elect", "--webhook-port=0", "--health-probe-bind-address=0"], timeout=120)


def test_requeue_after_is_on_time_without_a_stop_for_each_lease_renewal_or_metrics_tick(manager):
    with Cluster(nodes=1) as cluster:
        cluster.apply(EXAMPLE / "config/crd")
        operator, turns, writes = start(cluster, manager), [], []
        turn = operator.clock.turn
        operator.clock.turn = lambda: (turns.append(cluster.kernel.now_ns), turn())
        cluster.apiserver.audit.append(lambda time_ns, request, obj, revision: writes.append((obj["metadata"]["name"], time_ns)))
        site = {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "blog"}}
        cluster.apply({**site, "spec": {"content": "hello", "backupAfter": "11m7s"}})
        created_seconds = cluster.kernel.now_ns // SECOND  # as in creationTimestamp
        cluster.run_for("1h")
        assert dict(writes)["blog-backup"] / SECOND - created_seconds == pytest.approx(667, abs=0.01)
        assert cluster.kernel.now_ns - dict(writes)["sites.example.com"] <= 2 * SECOND  # the Lease
        assert len(turns) < 60 and operator.traffic.connection_count == 1  # HTTP/2, without its pings


def test_a_leader_keeps_its_lease_from_a_second_replica(manager):
    with Cluster(nodes=1) as cluster:
        cluster.apply(EXAMPLE / "config/crd")
        start(cluster, manager)
        holder = cluster.get("Lease", "sites.example.com")["spec"]["holderIdentity"]
        start(cluster, manager)
        assert cluster.run_for("3m").get("Lease", "sites.example.com")["spec"]["holderIdentity"] == holder


def test_the_bug_behind_an_hours_timer_is_found(explore):
    found = explore(["--fault", "lost-answer:create", "--budget", "0"], ["--bug"])["violation"]
    assert found["name"] == "end-state/ConfigMap/default/blog-backup-%/extra"
    assert next(float(line.split("s")[0]) for line in found["timeline"] if "FAULT" in line) == pytest.approx(3600, abs=1)


def test_without_the_bug_crashes_and_conflicts_do_no_harm(explore):
    sample = ["--fault", "crash-after:create", "--fault", "concurrent-write", "--fault", "stale-restart"]
    covered = explore([] if IS_FULL else [*sample, "--max-runs", "5", "--budget", "0"])["coverage"]
    assert covered["writes"] >= 4 and (covered["unreached"], covered["inconclusive"], covered["warnings"]) == (0, 0, {})


def test_a_timer_that_the_scenario_does_not_wait_for_is_named(explore):
    warning = explore(["--max-runs", "1", "--budget", "0"], ["--bug"], steps=slice(1))["coverage"]["warnings"]["late-timer"]
    assert "create ConfigMap default/blog-backup" in warning and "about 1h0m0s" in warning
