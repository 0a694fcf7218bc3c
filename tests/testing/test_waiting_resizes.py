"""A resize of a Pod or of a claim that has to wait breaks no rule, and one that is wrongly granted or left out does."""

import pytest

from kubesim.controllers.csi_resizer import CsiResizer
from kubesim.controllers.manager.contract import DONE
from kubesim.kubelet import resizing
from kubesim.testing import builders, invariants
from tests.cluster.test_storage import claim, driver, user
from tests.property.controllers.write_checks import CheckedMachine

pytestmark = pytest.mark.slow


class OneNode(CheckedMachine):
    nodes = 1  # with 8 CPUs
    changes_nodes = False


def machine_with_full_node(field="containers", cpu="1"):
    """Return a machine whose node has 1 CPU left, or more. The Pod ``a`` has a further container ``extra``, in this field of its spec."""
    machine = OneNode()
    pod = builders.pod("a", cpu="3")
    extra = {"name": "extra", "image": "extra:1", "resources": {"requests": {"cpu": cpu}} if cpu else {}}
    if field == "initContainers":
        extra["restartPolicy"] = "Always"
    pod["spec"].setdefault(field, []).append(extra)
    machine.cluster.apply(pod, builders.pod("b", cpu="3"))
    machine.pass_time("30s")
    return machine


def grow_pod(machine, field="containers"):
    patch = {"spec": {field: [{"name": "extra", "resources": {"requests": {"cpu": "4"}}}]}}
    machine.cluster.patch("Pod", "a", patch, subresource="resize")
    machine.pass_time("5s")


@pytest.mark.parametrize("field", ["containers", "initContainers"])
@pytest.mark.parametrize("cpu", ["1", ""], ids=["with a request", "without a request"])
@pytest.mark.parametrize("is_kubelet_away", [False, True])
def test_a_resize_that_is_not_allocated_takes_no_room(field, cpu, is_kubelet_away):
    machine = machine_with_full_node(field, cpu)
    if is_kubelet_away:
        machine.inject({"kind": "partition", "node": "node-1", "duration": "20s"})
    grow_pod(machine, field)
    machine.cluster.apply(builders.pod("c", cpu="0"))
    machine.pass_time("1s")
    assert machine.cluster.get("Pod", "c")["spec"]["nodeName"] == "node-1"
    assert invariants.overcommits(machine.cluster.objects) == []
    machine.teardown()


def test_a_kubelet_that_allocates_every_resize_breaks_c1(monkeypatch):
    monkeypatch.setattr(resizing, "check_resources", lambda *arguments: None)
    machine = machine_with_full_node()
    grow_pod(machine)
    with pytest.raises(AssertionError, match=r"overcommitted: cpu: 10\.0 of 8\.0"):
        machine.teardown()


def grow_claim(machine, *sizes):
    for size in sizes:
        machine.cluster.patch("PersistentVolumeClaim", "data", {"spec": {"resources": {"requests": {"storage": size}}}})
        machine.pass_time("1m")
    (volume,) = machine.cluster.list("PersistentVolume")
    return volume["spec"]["capacity"]["storage"]


def machine_with_unmounted_claim(keeps_finished_pod=False):
    machine = OneNode()
    pod = user()
    pod["spec"]["restartPolicy"] = "Never"
    pod["metadata"]["annotations"] = {"kubesim.dev/run-for": "5s"}
    machine.cluster.apply(driver(), claim(), pod)
    machine.pass_time("1m")
    if not keeps_finished_pod:
        machine.cluster.delete("Pod", "user")
    return machine


@pytest.mark.parametrize("keeps_finished_pod", [False, True])
def test_the_second_expansion_of_a_claim_waits_for_a_mount(keeps_finished_pod):
    machine = machine_with_unmounted_claim(keeps_finished_pod)
    assert grow_claim(machine, "2Gi", "5Gi") == "2Gi"
    machine.heal()
    machine.check_converged()
    machine.cluster.apply(user("next"))
    machine.heal()
    assert grow_claim(machine) == "5Gi"
    machine.teardown()


def test_a_resizer_that_skips_the_second_expansion_after_a_mount_breaks_v1(monkeypatch):
    machine = machine_with_unmounted_claim()
    grow_claim(machine, "2Gi", "5Gi")
    monkeypatch.setattr(CsiResizer, "reconcile", lambda *arguments: DONE)
    machine.cluster.apply(user("next"))
    with pytest.raises(AssertionError, match="is smaller than"):
        machine.teardown()
