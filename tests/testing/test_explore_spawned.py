"""A spawned function as the subject of ``explore``, and what several lives of Python code must not share."""

import socket
import time
from contextlib import suppress
from functools import cache

import prometheus_client
import pytest

from kubesim import ApiError, Cluster
from kubesim.testing import Violation, explore
from tests.hosting.hangs import TIMEOUT_SECONDS
from tests.testing.controllers import kit

pytestmark = pytest.mark.slow

kubernetes = pytest.importorskip("kubernetes")
SECRET = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "clay"}}


def poller(cluster, is_buggy):
    """Makes a ConfigMap for each Secret. The buggy one marks a Secret as done even if that has failed."""
    done = set()
    while True:
        for name in [each["metadata"]["name"] for each in cluster.list("Secret", "default")]:
            if name not in done:
                with suppress(Exception if is_buggy else ()):
                    cluster.apply({**SECRET, "kind": "ConfigMap"})
                done.add(name)
        time.sleep(30)


def watcher(cluster, is_buggy):
    """The same with the official client. The buggy one names the ConfigMap at random, so a restart makes a second."""
    with kubernetes.client.ApiClient() as client:
        api = kubernetes.client.CoreV1Api(client)
        for event in kubernetes.watch.Watch().stream(api.list_namespaced_secret, "default"):
            metadata = {"generateName" if is_buggy else "name": event["object"].metadata.name}
            try:
                api.create_namespaced_config_map("default", {"metadata": metadata})
            except kubernetes.client.ApiException as error:
                if error.status != 409:
                    raise


def scenario_of(function, is_buggy):
    def scenario(cluster):
        cluster.spawn(function, cluster, is_buggy)
        cluster.apply(SECRET)
        cluster.run_until_converged()

    return scenario


@pytest.mark.parametrize("function", [poller, watcher])
def test_a_bug_is_found_and_its_fix_passes(function):
    with pytest.raises(Violation) as caught:
        explore(scenario_of(function, True), budget=0)
    assert caught.value.oracle == "end-state" and function.__name__ in str(caught.value)
    assert explore(scenario_of(function, False), budget=0).writes == 1


def test_a_script_that_waits_and_ends_is_run_again_after_a_crash():
    def script(cluster):
        cluster.apply(SECRET)
        cluster.run_for("5s")
        cluster.apply({**SECRET, "kind": "ConfigMap"})
        return "done"

    def scenario(cluster):
        assert cluster.spawn(script, cluster).join() == "done"

    def the_secret_comes_first(cluster):
        cluster.get("ConfigMap", "clay")
        assert cluster.list("Secret", "default")

    assert explore(scenario, invariants=[the_secret_comes_first], budget=0).writes == 2


def test_a_failed_assertion_in_a_function_is_a_violation():
    def script(cluster):
        with suppress(ApiError, ValueError):
            cluster.apply(SECRET)
        assert cluster.list("Secret", "default"), "the Secret is missing"

    with pytest.raises(Violation, match="the Secret is missing"):
        explore(lambda cluster: cluster.spawn(script, cluster).join(), faults=["internal-error:create:secrets"], budget=0)


def test_each_process_has_its_own_metrics():
    def count(amount):
        prometheus_client.Counter("jobs_seen", "Jobs").inc(amount)
        time.sleep(100)

    def value():
        return prometheus_client.REGISTRY.get_sample_value("jobs_seen_total")

    with Cluster(nodes=1) as cluster:
        _, second = cluster.spawn(count, 1), cluster.spawn(count, 2)
        cluster.run_for("1s")
        assert value() == 2
        second.kill()
        assert value() == 1
    assert value() is None


def test_a_kopf_operator_that_looks_up_the_api_service_starts():
    kopf = pytest.importorskip("kopf")

    def operator():
        domains.append(socket.gethostbyname_ex("kubernetes.default.svc")[0])

        @kopf.on.startup()
        async def start(**_):
            domains.append(socket.getfqdn("kubernetes.default.svc"))

    domains = []
    with Cluster(nodes=1) as cluster:
        cluster.add_operator(operator)
        cluster.run_for("1s")
    assert domains == ["kubernetes.default.svc.cluster.local"] * 2


def test_a_kopf_operator_can_be_paused():
    kopf = pytest.importorskip("kopf")

    def operator():
        kopf.timer("secrets", interval=10, id="tick")(lambda **_: ticks.append(round(cluster.virtual_seconds)))

    ticks = []
    with Cluster(nodes=1) as cluster:
        cluster.apply(SECRET)
        cluster.add_operator(operator)
        cluster.run_for("15s")
        cluster.inject("pause", component="operator", duration="30s")
        cluster.run_for("45s")
    assert ticks == [0, 10, 45, 55]


def test_a_stale_restart_does_not_expire_the_watch_of_a_definition_that_has_changed():
    from kubernetes import client, config, watch

    def main():
        config.load_kube_config()
        sites = client.CustomObjectsApi().list_cluster_custom_object
        for _ in watch.Watch().stream(sites, "example.com", "v1", "sites", resource_version="0"):
            seen.append(cluster.kernel.now_ns)

    seen = []
    with Cluster(nodes=1) as cluster:
        cluster.apply(kit.definition(), kit.site())
        cluster.spawn(main)
        cluster.run_for("1s").patch("crd", "sites.example.com", {"spec": {"names": {"shortNames": ["st"]}}}, patch_type="merge")
        cluster.inject("stale-restart", component="main", lag=2)
        assert cluster.run_for("1s") and len(seen) == 2


@pytest.mark.parametrize("step", ["20s", "20m"])
def test_a_stale_restart_reaches_back_over_a_long_step(step):
    def ensure_one():
        kubernetes.config.load_incluster_config()
        api = kubernetes.client.CoreV1Api()
        if not api.list_namespaced_config_map("default", label_selector="of=app", resource_version="0").items:
            api.create_namespaced_config_map("default", {"metadata": {"generateName": "app-", "labels": {"of": "app"}}})
        time.sleep(86_400)

    def scenario(cluster):
        cluster.spawn(ensure_one)
        cluster.apply(SECRET)
        cluster.run_for(step)

    with pytest.raises(Violation, match="expected 1, found 2"):
        explore(scenario, faults="stale-restart", nodes=1, budget=0)


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore::ResourceWarning")
def test_functions_may_keep_their_clients_between_runs():
    """The stamps depend on the clock, so a run with a fault needs further runs to compare with."""
    api_of = cache(lambda name: kubernetes.client.CoreV1Api(kubernetes.config.new_client_from_config()))

    def stamp(name):
        while True:
            for secret in api_of(name).list_namespaced_secret("default").items:
                if name not in (secret.metadata.annotations or {}):
                    patch = {"metadata": {"annotations": {name: str(int(time.time()))}}}
                    api_of(name).patch_namespaced_secret(secret.metadata.name, "default", patch)
            time.sleep(60)

    def scenario(cluster):
        for name in ("first", "second"):
            cluster.spawn(stamp, name, name=name, timeout=TIMEOUT_SECONDS)
        for name in ("clay", "sand"):
            cluster.apply({**SECRET, "metadata": {"name": name}})
            cluster.run_until_converged()

    coverage = explore(scenario, nodes=1, budget=0, max_runs=15)
    assert coverage.passed == 15
    assert "hangs" not in str(coverage)
