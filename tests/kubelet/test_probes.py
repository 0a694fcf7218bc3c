"""Probes: when a container counts as started, ready and alive, and what a failure does."""

from typing import Any

import pytest

from kubesim import Cluster
from kubesim.api.conditions import is_true
from kubesim.apiserver.requests import patch
from kubesim.kubelet.models.contract import Answer, Image
from kubesim.kubelet.models.default import DefaultModel
from kubesim.kubelet.pod_state import REPROBE
from kubesim.testing import builders
from tests.kubelet.world import STEADY, World, container, pod

IMAGES = {"*": Image(0)}
UP_S = 0.601  # bound and seen, sandbox, registry, start


def probe(**fields: int) -> dict[str, Any]:
    return {"httpGet": {"path": "/healthz", "port": 80}, **fields}


def ready_at(world: World) -> list[tuple[float, str]]:
    """(seconds, status) at which the Ready condition was reported with another status."""
    found: list[tuple[float, str]] = []
    for time, status in world.reports():
        ready = next(each["status"] for each in status["conditions"] if each["type"] == "Ready")
        if not found or found[-1][1] != ready:
            found.append((time, ready))
    return found


@pytest.mark.parametrize(
    ("fields", "annotations", "expected"),
    [
        ({}, {}, [(0.001, "False"), (UP_S, "True")]),
        ({"initialDelaySeconds": 7}, {}, [(0.001, "False"), (UP_S + 7, "True")]),
        ({"periodSeconds": 5, "successThreshold": 3}, {}, [(0.001, "False"), (UP_S + 10, "True")]),
        ({"periodSeconds": 5}, {"kubesim.dev/ready-after": "11s"}, [(0.001, "False"), (UP_S + 15, "True")]),
        ({}, {"kubesim.dev/ready-after": "never"}, [(0.001, "False")]),
    ],
    ids=["at-once", "delay", "threshold", "later", "never"],
)
def test_readiness(fields: dict[str, int], annotations: dict[str, str], expected: list[tuple[float, str]]) -> None:
    world = World(images=IMAGES)
    world.place(pod(annotations=annotations, containers=[container(readinessProbe=probe(**fields))]))
    world.run(120)
    assert [(round(time, 3), status) for time, status in ready_at(world)] == [(round(time, 3), status) for time, status in expected]
    assert world.status()["phase"] == "Running"


def test_an_unready_container_says_why() -> None:
    world = World(images=IMAGES)
    world.place(pod(annotations={"kubesim.dev/ready-after": "5s"}, containers=[container(readinessProbe=probe(periodSeconds=2))]))
    world.run(1)
    ready = next(each for each in world.status()["conditions"] if each["type"] == "Ready")
    assert (ready["reason"], ready["message"]) == ("ContainersNotReady", "containers with unready status: [app]")
    world.run(20)
    assert ("Warning", "Unhealthy", "Readiness probe failed: HTTP probe failed with statuscode: 503") in world.events()


def test_a_startup_probe_goes_first() -> None:
    world = World(images=IMAGES)
    app = container(startupProbe=probe(periodSeconds=3, failureThreshold=10), readinessProbe=probe(), livenessProbe=probe())
    world.place(pod(annotations={"kubesim.dev/ready-after": "8s"}, containers=[app]))
    world.run(5)
    assert world.status()["containerStatuses"][0]["started"] is False
    world.run(20)
    assert world.status()["containerStatuses"][0]["started"] is True
    assert [(round(time, 3), status) for time, status in ready_at(world)] == [(0.001, "False"), (9.601, "True")]
    assert world.status()["containerStatuses"][0]["restartCount"] == 0


def test_a_startup_probe_gives_up() -> None:
    world = World(images=IMAGES)
    app = container(startupProbe=probe(periodSeconds=2, failureThreshold=3))
    world.place(pod(annotations={"kubesim.dev/ready-after": "never"}, containers=[app]))
    world.run(5)
    assert ("Normal", "Killing", "Container app failed startup probe, will be restarted") in world.events()
    assert world.status()["containerStatuses"][0]["restartCount"] == 1


def test_a_sidecar_that_does_not_start_is_an_init_container() -> None:
    world = World(images=IMAGES)
    proxy = container("proxy", restartPolicy="Always", startupProbe=probe(periodSeconds=1, failureThreshold=2))
    world.place(pod(annotations={"kubesim.dev/ready-after.proxy": "never"}, initContainers=[proxy]))
    world.run(5)
    assert ("Normal", "Killing", "Init container proxy failed startup probe") in world.events()


def test_a_sidecar_holds_up_the_rest_until_it_has_started() -> None:
    world = World(images=IMAGES)
    proxy = container("proxy", restartPolicy="Always", startupProbe=probe(periodSeconds=1, failureThreshold=30))
    world.place(pod(annotations={"kubesim.dev/ready-after.proxy": "6s"}, initContainers=[proxy]))
    world.run(5)
    assert world.status()["phase"] == "Pending" and world.conditions()["Initialized"] == "False"
    world.run(10)
    assert world.status()["phase"] == "Running" and world.conditions()["Ready"] == "True"


@pytest.mark.parametrize(
    ("policy", "restarts", "phase", "outlook"), [("Always", 1, "Running", ", will be restarted"), ("Never", 0, "Failed", "")]
)
def test_a_dead_container_is_killed(policy: str, restarts: int, phase: str, outlook: str) -> None:
    world = World(images=IMAGES)
    app = container(livenessProbe=probe(periodSeconds=5, failureThreshold=2))
    annotations = {"kubesim.dev/live-for": "12s", "kubesim.dev/stop-exit-code": "143", "kubesim.dev/run-for": "1h"}
    world.place(pod(annotations=annotations, restartPolicy=policy, containers=[app]))
    world.run(25)
    # Asked at 0, 5, 10, 15 and 20 s after its start; the second failure in a row counts.
    assert ("Normal", "Killing", f"Container app failed liveness probe{outlook}") in world.events()
    status = world.status()
    assert (status["phase"], status["containerStatuses"][0]["restartCount"]) == (phase, restarts)


def test_a_probe_may_have_its_own_grace_period() -> None:
    world = World(images=IMAGES)
    app = container(livenessProbe=probe(periodSeconds=1, failureThreshold=1, terminationGracePeriodSeconds=4))
    world.place(pod(annotations={"kubesim.dev/live-for": "2s", "kubesim.dev/stop-delay": "never"}, containers=[app]))
    world.run(8)
    last = world.status()["containerStatuses"][0]["lastState"]["terminated"]
    assert last["exitCode"] == 137
    assert (last["startedAt"], last["finishedAt"]) == ("2026-01-01T00:00:00Z", "2026-01-01T00:00:06Z")


class Moody(DefaultModel):
    """Probes answer what ``mood`` says at the time."""

    mood = True

    def probe(self, *_: Any) -> Answer:
        return Answer(self.mood, "in a mood", None)


def test_a_sleeping_probe_is_woken() -> None:
    model = Moody(0, STEADY, IMAGES)
    world = World(model=model)
    world.place(pod(containers=[container(readinessProbe=probe(periodSeconds=10))]))
    world.run(100)
    assert world.conditions()["Ready"] == "True"
    dispatched = world.kernel.dispatched_count
    world.run(100)
    assert world.kernel.dispatched_count == dispatched, "nobody asks while nothing can change"
    model.mood = False
    world.kubelets.worker("default", "web").handle((REPROBE,))
    world.run(40)
    assert world.conditions()["Ready"] == "False"
    model.mood = True
    world.kubelets.worker("default", "web").handle((REPROBE,))
    world.run(40)
    assert world.conditions()["Ready"] == "True"


def test_an_annotation_changes_a_running_pod() -> None:
    world = World(images=IMAGES)
    world.place(pod(containers=[container(readinessProbe=probe(periodSeconds=10))]))
    world.run(100)
    current = world.get()
    metadata = {**current["metadata"], "annotations": {"kubesim.dev/ready-after": "never"}}
    world.send_update({**current, "metadata": metadata})
    world.run(60)
    assert world.conditions()["Ready"] == "False"


VOLUME = {"volumes": [{"name": "v", "emptyDir": {}}]}


def test_a_false_readiness_gate_is_named():
    cluster = Cluster(nodes=1)
    cluster.apply(pod(readinessGates=[{"conditionType": "example.com/in"}]))
    body = {"status": {"conditions": [{"type": "example.com/in", "status": "False"}]}}
    cluster.run_until_converged().apiserver.call(patch("pods", "default", "web", body, "strategic", "status"))
    conditions = cluster.run_until_converged().get("Pod", "web")["status"]["conditions"]
    [ready] = [each for each in conditions if each["type"] == "Ready"]
    assert ready["message"] == 'the status of pod readiness gate "example.com/in" is not "True", but False'


def test_a_probe_of_an_unknown_port_is_reported():
    cluster = Cluster(nodes=1)
    cluster.apply(pod(containers=[container(readinessProbe={"httpGet": {"port": "web"}})]))
    [event] = cluster.run_for("20s").events(reason="Unhealthy")
    assert event["message"] == 'Readiness probe errored and resulted in unknown state: strconv.Atoi: parsing "web": invalid syntax'


@pytest.mark.parametrize("hook", ["rm /v/up; sleep 100", "sleep 1; rm /v/up; sleep 100"])
@pytest.mark.parametrize(("probe", "stays_ready"), [("readinessProbe", False), ("livenessProbe", True)])
def test_only_a_readiness_probe_runs_on_while_its_pod_terminates(probe, stays_ready, hook):
    app = container(command=["sh", "-c", "touch /v/up; sleep 100000"], volumeMounts=[{"name": "v", "mountPath": "/v"}])
    app[probe] = {"exec": {"command": ["cat", "/v/up"]}, "periodSeconds": 5}
    app["lifecycle"] = {"preStop": {"exec": {"command": ["sh", "-c", hook]}}}
    cluster = Cluster(nodes=1)
    cluster.apply(builders.pod("web", containers=[app], terminationGracePeriodSeconds=120, **VOLUME))
    cluster.run_for("40s").delete("Pod", "web")
    assert is_true(cluster.run_for("9s").get("Pod", "web"), "Ready")  # it takes three failures
    assert is_true(cluster.run_for("8s").get("Pod", "web"), "Ready") == stays_ready
    assert any(each["reason"] == "Unhealthy" for each in cluster.list("Event")) != stays_ready


def test_a_job_whose_liveness_probe_keeps_failing_fails_though_it_exits_with_0() -> None:
    spec = {"restartPolicy": "OnFailure", "containers": [container(livenessProbe=probe())]}
    annotations = {"kubesim.dev/live-for": "20s", "kubesim.dev/run-for": "never", "kubesim.dev/stop-exit-code": "0"}
    job_spec = {"backoffLimit": 2, "template": {"metadata": {"annotations": annotations}, "spec": spec}}
    cluster = Cluster(nodes=1, debug=True)
    cluster.apply({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "hung"}, "spec": job_spec})
    assert is_true(cluster.run_until_converged().get("Job", "hung"), "Failed")
