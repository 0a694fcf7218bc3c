"""In every question, the replacement of a Pod that cannot pull its image fails too."""

import pytest

from kubesim import Cluster, whatif
from tests.snapshot.objects import deployment, placements
from tests.whatif.dumps import HOST, warns
from tests.whatif.test_preflight_assumptions import dump_after, with_container

pytestmark = pytest.mark.slow


def workload(kind, image="web:1"):
    return with_container(deployment("web", 3, kind), image=image)


def updated(kind, image):
    return Cluster.from_snapshot(dump_after(workload(kind), workload(kind, image)))


@pytest.mark.parametrize(("image", "ready"), [("web:typo", 2), ("web:2", 3)])
def test_drain_and_preflight_agree_on_a_member_of_a_stateful_set(image, ready):
    cluster = updated("StatefulSet", image)
    drained = whatif.drain(cluster, placements(cluster)["web-2"])
    assert drained.readiness["default/StatefulSet/web"].after == ready
    assert drained.harmful == whatif.preflight(cluster).harmful == warns(drained, image) == (ready < 3)
    assert not warns(drained, "replacements become ready")


def test_outage_capacity_and_plan_do_not_heal_an_image():
    broken = workload("Deployment", "web:typo")
    cluster = Cluster.from_snapshot(dump_after(broken))
    (scenario,) = whatif.outage(cluster, "node-1").scenarios
    assert scenario.readiness["default/Deployment/web"].after == 0
    assert whatif.capacity(cluster, broken, limit=2).fits == 0
    assert whatif.capacity(cluster, workload("Deployment"), limit=2).fits == 2
    assert "web:typo" in str(whatif.plan(cluster, pools=[{"name": "all", "price": 1, "selector": HOST}]).as_dict())


def test_an_image_that_only_some_pods_cannot_pull_is_a_condition_of_a_drain():
    objects = dump_after(workload("Deployment"))
    unlucky = next(each for each in objects if each["kind"] == "Pod")
    unlucky["status"]["containerStatuses"][0] |= {"ready": False, "state": {"waiting": {"reason": "ImagePullBackOff"}}}
    answer = whatif.drain(Cluster.from_snapshot(objects), "node-1")
    assert (answer.harmful, list(answer.unchecked)) == (False, ["image web:1"])
