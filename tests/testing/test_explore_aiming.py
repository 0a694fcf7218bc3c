"""Second faults in the code of recovery, and changes of the scenario that come early."""

import pytest

from kubesim import ApiError
from kubesim.testing import explore
from tests.testing.controllers.kit import definition, ensure, for_site, job, make, set_status, site, story, violation, without_runs

pytestmark = pytest.mark.slow


@for_site
def undoes_under_a_marker(client, obj):
    try:
        ensure(client, make("Secret", "admin", obj))
    except ApiError:
        marker = client.create(make("ConfigMap", "undoing-", obj))
        client.delete("ConfigMap", marker["metadata"]["name"])
        raise


@for_site
def undoes_under_a_phase(client, obj):
    if obj.get("status", {}).get("phase") == "Undoing":
        return
    obj = set_status(client, obj, phase="Active")
    try:
        ensure(client, make("Secret", "admin", obj))
    except ApiError:
        obj = set_status(client, obj, phase="Undoing")
        set_status(client, obj, phase="Active")
        raise


@for_site
def tries_twice(client, obj):
    for _ in range(2):
        try:
            ensure(client, make("Secret", "admin", obj))
            return
        except ApiError:
            continue


@pytest.mark.parametrize("reconcile", [undoes_under_a_marker, undoes_under_a_phase, tries_twice])
def test_a_second_fault_follows_at_once(reconcile):
    found = violation(story(reconcile), faults=["internal-error", "crash-after"])
    assert len(found.faults) == 2
    assert found.run_number <= 8
    assert violation(story(reconcile), replay=found.replay).name == found.name


@pytest.mark.parametrize("budget", [0, 2])
def test_aimed_faults_count_against_a_budget_and_in_the_progress(budget):
    progress = []
    options = {"faults": "internal-error", "accept": "*", "progress": lambda *counts: progress.append(counts)}
    covered = explore(story(undoes_under_a_marker), budget=budget, **options)
    assert covered.combinations == budget
    assert progress[-1] == (covered.runs, covered.runs)


def test_aimed_faults_are_the_same_with_workers():
    scenario = story(undoes_under_a_marker, site(size=1), site(size=2))
    options = {"keep_going": True, "budget": 8}
    assert str(violation(scenario, workers=2, **options)) == str(violation(scenario, **options))


def builder(is_fixed):
    """When its Job has ended, the careless one reports the newest size, and not the one that it has built."""

    @for_site
    def reconcile(client, obj):
        status, size = obj.get("status", {}), obj["spec"]["size"]
        if building := status.get("building"):
            if ensure(client, job(f"build-{building}", obj))["status"].get("succeeded"):
                set_status(client, obj, building=0, built=building if is_fixed else size)
        elif status.get("built") != size:
            set_status(client, obj, building=size)

    return reconcile


@pytest.mark.parametrize("pause", [None, "5m"])
def test_an_edit_comes_while_the_last_one_is_at_work(pause):
    careless, fixed = (story(builder(each), site(size=1), site(size=2), owns=["Job"], pause=pause) for each in (False, True))
    found = violation(careless, faults="early-change")
    assert "build-2/missing" in found.name
    assert violation(careless, replay=found.replay).name == found.name
    covered = explore(fixed, faults="early-change")
    assert covered.passed == covered.runs


def is_built(cluster):
    return cluster.get("Site", "blog").get("status", {}).get("built")


def poll_until_built(cluster):
    while not is_built(cluster):
        cluster.run_for("2s")


@pytest.mark.parametrize("wait", [lambda cluster: cluster.run_until(is_built), poll_until_built])
def test_a_wait_for_a_condition_is_not_cut_short(wait):
    def create_and_wait(cluster):
        cluster.apply(site(size=1))
        wait(cluster)

    scenario = story(builder(is_fixed=False), create_and_wait, site(size=2), owns=["Job"])
    assert explore(scenario, faults=["early-change", "crash-after"], budget=0).has_verdict


def test_the_time_that_a_timer_needs_is_not_cut_short():
    @for_site
    def expires(client, obj):
        if obj["spec"]["size"] == 1:
            set_status(client, obj, is_expired=clusters[-1].virtual_seconds > 3000)
        return "1h"

    def create(cluster):
        clusters.append(cluster)
        cluster.apply(site(size=1))

    clusters = []
    scenario = story(expires, create, site(size=2), pause="2h")
    assert "early-change" not in without_runs(scenario).left


def test_an_edit_comes_while_the_controller_is_down():
    @for_site
    def trusts_its_status(client, obj):
        wanted, recorded = obj["spec"]["name"], obj.get("status", {}).get("name")
        ensure(client, make("ConfigMap", wanted, obj))
        if recorded not in (None, wanted) and client.get("ConfigMap", recorded):
            client.delete("ConfigMap", recorded)
        set_status(client, obj, name=wanted)

    steps = [{**site(), "spec": {"name": name}} for name in ("old", "new")]
    found = violation(story(trusts_its_status, *steps), faults="crash-after")
    assert "old/extra" in found.name
    assert [each.through for each in found.faults] == [1]


def test_a_kopf_operator_gets_early_changes():
    kopf = pytest.importorskip("kopf")

    def handlers():
        @kopf.on.create("sites")
        @kopf.on.update("sites")
        async def resize(spec, patch, retry, **_):
            if not retry:
                patch.status["size"] = spec["size"]
                raise kopf.TemporaryError("still at work", delay=20)

    def scenario(cluster):
        cluster.apply(definition())
        cluster.add_operator(handlers)
        for size in (1, 2):
            cluster.apply(site(size=size))
            cluster.run_until_converged()

    assert violation(scenario, faults="early-change").name == "end-state/Site/default/blog/status.size"
