"""A search warns of a Pod that cannot start, and of a spawned controller that an edit ends. Neither fails it."""

import time

import pytest

from kubesim.testing import builders, explore
from tests.testing.controllers import kit
from tests.testing.controllers.kit import delete, ensure, for_site, make, site, story, violation, without_runs

pytestmark = pytest.mark.slow

MOUNT = {"volumes": [{"name": "config", "configMap": {"name": "settings"}}]}
LONG_NAME = "operator/Site/default/blog/long-name"


def web(pod_fields, container_fields=None):
    deployment = builders.deployment("web", 2)
    pod = deployment["spec"]["template"]["spec"]
    pod.update(pod_fields)
    pod["containers"][0].update(container_fields or {})
    return deployment


def deploying(deployment):
    return for_site(lambda client, owner: ensure(client, make("Deployment", "web", owner, "apps/v1", spec=deployment["spec"])))


@pytest.mark.parametrize(
    ("deployment", "missing"),
    [
        (web(MOUNT), "ConfigMap/default/settings"),
        (web({}, {"envFrom": [{"secretRef": {"name": "key"}}]}), "Secret/default/key"),
        (web({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}), "PersistentVolumeClaim/default/data"),
    ],
)
@pytest.mark.parametrize("steps", [[site()], [site(), delete]], ids=["stays", "deleted"])
def test_a_pod_that_needs_what_nothing_creates_is_a_warning(deployment, missing, steps):
    covered = explore(story(deploying(deployment), *steps), faults="restart", budget=0)
    assert covered.passed == covered.runs
    assert list(covered.warnings) == [f"stuck-pod/{missing}"]
    assert "Pod default/web-*-* cannot start" in covered.warnings[f"stuck-pod/{missing}"]


@pytest.mark.parametrize(("key", "is_missing"), [("port", False), ("host", True)])
def test_a_pod_that_needs_a_missing_key_is_a_warning(key, is_missing):
    variable = {"name": "SETTING", "valueFrom": {"configMapKeyRef": {"name": "settings", "key": key}}}
    scenario = story(deploying(web({}, {"env": [variable]})), site(), make("ConfigMap", "settings", data={"port": "80"}))
    warnings = " ".join(without_runs(scenario).warnings.values())
    assert ("it needs the key host of ConfigMap default/settings" in warnings) if is_missing else not warnings


@pytest.mark.parametrize(
    "scenario",
    [
        story(deploying(web(MOUNT)), make("ConfigMap", "settings"), site()),
        story(deploying(web(MOUNT)), site(), make("ConfigMap", "settings"), delete),
        story(deploying(web({"volumes": [{"name": "config", "configMap": {"name": "settings", "optional": True}}]}))),
        story(for_site(lambda client, owner: ensure(client, make("ConfigMap", "page", owner))), web(MOUNT), site()),
    ],
    ids=["exists", "comes later", "optional", "the scenario's Pod"],
)
def test_other_pods_give_no_warning(scenario):
    assert not without_runs(scenario).warnings


def test_an_ignored_pod_gives_no_warning():
    assert not without_runs(story(deploying(web(MOUNT))), ignore="Pod").warnings


def spawning(page_of):
    """A scenario whose spawned controller makes a ConfigMap for each Site."""

    def controller(cluster):
        while True:
            for owner in cluster.list("Site"):
                cluster.apply(page_of(owner))
            time.sleep(30)

    def scenario(cluster):
        cluster.apply(kit.definition(), site(size=1, title="a"))
        cluster.spawn(controller, cluster)
        cluster.run_until_converged()

    return scenario


def long_label(owner):
    return make("ConfigMap", "page", owner, labels={"page": f"page-{kit.name_of(owner)}"}, data={"size": str(owner["spec"].get("size"))})


@pytest.mark.parametrize("edits", [True, "history"])
def test_a_history_that_ends_a_spawned_controller_is_a_warning(edits):
    warnings = explore(spawning(long_label), edits=edits).warnings
    assert list(warnings) == [LONG_NAME]
    assert "the spawned function controller ends with" in warnings[LONG_NAME]
    assert "no more than 63" in warnings[LONG_NAME]


def test_that_warning_can_be_accepted_and_replayed():
    scenario = spawning(long_label)
    text = explore(scenario, edits="history").warnings[LONG_NAME]
    assert violation(scenario, replay=text.rpartition("replay: ")[2].rstrip(")")).name == LONG_NAME
    assert not explore(scenario, edits="history", accept=LONG_NAME).warnings


def test_an_edit_that_ends_a_spawned_controller_is_a_warning():
    def page_of(owner):
        if owner["spec"].get("size", 1) != 1:
            raise RuntimeError("no such size")
        return make("ConfigMap", "page", owner, data={"title": owner["spec"].get("title", "")})

    warnings = explore(spawning(page_of), edits=["spec.size", "spec.title"]).warnings
    assert "the spawned function controller ends with RuntimeError: no such size" in warnings["operator/Site/blog/spec.size"]


def test_a_scenario_that_raises_for_another_name_gives_no_warning():
    def scenario(cluster):
        spawning(lambda owner: make("ConfigMap", "page", owner))(cluster)
        cluster.get("Site", "blog")
        cluster.apply(make("Secret", "later"))
        cluster.run_until_converged()

    covered = explore(scenario, edits="history")
    assert "the scenario raised" in covered.unchecked["skipped-histories"]
    assert not covered.warnings
