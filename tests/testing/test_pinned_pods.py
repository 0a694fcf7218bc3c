"""A Pod that is created with a node need not fit there. The rule ``no-overcommit`` then checks its kubelet, and not the creation."""

import pytest

from kubesim.apiserver.requests import bind
from kubesim.testing import builders
from tests.property.controllers.write_checks import CheckedMachine


class OneNode(CheckedMachine):
    nodes = 1


def phases(machine):
    return {pod["metadata"]["name"]: pod["status"]["phase"] for pod in machine.cluster.run_until_converged().list("Pod")}


def test_a_pod_may_name_a_full_node():
    machine = OneNode()
    machine.cluster.apply(builders.pod("big", cpu="7900m"))
    machine.pass_time("10s")
    machine.cluster.apply(builders.pod("pinned", cpu="200m", nodeName="node-1"), builders.pod("small", cpu="10m"))
    assert phases(machine) == {"big": "Running", "pinned": "Failed", "small": "Running"}
    machine.teardown()


@pytest.mark.parametrize("is_pinned_first", [True, False])
def test_a_binding_must_leave_room_only_for_a_pinned_pod_that_the_scheduler_has_seen(is_pinned_first):
    machine = OneNode()
    pods = [builders.pod("pinned", cpu="5", nodeName="node-1"), builders.pod("bound", cpu="5", schedulerName="other")]
    for pod in pods if is_pinned_first else reversed(pods):
        machine.cluster.apply(pod)
    machine.pass_time("10s")
    binding = bind("default", "bound", machine.cluster.get("Pod", "bound")["metadata"]["uid"], "node-1")
    if is_pinned_first:
        with pytest.raises(AssertionError, match="C1: Pod default/bound overcommits node-1"):
            machine.cluster.apiserver.call(binding)
    else:
        machine.cluster.apiserver.call(binding)
        assert phases(machine) == {"pinned": "Running", "bound": "Failed"}


def test_the_admission_of_a_pinned_pod_without_room_is_found():
    machine = OneNode()
    machine.cluster.apply(builders.pod("big", cpu="7900m"))
    machine.pass_time("10s")
    machine.cluster.apply(builders.pod("pinned", cpu="200m", nodeName="node-1"))
    with pytest.raises(AssertionError, match="C1: Pod default/pinned overcommits node-1"):
        machine.cluster.patch("Pod", "pinned", {"status": {"startTime": "2026-01-01T00:00:10Z"}}, subresource="status")
