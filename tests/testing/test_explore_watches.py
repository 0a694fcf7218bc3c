"""explore finds a missing watch the right way round, lets a crash last until any deletion, and excuses the choice of a node."""

import pytest

from kubesim.testing import explore
from kubesim.testing.exploration.exemptions.placement import Placement, without_placement
from kubesim.testing.search.difference import FieldChange
from tests.testing.controllers import kit
from tests.testing.controllers.kit import delete, ensure, for_site, make, site, story, tolerating, violation

CHILDREN = {"faults": "*-child", "budget": 0}


@for_site
def repairs(client, obj):
    child = ensure(client, make("ConfigMap", "blog", obj, data={"a": "1"}))
    if child["data"] != {"a": "1"}:
        client.update({**child, "data": {"a": "1"}})


@pytest.mark.parametrize("steps", [[site()], [site(), site(a=1), delete]])
@pytest.mark.slow
def test_a_dropped_watch_is_found_without_a_tailored_scenario(steps):
    found = violation(story(repairs, *steps), keep_going=True, **CHILDREN)
    assert found.coverage.failed == {"missing-watch/ConfigMap/default/blog": 3}
    assert violation(story(repairs, *steps), replay=found.replay).name == found.name
    covered = explore(story(repairs, *steps, owns=["ConfigMap"]), **CHILDREN)
    assert covered.passed == 4 and "drift" not in covered.unchecked


def test_a_child_that_is_never_repaired_is_named_as_not_checked():
    @for_site
    def creates_once(client, obj):
        if "status" not in obj:
            ensure(client, make("Secret", "blog", obj))
            kit.set_status(client, obj, done=True)

    assert "Secret" in explore(story(creates_once), **CHILDREN).unchecked["drift"]
    deleted = story(creates_once, site(), lambda cluster: cluster.delete("Secret", "blog"))
    assert "Secret" in explore(deleted, replay="v1:0").unchecked["drift"]


def test_a_child_that_the_scenario_sees_repaired_counts_as_checked():
    deleted = story(repairs, site(), lambda cluster: cluster.delete("ConfigMap", "blog"), owns=["ConfigMap"])
    assert "drift" not in explore(deleted, replay="v1:0").unchecked


@pytest.mark.slow
def test_a_restart_that_repairs_the_run_without_faults_is_reported_the_right_way_round():
    scenario = story(repairs, site(), lambda cluster: cluster.delete("ConfigMap", "blog"))
    found = violation(scenario, faults="restart")
    assert found.name == "missing-watch/ConfigMap/default/blog" and "expected 1, found 0" in str(found)


@pytest.mark.slow
@pytest.mark.parametrize("faults", ["restart", "delete-child"])
def test_accepting_end_states_does_not_hide_a_missing_watch(faults):
    steps = [site(), lambda cluster: cluster.delete("ConfigMap", "blog")] if faults == "restart" else [site()]
    scenario = story(repairs, *steps)
    found = violation(scenario, accept=["end-state"], faults=faults, budget=0)
    assert found.name == "missing-watch/ConfigMap/default/blog"
    assert found.name in explore(scenario, accept=["missing-watch"], faults=faults, budget=0).accepted


@pytest.mark.slow
def test_a_crash_lasts_until_the_deletion_through_an_edit_and_a_wait():
    @for_site
    def reconcile(client, obj):
        if kit.is_deleted(obj):
            with tolerating(404):
                client.delete("ConfigMap", "space")
            return kit.set_finalizers(client, obj)
        ensure(client, make("ConfigMap", "space"))
        return kit.set_status(client, kit.set_finalizers(client, obj, kit.FINALIZER), phase="Ready")

    scenario = story(reconcile, site(), lambda cluster: cluster.run_until("Site blog Ready"), site(a=1), delete)
    assert violation(scenario, faults="crash-after:create").name == "end-state/ConfigMap/default/space/extra"


@pytest.mark.parametrize(
    ("changes", "is_excused"),
    [
        ([("status.node", ("node-1",), ("node-2",))], True),
        ([("status.url", ("http://node-1:80",), ("http://node-2:80",))], True),
        ([("status.pods.node-1", (1,), ()), ("status.pods.node-2", (), (1,))], True),
        ([("status.url", ("http://node-1:80",), ("http://node-2:81",))], False),
        ([("status.node", ("node-1",), ("node-3",))], False),  # its Pod has left that node
        ([("status.node", ("node-1",), ())], False),
    ],
)
def test_only_a_current_copy_of_a_pods_node_is_excused(changes, is_excused):
    expected, found = Placement({"node-1"}, {"node-1"}), Placement({"node-2", "node-3"}, {"node-2"})
    changes = [FieldChange(*each) for each in changes]
    assert without_placement(changes, expected, found) == ([] if is_excused else changes)
