"""The record of an edit is no finding of either search. An ignored edit is one, and so is a record that a crash loses."""

import pytest

from kubesim.testing import explore
from tests.testing.controllers.kit import ensure, for_site, job, make, set_status, site, story, violation

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::kubesim.testing.InconclusiveWarning")]
MISSED_EDITS = {"faults": ["pause", "early-change", "crash"], "budget": 0}


def in_status(client, obj, page, old, new):
    set_status(client, obj, upgradedFrom=old)


def in_an_annotation(client, obj, page, old, new):
    page["metadata"]["annotations"]["upgraded-from"] = old


def as_a_count(client, obj, page, old, new):
    status = obj.get("status", {})
    if status.get("countedVersion") != new:
        set_status(client, obj, countedVersion=new, upgrades=status.get("upgrades", 0) + 1)


def as_a_count_on_the_child(client, obj, page, old, new):
    annotations = page["metadata"]["annotations"]
    annotations["upgrades"] = str(int(annotations["upgrades"]) + 1)


def as_a_count_in_data(client, obj, page, old, new):
    page["data"]["upgrades"] = str(int(page["data"]["upgrades"]) + 1)


def as_a_history(client, obj, page, old, new):
    history = obj.get("status", {}).get("history", [])
    if new not in [each["to"] for each in history]:
        set_status(client, obj, history=[*history, {"from": old, "to": new}])


def as_a_job(client, obj, page, old, new):
    ensure(client, job(f"migrate-{old.lower()}-to-{new}", obj))


RECORDS = [in_status, in_an_annotation, as_a_count, as_a_count_on_the_child, as_a_count_in_data, as_a_history, as_a_job]


def upgrades(record, versions="123", is_late=False, also=lambda client, obj: None, **options):
    @for_site
    def reconcile(client, obj):
        new = obj["spec"].get("version", "0")
        wanted = make("ConfigMap", "page", obj, data={"version": new, "upgrades": "0"})
        wanted["metadata"]["annotations"] = {"upgrades": "0"}
        page = ensure(client, wanted)
        old = page["data"]["version"]
        if old != new:
            if not is_late:
                record(client, obj, page, old, new)
            client.update({**page, "data": page["data"] | {"version": new}})
            if is_late:
                record(client, obj, page, old, new)
        also(client, obj)

    return story(reconcile, *(site(version=each) for each in versions), owns=["ConfigMap"], **options)


@pytest.mark.parametrize("record", RECORDS)
def test_a_record_passes_both_searches(record):
    assert explore(upgrades(record), edits="spec.version").passed
    coverage = explore(upgrades(record), **MISSED_EDITS)
    assert coverage.passed == coverage.runs
    assert [name for name in coverage.warnings if name.startswith("edit/")]


def test_a_record_passes_if_the_steps_are_shorter_than_the_fault():
    assert explore(upgrades(as_a_count, pause="10s"), faults=["crash", "coalesce-events"], budget=0).passed


@pytest.mark.parametrize("wait", ["assert", "run_until"])
def test_a_scenario_may_rely_on_the_record(wait):
    def has_record(cluster):
        return cluster.get("Site", "blog").get("status") == {"upgradedFrom": "1"}

    def scenario(cluster):
        upgrades(in_status, "12")(cluster)
        if wait == "run_until":
            cluster.run_until(has_record)
        assert has_record(cluster)

    coverage = explore(scenario, faults=["pause", "restart"], budget=0)
    assert coverage.inconclusive == coverage.faults["pause"] == 1


@pytest.mark.parametrize("pause", [None, "1m"])
@pytest.mark.parametrize("record", [in_status, as_a_count, as_a_job])
def test_a_record_that_a_crash_loses_is_a_finding(record, pause):
    assert violation(upgrades(record, is_late=True, pause=pause), faults="crash-after", budget=0).oracle == "end-state"


def test_an_ignored_edit_beside_a_record_is_a_finding():
    def report_once(client, obj):
        set_status(client, obj, version=obj.get("status", {}).get("version", obj["spec"]["version"]))

    found = violation(upgrades(in_an_annotation, also=report_once), **MISSED_EDITS)
    assert [path for each in found.differences for path in each.paths] == ["status.version"]


def test_a_number_that_ignores_the_edit_is_no_count():
    def label_once(client, obj):
        ensure(client, make("Secret", "key", obj, labels={"version": obj["spec"].get("version", "0")}))

    assert violation(upgrades(in_status, "21", also=label_once), edits="spec.version").name.startswith("edit/Secret")


def test_an_entry_that_ignores_the_edit_is_no_count():
    def write_once(client, obj):
        ensure(client, make("ConfigMap", "first", obj, data={"version": obj["spec"].get("version", "0")}))

    assert violation(upgrades(in_status, "21", also=write_once), edits="spec.version").name == "edit/ConfigMap/data"


def test_the_record_of_a_site_that_is_created_after_an_edit_passes():
    @for_site
    def reconcile(client, obj):
        seen = obj.get("status", {}).get("version", obj["spec"]["version"])
        record = {"upgradedFrom": seen} if seen != obj["spec"]["version"] else {}
        ensure(client, make("ConfigMap", obj["metadata"]["name"], obj))
        set_status(client, obj, version=obj["spec"]["version"], **record)

    steps = site(version="1"), site(version="1", size=2), site("shop", version="1"), site("shop", version="2")
    coverage = explore(story(reconcile, *steps), faults="pause", budget=0)
    assert coverage.passed == coverage.runs
    assert "edit/Site.status.upgradedFrom" in coverage.warnings


def test_the_job_of_the_old_spec_is_no_record():
    def build(client, obj):
        ensure(client, job(f"build-{obj['spec'].get('version')}", obj))

    assert violation(upgrades(in_status, also=build), edits="spec.version").name.startswith("edit/Job")
