"""Restart policies and rules of single containers (KEP-5307), and the restart of all containers in place (KEP-5532)."""

from typing import Any

import pytest

from kubesim.apiserver.requests import patch
from kubesim.kubelet.models.contract import Image
from tests.kubelet.world import World, container, pod

MEBIBYTE = 1 << 20
IMAGES = {"*": Image(10 * MEBIBYTE)}


def rule(action: str, operator: str, *codes: int) -> dict[str, Any]:
    return {"action": action, "exitCodes": {"operator": operator, "values": list(codes)}}


# restartPolicy of the Pod, fields of the container, its exit codes one after the other -> phase, restarts
TABLE: dict[str, tuple[str, dict[str, Any], str, str, int]] = {
    "the container's policy counts, not the Pod's": ("Always", {"restartPolicy": "Never"}, "3", "Failed", 0),
    "a container of a Pod that ends may go on": ("Never", {"restartPolicy": "OnFailure"}, "3,0", "Succeeded", 1),
    "a rule restarts what the policy would not": (
        "Never", {"restartPolicy": "Never", "restartPolicyRules": [rule("Restart", "In", 42)]}, "42,42,3", "Failed", 2,
    ),
    "NotIn is for all other codes": (
        "Never", {"restartPolicy": "Never", "restartPolicyRules": [rule("Restart", "NotIn", 0, 3)]}, "1,0", "Succeeded", 1,
    ),
    "the first rule that fits counts": (
        "Never", {"restartPolicy": "Never", "restartPolicyRules": [rule("Restart", "In", 1), rule("RestartAllContainers", "In", 1)]},
        "1,0", "Succeeded", 1,
    ),
}  # fmt: skip


@pytest.mark.parametrize(("policy", "fields", "codes", "phase", "restarts"), TABLE.values(), ids=TABLE)
def test_what_follows_an_exit_code(policy: str, fields: dict[str, Any], codes: str, phase: str, restarts: int) -> None:
    world = World(images=IMAGES)
    annotations = {"kubesim.dev/exit-code": codes, "kubesim.dev/run-for": "2s"}
    world.place(pod(annotations=annotations, restartPolicy=policy, containers=[container(**fields)]))
    world.run(200)
    status = world.status()
    assert (status["phase"], status["containerStatuses"][0]["restartCount"]) == (phase, restarts)


def test_all_containers_restart_in_place() -> None:
    world = World(images=IMAGES)
    rules = [rule("RestartAllContainers", "In", 42)]
    trainer = container("trainer", restartPolicy="Never", restartPolicyRules=rules)
    annotations = {"kubesim.dev/run-for.trainer": "5s", "kubesim.dev/exit-code.trainer": "42,0", "kubesim.dev/run-for.app": "1h"}
    world.place(pod(annotations=annotations, restartPolicy="Never", initContainers=[container("setup")], containers=[container(), trainer]))
    world.run(3)
    assert world.conditions()["AllContainersRestarting"] == "False"
    address = world.status()["podIP"]
    world.run(5)
    status = world.status()
    assert status["podIP"] == address  # the sandbox stays
    assert world.phases() == ["Pending", "Running", "Pending"], "it is being initialised again"
    assert world.conditions()["Initialized"] == "True"
    for each in (*status["initContainerStatuses"], *status["containerStatuses"]):
        assert each["restartCount"] == 1
        assert (each["lastState"]["terminated"]["exitCode"], each["lastState"]["terminated"]["reason"]) == (137, "RestartingAllContainers")
    assert ("Normal", "Killing", "killing") in world.events()
    assert not any(reason == "BackOff" for _, reason, _ in world.events())
    told = [next(each for each in report["conditions"] if each["type"] == "AllContainersRestarting") for _, report in world.reports()]
    marked = next(each for each in told if each["status"] == "True")
    assert marked["reason"] == "RestartAllContainersStarted"
    assert marked["message"] == "container exited with restart policy rule"
    assert told[-1]["status"] == "False"
    assert status["conditions"][-1]["type"] == "AllContainersRestarting"


def test_a_pod_that_cannot_restart_as_a_whole_says_nothing_of_it() -> None:
    world = World(images=IMAGES)
    world.place(pod(containers=[container(restartPolicy="Never", restartPolicyRules=[rule("Restart", "In", 42)])]))
    world.run(5)
    assert "AllContainersRestarting" not in world.conditions()


@pytest.mark.parametrize("policy", ["Never", "OnFailure"])
def test_a_new_image_restarts_a_container_without_reporting_a_final_exit(policy: str) -> None:
    """The apiserver refuses a status in which a container runs again after an exit that its policy takes as final."""
    world = World()
    world.place(pod(annotations={"kubesim.dev/run-for": "never", "kubesim.dev/stop-exit-code": "0"}, restartPolicy=policy))
    world.run(60)
    new_image = {"spec": {"containers": [{"name": "app", "image": "registry.example/app:2"}]}}
    world.send(patch("pods", "default", "web", new_image, "strategic"))
    world.run(60)
    [status] = world.status()["containerStatuses"]
    assert (status["ready"], status["restartCount"], status["lastState"]["terminated"]["exitCode"]) == (True, 1, 0)
