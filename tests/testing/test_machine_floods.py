"""A machine fails as soon as a controller floods a kubelet with Pods that it rejects."""

import pytest

from kubesim import NotConverged
from kubesim.cluster.cluster import REJECTIONS_MAX
from kubesim.testing import builders
from tests.property.controllers.write_checks import CheckedMachine
from tests.testing.controllers.kit import cron_job

pytestmark = pytest.mark.slow

MISPLACED = {"nodeName": "node-1", "nodeSelector": {"disk": "none"}}


def machine_with(*objects):
    """Return a machine that fails with an AssertionError if it runs on in a flood."""
    machine = CheckedMachine()
    names = set()

    def count(change):
        names.add(change.object["metadata"]["name"])
        assert len(names) < 2 * REJECTIONS_MAX, "the flood goes on"

    machine.cluster.watch("Pod", count)
    machine.cluster.apply(*objects)
    return machine


@pytest.mark.parametrize("others", [[], [cron_job("backup", None)]], ids=["alone", "beside a CronJob"])
def test_a_flood_ends_the_wait_for_convergence(others):
    machine = machine_with(builders.deployment("web", 1, pod=MISPLACED), *others)
    with pytest.raises(NotConverged, match="creates Pods without end"):
        machine.teardown()


def machine_under_pressure(tolerations):
    machine = machine_with(builders.deployment("web", 3, pod={"tolerations": tolerations}))
    machine.pass_time("50s")
    machine.inject({"kind": "disk-pressure", "node": "node-1", "duration": "11s"})
    return machine


def test_a_flood_under_pressure_ends_a_pause():
    machine = machine_under_pressure([{"operator": "Exists"}])
    with pytest.raises(NotConverged, match=r"creates Pods without end.*DiskPressure"):
        machine.pass_time("6m")


def test_a_workload_that_leaves_a_node_under_pressure_passes():
    machine = machine_under_pressure([])
    machine.pass_time("6m")
    machine.teardown()
    assert machine.cluster.get("Deployment", "web")["status"]["availableReplicas"] == 3


def test_a_controller_of_the_user_may_be_the_one_that_floods():
    def replace_failed_pod(client, namespace, name):
        if not (parent := client.get("Secret", name, namespace)):
            return
        owner = {"apiVersion": "v1", "kind": "Secret", "name": name, "uid": parent["metadata"]["uid"], "controller": True}
        pods = client.list("Pod", namespace)
        for pod in pods:
            if pod["status"]["phase"] == "Failed":
                client.delete("Pod", pod["metadata"]["name"], namespace)
        if not pods:
            client.create(builders.pod(**MISPLACED) | {"metadata": {"generateName": "worker-", "ownerReferences": [owner]}})

    machine = machine_with({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "pool"}})
    machine.cluster.add_controller("Secret", replace_failed_pod, owns=["Pod"])
    with pytest.raises(NotConverged, match="Secret default/pool creates Pods without end"):
        machine.teardown()
