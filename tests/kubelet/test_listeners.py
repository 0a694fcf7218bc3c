"""The settings ``listens`` and ``listens-after`` in whole clusters: their errors, ``waits``, and copies of a cluster."""

from copy import deepcopy

import pytest

from kubesim import Cluster
from kubesim.kubelet.models.annotations import behaviour_of
from kubesim.kubelet.models.behaviors import DEFINITION
from kubesim.testing import builders


def behavior(**spec):
    spec["selector"] = {"images": ["shop:*"]}
    return {"apiVersion": "kubesim.dev/v1alpha1", "kind": "Behavior", "metadata": {"name": "shop"}, "spec": spec}


def shop(replicas=1, **fields):
    deployment = builders.deployment("shop", replicas, image="shop:1")
    deployment["spec"]["template"]["spec"]["containers"][0].update(fields)
    return deployment


def is_ready(cluster):
    [pod] = cluster.list("Pod")
    return pod["status"]["containerStatuses"][0]["ready"]


@pytest.mark.parametrize("entry", ["0", "65536", "grpc:80/up", "http", "80:80", "-1", "٨٠", "grpc:", ""])
def test_an_invalid_entry_is_quoted(entry):
    [problem] = behaviour_of({"kubesim.dev/listens": entry and f"80, {entry}"}).problems
    assert f"{entry!r}: expected PORT, PORT/PATH or grpc:PORT" in problem


@pytest.mark.parametrize("entry", ["8080/TCP", "53/udp"])
def test_a_protocol_is_not_taken_for_a_path(entry):
    [problem] = behaviour_of({"kubesim.dev/listens": entry}).problems
    assert f"{entry!r}: a path follows the slash, not a protocol" in problem


@pytest.mark.parametrize(
    ("settings", "action", "cause"),
    [
        ({"listens": 80}, {"tcpSocket": {"port": 81}}, "nothing listens on port 81"),
        ({"listens": "80/up"}, {"httpGet": {"port": 80, "path": "ready"}}, "port 80 serves /up, not /ready"),
        ({"listens": "80/up"}, {"grpc": {"port": 80}}, "port 80 serves HTTP, not gRPC"),
        ({"listens": "grpc:80"}, {"httpGet": {"port": 80}}, "port 80 serves gRPC, not HTTP"),
        ({"listensAfter": "choice(100%: 1h)"}, {"httpGet": {"port": 80}}, "port 80 opens only 1h0m0s after the start"),
        ({"listensAfter": "never"}, {"httpGet": {"port": 80}}, "port 80 never opens"),
    ],
)
def test_waits_names_the_cause_once_for_all_replicas(settings, action, cause):
    cluster = Cluster(nodes=1)
    cluster.apply([behavior(**settings), shop(3, readinessProbe=action)])
    [wait] = [each for each in cluster.run_for("1m").waits() if each.count == 3]
    assert wait.waits_for.startswith("its containers to be ready")
    assert wait.waits_for.endswith(f'; the readiness probe of "main" fails: {cause}')


def test_a_crash_loop_keeps_its_cause_and_ends_with_the_repair():
    cluster = Cluster(nodes=1)
    cluster.apply([behavior(listens=80), shop(livenessProbe={"tcpSocket": {"port": 81}})])
    cluster.run_until_converged().run_until(lambda _: "CrashLoopBackOff" in str(cluster.waits()), "10m")
    assert 'the liveness probe of "main" fails: nothing listens on port 81' in str(cluster.waits()[0])
    cluster.apply(behavior(listens="80 81"))
    assert is_ready(cluster.run_until_converged())


@pytest.mark.parametrize(("broken", "repaired"), [({"listens": 81}, {"listens": 80}), ({"listensAfter": 421}, {"listensAfter": 419})])
def test_waits_names_a_liveness_probe_that_keeps_restarting_a_ready_container(broken, repaired):
    cluster = Cluster(nodes=1)
    cluster.apply([behavior(**broken), shop(livenessProbe={"tcpSocket": {"port": 80}, "initialDelaySeconds": 400})])
    assert not cluster.run_for("5m").waits()
    [wait] = cluster.run_for("5m").waits()
    assert is_ready(cluster)
    assert wait.waits_for.startswith('its restarts to end; the liveness probe of "main" fails: ')
    cluster.apply(behavior(**repaired))
    assert not cluster.run_for("1s").waits()
    [pod] = cluster.run_for("1h").list("Pod")
    assert pod["status"]["containerStatuses"][0]["restartCount"] == 1


@pytest.mark.parametrize("way", ["fork", "load", "dump"])
def test_a_copy_keeps_the_settings_and_follows_an_edit(way, tmp_path):
    cluster = Cluster(nodes=1)
    cluster.apply([behavior(listens=80), shop(readinessProbe={"tcpSocket": {"port": 81}})])
    cluster.run_for("1m").save(tmp_path / "saved.json")
    copy = {
        "fork": cluster.fork,
        "load": lambda: Cluster.load(tmp_path / "saved.json"),
        "dump": lambda: Cluster.from_snapshot(tmp_path / "saved.json"),
    }[way]()
    for span in ("1ms", "1s", "10s", "1m"):
        assert not is_ready(copy.run_for(span))
    assert "nothing listens on port 81" in str(copy.waits())
    copy.apply(behavior(listens=81))
    assert is_ready(copy.run_for("11s"))


def test_a_cluster_that_was_saved_without_the_settings_takes_them(tmp_path):
    definition = deepcopy(DEFINITION)
    del definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]["listens"]
    cluster = Cluster(nodes=1)
    cluster.apply([definition, behavior(readyAfter=1), shop(readinessProbe={"tcpSocket": {"port": 81}})])
    cluster.run_for("1m").save(tmp_path / "saved.json")
    loaded = Cluster.load(tmp_path / "saved.json")
    loaded.apply(behavior(listens=80))
    assert is_ready(cluster) and not is_ready(loaded.run_for("1m"))


@pytest.mark.parametrize("is_on_host", [False, True])
def test_a_sidecars_port_serves_the_whole_pod_and_udp_ports_stay(is_on_host):
    sidecar = {"name": "proxy", "image": "proxy:1", "restartPolicy": "Always"}
    pod = builders.pod("web", hostNetwork=is_on_host, initContainers=[sidecar])
    pod["metadata"]["annotations"] = {"kubesim.dev/listens.proxy": "15020", "kubesim.dev/listens.main": "80"}
    pod["spec"]["containers"][0].update(readinessProbe={"httpGet": {"port": 15020}}, ports=[{"containerPort": 53, "protocol": "UDP"}])
    cluster = Cluster(nodes=1)
    cluster.apply(pod)
    assert is_ready(cluster.run_for("1m"))
    address = cluster.get("Pod", "web")["status"]["podIP"]
    ports = [("tcp", 80), ("tcp", 15020), ("udp", 53), ("tcp", 53), ("udp", 80)]
    assert [each for each in ports if cluster.connect(None, f"{each[0]}://{address}:{each[1]}")] == ports[:3]


def test_right_settings_change_nothing():
    def run(settings):
        cluster = Cluster(nodes=1)
        probe = {"httpGet": {"port": 80, "path": "/up"}}
        cluster.apply([behavior(readyAfter="15s", **settings), shop(2, readinessProbe=probe, livenessProbe=probe)])
        return cluster.run_for("1m").list("Pod"), cluster.events()

    assert run({"listens": "80/up"}) == run({})


def test_version_1_37_names_an_unknown_port():
    cluster = Cluster(nodes=1, kubernetes_version="1.37")
    cluster.apply(shop(readinessProbe={"httpGet": {"port": "web"}}))
    [event] = cluster.run_for("20s").events(reason="Unhealthy")
    assert event["message"] == 'Readiness probe errored and resulted in unknown state: port "web" not found'
