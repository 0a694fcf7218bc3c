"""metrics.k8s.io behind the simulated Pods of a metrics server: it says what autoscalers read. Only HTTP clients need those Pods."""

import shutil
import subprocess
from typing import Any

import pytest

from kubesim import Cluster
from kubesim.api.errors import ApiError
from kubesim.client.informer import InformerFactory
from kubesim.cluster.plane.metrics_api import PATH, MetricsApi
from kubesim.controllers.horizontal_pod_autoscaler.usage import Usage

SERVER = """
apiVersion: v1
kind: Service
metadata: {name: metrics-server, namespace: kube-system}
spec: {selector: {app: metrics-server}, ports: [{port: 443, targetPort: 4443}]}
---
apiVersion: v1
kind: Pod
metadata: {name: metrics-server, namespace: kube-system, labels: {app: metrics-server}}
spec: {containers: [{name: main, image: "metrics-server:0.8"}]}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.metrics.k8s.io}
spec:
  {group: metrics.k8s.io, version: v1beta1, insecureSkipTLSVerify: true, groupPriorityMinimum: 100, versionPriority: 100,
   service: {namespace: kube-system, name: metrics-server}}
"""
PODS = """
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}, annotations: {kubesim.dev/usage-cpu: 250m, kubesim.dev/usage-memory.side: 8Mi+16Ki/s}}
spec: {nodeName: node-1, containers: [{name: main, image: "web:1"}, {name: side, image: "side:1"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: db, annotations: {kubesim.dev/usage-cpu: "1"}}
spec: {nodeName: node-1, containers: [{name: main, image: "db:1"}]}
"""


@pytest.fixture(scope="module")
def cluster():
    """A cluster with a metrics server and two Pods that use something, ten minutes later."""
    with Cluster(nodes=2) as cluster:
        assert cluster.list("PodMetrics") == []
        cluster.apply(SERVER, PODS)
        cluster.run_until("APIService v1beta1.metrics.k8s.io Available")
        cluster.run_for("10m")
        yield cluster


def usages(metrics: Any) -> dict[str, Any]:
    """The usage of each container."""
    return {container["name"]: container["usage"] for container in metrics["containers"]}


def test_containers(cluster: Cluster) -> None:
    used = usages(cluster.get("PodMetrics", "web"))
    assert (used["main"], used["side"]["cpu"]) == ({"cpu": "250000000n", "memory": "0"}, "0")
    assert 17 * 1024 <= int(used["side"]["memory"].removesuffix("Ki")) <= 18 * 1024
    assert [each["metadata"]["name"] for each in cluster.list("PodMetrics", "default")] == ["db", "web"]
    assert [each["metadata"]["name"] for each in cluster.list("PodMetrics", selector="app=web")] == ["web"]


def test_a_field_selector_selects_by_name_and_namespace(cluster: Cluster) -> None:
    def names(selector: str) -> list[str]:
        request = {"method": "GET", "path": f"{PATH}/pods", "query": {"fieldSelector": selector}}
        return [each["metadata"]["name"] for each in MetricsApi(cluster.apiserver)(request)["items"]]

    assert names("metadata.namespace=default,metadata.name!=db") == ["web"]
    with pytest.raises(ApiError, match="is not a known field selector"):
        names("spec.nodeName=node-1")


def test_the_single_pass_gives_the_values_that_an_autoscaler_reads(cluster: Cluster) -> None:
    usage = cluster.parts.usage
    for pod in cluster.list("Pod", "default"):
        expected = Usage.cpu_and_memory(usage, pod, cluster.kernel.now_ns)
        assert usage.cpu_and_memory(pod, cluster.kernel.now_ns) == expected


def test_nodes_are_the_sum_of_their_pods(cluster: Cluster) -> None:
    used = {each["metadata"]["name"]: each["usage"]["cpu"] for each in cluster.list("NodeMetrics")}
    assert used == {"node-1": "1250000000n", "node-2": "0"}


def test_what_is_not_there(cluster: Cluster) -> None:
    with pytest.raises(ApiError) as missing:
        cluster.get("PodMetrics", "none")
    assert missing.value.message == 'podmetrics.metrics.k8s.io "default/none" not found'
    with pytest.raises(ApiError) as refused:
        cluster.delete("PodMetrics", "web")
    assert refused.value.code == 405


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("kubectl") is None, reason="kubectl is not installed")
def test_kubectl_top_reads_the_usage(kubesim):
    kubesim.cluster.apply(SERVER, PODS)
    kubesim.cluster.run_until("APIService v1beta1.metrics.k8s.io Available")
    kubesim.cluster.advance("1m")

    def cpu_by_name(kind):
        command = ["kubectl", "--kubeconfig", str(kubesim.kubeconfig), "top", kind, "--no-headers"]
        return dict(line.split()[:2] for line in subprocess.check_output(command, text=True, timeout=60).splitlines())

    assert cpu_by_name("pods") == {"db": "1000m", "web": "250m"}
    assert cpu_by_name("nodes") == {"node-1": "1250m", "node-2": "0m"}


def test_an_unreachable_node_and_its_pods_have_no_sample() -> None:
    cluster = Cluster(nodes=2)
    cluster.apply(PODS)
    cluster.run_for("1m").fail_node("node-1")
    assert [each["metadata"]["name"] for each in cluster.list("nodes.metrics.k8s.io")] == ["node-2"]
    assert cluster.list("PodMetrics") == []
    with pytest.raises(ApiError, match="not found"):
        cluster.get("NodeMetrics", "node-1")


def test_a_wait_sees_usage_that_changes_without_a_write() -> None:
    cluster = Cluster(nodes=1)
    cluster.apply(PODS)
    cluster.run_until(lambda _: int(cluster.get("NodeMetrics", "node-1")["usage"]["memory"].removesuffix("Ki")) > 9 * 1024)
    assert 64 < cluster.virtual_seconds < 90


@pytest.mark.slow
def test_a_client_without_a_metrics_server_gets_404_and_one_warning() -> None:
    kubernetes = pytest.importorskip("kubernetes")

    def read_twice() -> None:
        kubernetes.config.load_kube_config()
        for plural in ("nodes", "pods"):
            with pytest.raises(kubernetes.client.ApiException, match="404"):
                kubernetes.client.CustomObjectsApi().list_cluster_custom_object("metrics.k8s.io", "v1beta1", plural)

    with Cluster(nodes=1) as cluster:
        cluster.spawn(read_twice).join("1m")
        assert sum("metrics-server" in str(warning) for warning in cluster.warnings) == 1


@pytest.mark.parametrize("control_planes", [1, 3])
def test_an_informer_stays_empty_because_the_api_has_no_watch(control_planes):
    cluster = Cluster(nodes=1, control_planes=control_planes)
    cluster.apply(SERVER)
    factory = InformerFactory(cluster.run_for("1m").parts.link("reader"))
    informer = factory.informer("nodes.metrics.k8s.io")
    factory.start()
    cluster.run_until_converged(timeout="5m")
    assert factory.synced
    assert not informer.objects
