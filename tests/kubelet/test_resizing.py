"""Resizing a Pod in place: allocation by the node, what has to wait, what starts again, and what the events and the status say."""

from typing import Any

from kubesim.apiserver.requests import Request
from kubesim.kubelet.models.contract import Image
from tests.kubelet.world import World, container, pod

IMAGES = {"*": Image(0)}
CPU = [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]


def amounts(cpu: str) -> dict[str, Any]:
    return {"requests": {"cpu": cpu, "memory": "64Mi"}, "limits": {"cpu": cpu, "memory": "64Mi"}}


def world_of(**pods: dict[str, Any]) -> World:
    """A node of 4 CPUs (the default) with Pods that run: name -> fields of the container."""
    world = World(images=IMAGES)
    for name, fields in pods.items():
        world.place(pod(name, containers=[container(**fields)]))
    world.run(5)
    return world


def resize(world: World, name: str, cpu: str) -> None:
    body = {"spec": {"containers": [{"name": "app", "resources": amounts(cpu)}]}}
    world.send(Request("patch", "pods", "default", name, body, "resize", {"patchType": "strategic"}))


def resizes(world: World, name: str) -> dict[str, tuple[str, str]]:
    """Type -> (reason, message) of the conditions about a resize."""
    conditions = world.status(name)["conditions"]
    return {each["type"]: (each.get("reason", ""), each.get("message", "")) for each in conditions if "Resize" in each["type"]}


def cpus(world: World, name: str) -> tuple[str, str, int]:
    """(allocated, in use, restarts) of the container."""
    (status,) = world.status(name)["containerStatuses"]
    return status["allocatedResources"]["cpu"], status["resources"]["requests"]["cpu"], status["restartCount"]


def reasons(world: World, name: str) -> list[str]:
    return [reason for _, reason, _ in world.events(name) if reason.startswith("Resize")]


def test_what_fits_is_allocated_and_then_taken_over() -> None:
    world = world_of(web={"resources": amounts("1")})
    resize(world, "web", "2")
    world.run(0.5)
    assert cpus(world, "web") == ("2", "1", 0)
    assert resizes(world, "web") == {"PodResizeInProgress": ("", "")}
    assert world.kubelets.nodes["node-0"].resources.cpu_used == 2000
    world.run(1)
    assert cpus(world, "web") == ("2", "2", 0) and resizes(world, "web") == {}
    said = '{"containers":[{"name":"app","resources":{"limits":{"cpu":"2","memory":"64Mi"},"requests":{"cpu":"2","memory":"64Mi"}}}]'
    assert ("Normal", "ResizeStarted", f'Pod resize started: {said},"generation":2}}') in world.events()
    assert ("Normal", "ResizeCompleted", f'Pod resize completed: {said},"generation":2}}') in world.events()


def test_a_container_that_wants_it_starts_again() -> None:
    world = world_of(web={"resources": amounts("1"), "resizePolicy": CPU})
    resize(world, "web", "2")
    world.run(3)
    assert cpus(world, "web") == ("2", "2", 1) and resizes(world, "web") == {}
    assert ("Normal", "Killing", "Container app resize requires restart") in world.events()
    assert reasons(world, "web") == ["ResizeStarted", "ResizeCompleted"]


def test_what_does_not_fit_waits_for_room() -> None:
    world = world_of(web={"resources": amounts("1")}, other={"resources": amounts("2")})
    resize(world, "web", "3")
    world.run(60)
    why = "Node didn't have enough resource: cpu, requested: 3000, used: 2000, capacity: 4000"
    assert resizes(world, "web") == {"PodResizePending": ("Deferred", why)}
    assert cpus(world, "web") == ("1", "1", 0) and reasons(world, "web") == ["ResizeDeferred"]
    assert any(message.startswith("Pod resize OutOfcpu: {") for _, _, message in world.events())
    world.delete("other")
    world.run(60)
    assert cpus(world, "web") == ("3", "3", 0) and resizes(world, "web") == {}
    assert reasons(world, "web") == ["ResizeDeferred", "ResizeStarted", "ResizeCompleted"]


def test_a_wish_can_be_taken_back() -> None:
    world = world_of(web={"resources": amounts("1")}, other={"resources": amounts("2")})
    resize(world, "web", "3")
    world.run(1)
    resize(world, "web", "1")
    world.run(1)
    assert resizes(world, "web") == {} and cpus(world, "web") == ("1", "1", 0)
    world.delete("other")
    world.run(60)
    assert world.kubelets.nodes["node-0"].resources.cpu_used == 1000


def test_the_most_important_pod_grows_first() -> None:
    world = World(images=IMAGES)
    for name, priority in (("low", 1), ("high", 9), ("other", 0)):
        priority_class = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}, "value": priority}
        world.create(priority_class, "priorityclasses.scheduling.k8s.io")
        world.place(pod(name, priorityClassName=name, containers=[container(resources=amounts("1"))]))
    world.run(5)
    for name in ("low", "high"):
        resize(world, name, "3")
        world.run(1)
    world.delete("other")
    world.run(60)
    assert (cpus(world, "high")[0], cpus(world, "low")[0]) == ("3", "1")
    assert "PodResizePending" in resizes(world, "low")


def test_a_deferred_resize_is_reported_once_for_each_generation_and_keeps_its_time() -> None:
    def pending() -> dict[str, Any]:
        return next(each for each in world.status()["conditions"] if each["type"] == "PodResizePending")

    world = world_of(web={"resources": amounts("1")}, other={"resources": amounts("2")})
    resize(world, "web", "3")
    world.run(10)
    first = pending()
    resize(world, "web", "4")
    world.run(10)
    assert (pending()["observedGeneration"], pending()["lastTransitionTime"]) == (3, first["lastTransitionTime"])
    deferred = [message for _, reason, message in world.events() if reason == "ResizeDeferred"]
    assert len(deferred) == 2 and f'"error":"{pending()["message"]}"' in deferred[1]
    resize(world, "web", "1")
    world.run(1)
    assert resizes(world, "web") == {}


def test_a_deferred_resize_names_what_is_in_use_after_other_pods_have_come_or_grown() -> None:
    def message() -> str:
        world.run(10)
        return next(each["message"] for each in world.status()["conditions"] if each["type"] == "PodResizePending")

    world = world_of(web={"resources": amounts("1")}, other={"resources": amounts("1")})
    resize(world, "web", "4")
    assert "used: 1000" in message()
    world.place(pod("new", containers=[container(resources=amounts("500m"))]))
    assert "used: 1500" in message()
    resize(world, "other", "2")
    assert "used: 2500" in message()


def test_a_resize_is_in_progress_until_its_container_has_stopped() -> None:
    world = World(images=IMAGES)
    world.place(pod(annotations={"kubesim.dev/stop-delay": "10s"}, containers=[container(resources=amounts("1"), resizePolicy=CPU)]))
    world.run(5)
    resize(world, "web", "2")
    world.run(8)
    assert list(resizes(world, "web")) == ["PodResizeInProgress"]
    world.run(5)
    assert (resizes(world, "web"), cpus(world, "web")) == ({}, ("2", "2", 1))
