"""kube-prometheus, as its users install it: definitions of up to 800 KB, then everything else, by kubectl apply --server-side."""

import shutil
import subprocess

import pytest

from tests.external import external
from tests.server.test_process import Served

WORKLOADS = "deployment/blackbox-exporter", "deployment/grafana", "deployment/kube-state-metrics", "deployment/prometheus-adapter", \
    "deployment/prometheus-operator"  # fmt: skip
pytestmark = [
    pytest.mark.skipif(shutil.which("kubectl") is None, reason="kubectl is not installed"),
]


@pytest.fixture(scope="module")
def kubectl(tmp_path_factory):
    """kubectl against a served cluster of three nodes."""
    directory = tmp_path_factory.mktemp("prometheus")
    served = Served(directory, "--nodes", "3", "--time-scale", "50", "--kubeconfig", str(directory / "kubeconfig"))

    def run(*words: str) -> str:
        command = ["kubectl", "--kubeconfig", str(directory / "kubeconfig"), "--cache-dir", str(directory / "cache"), *words]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=300)
        assert done.returncode == 0, done.stderr
        return done.stdout

    yield run
    served.kill()


def test_everything_is_accepted_and_every_workload_gets_ready(kubectl) -> None:
    folder = external("inputs/manifests/kube-prometheus")
    setup = kubectl("apply", "--server-side", "-f", str(folder / "setup")).splitlines()
    rest = kubectl("apply", "--server-side", "-f", str(folder)).splitlines()
    files = len([*(folder / "setup").glob("*.yaml")]), len([*folder.glob("*.yaml")])
    assert (len(setup) >= files[0], len(rest) >= files[1]) == (True, True)
    assert {line.rpartition(" ")[2] for line in (*setup, *rest)} == {"serverside-applied"}
    kubectl("wait", "-n", "monitoring", "--for=condition=Available", "--timeout=120s", *WORKLOADS)
    kubectl("rollout", "status", "-n", "monitoring", "daemonset/node-exporter", "--timeout=120s")
    kubectl("wait", "--for=condition=Available", "--timeout=60s", "apiservice/v1beta1.metrics.k8s.io")
    assert "prometheus-operator" in kubectl("top", "pods", "-n", "monitoring")
    tables = kubectl("get", "prometheuses,servicemonitors", "-A").split("\n\n")
    assert [table.splitlines()[0].split() for table in tables] == [
        ["NAMESPACE", "NAME", "VERSION", "DESIRED", "READY", "RECONCILED", "AVAILABLE", "AGE"], ["NAMESPACE", "NAME", "AGE"],
    ]  # fmt: skip
    assert tables[0].splitlines()[1].split()[:4] == ["monitoring", "prometheus.monitoring.coreos.com/k8s", "3.13.2", "2"]
    again = kubectl("apply", "--server-side", "-f", str(folder / "setup"))
    assert len(again.splitlines()) == len(setup)
