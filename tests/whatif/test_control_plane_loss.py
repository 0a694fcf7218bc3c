"""An outage that stops the control plane."""

import pytest

from kubesim import whatif
from kubesim.whatif.outages import stops_control_plane
from tests.snapshot import objects
from tests.whatif.dumps import ZONE, app, load, node, pod, spec
from tests.whatif.small_clusters import running

MASTER = {"node-role.kubernetes.io/control-plane": ""}


@pytest.mark.slow
@pytest.mark.parametrize(("has_etcd", "stopping"), [(True, ["east"]), (False, [])])
def test_an_outage_that_takes_the_quorum_of_etcd_ranks_worst(has_etcd, stopping):
    masters = [node("m1", MASTER), node("m2", MASTER), node("m3", MASTER | {ZONE: "west"})]
    etcd = [pod(f"etcd-m{index}", f"m{index}", spec("100m"), owner=each) for index, each in enumerate(masters, 1) if has_etcd]
    cluster = load(*masters, *etcd, *app("web", ["m1", "m3"], spec()), *app("solo", ["m3"], spec()))
    answer = whatif.outage(cluster, each="zone")
    assert [each.name for each in answer.scenarios if each.stops_control_plane] == stopping
    assert (answer.single_points_of_failure, "control plane stops" in str(answer)) == ([*stopping, "west"], has_etcd)


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "is_harmful"), [("ab", False), ("am", True)])
def test_the_last_control_plane_node_is_harmful_if_pods_need_replacing(nodes, is_harmful):
    answer = whatif.outage(load(node("m", MASTER), node("a"), node("b"), *app("web", nodes, spec())), "m")
    assert (answer.harmful, "control plane stops" in str(answer)) == (is_harmful, True)


@pytest.mark.parametrize(("members", "lost", "stops"), [(3, 1, False), (3, 2, True), (4, 1, False), (4, 2, True), (2, 1, True)])
def test_etcd_needs_more_than_half_of_its_members(members, lost, stops):
    roles = {"node-role.kubernetes.io/etcd": "true", "node-role.kubernetes.io/control-plane": "true"}
    cluster = running([objects.node(name, labels=roles) for name in "abcd"[:members]])
    assert stops_control_plane(cluster, list("abcd"[:lost])) == stops
