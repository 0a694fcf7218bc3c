"""explore reports all findings in one run, selects faults, accepts known findings, and gives the same result on workers."""

import pickle

import pytest

from kubesim.testing import explore
from tests.testing.controllers.kit import for_site, make, site, story, tolerating, violation

NAMES = ["end-state/ConfigMap-missing/create-configmaps", "end-state/Secret-missing/create-secrets"]
ERRORS = {"faults": "internal-error", "budget": 2}


@for_site
def swallows_errors(client, obj):
    for kind in ("ConfigMap", "Secret"):
        with tolerating(409, 500):
            client.create(make(kind, obj["metadata"]["name"], obj))


SCENARIO = story(swallows_errors, site("blog"), site("shop"))


@pytest.fixture(scope="module")
def found():
    return violation(SCENARIO, keep_going=True, **ERRORS)


@pytest.mark.slow
def test_findings_are_grouped_by_cause_and_each_replays(found):
    assert [each.name for each in pickle.loads(pickle.dumps(found)).findings] == NAMES
    assert found.coverage.failed == dict.fromkeys(NAMES, 2) and str(found).startswith("2 finding(s) in 4 runs")
    for each in found.findings:
        assert each.replay in str(found) and violation(SCENARIO, replay=each.replay).name == each.name


@pytest.mark.slow
def test_workers_give_the_same_report(found):
    assert str(violation(SCENARIO, keep_going=True, workers=2, **ERRORS)) == str(found)


def test_an_accepted_finding_hides_no_other():
    assert violation(SCENARIO, accept=NAMES[0], **ERRORS).name == NAMES[1]
    assert explore(SCENARIO, accept=[NAMES[0], "end-state/Secret-*"], **ERRORS).accepted == dict.fromkeys(NAMES, 2)


def test_an_accepted_finding_that_is_gone_is_named():
    assert list(explore(story(swallows_errors), accept=[*NAMES, "leak"], budget=0).warnings) == ["not-found/leak"]


def test_faults_are_selected_and_skipped():
    covered = explore(SCENARIO, faults=["crash-*:create:secrets", "internal-error"], skip_faults=["internal-error", "*-after"], budget=0)
    assert covered.faults == {"crash-before": 2} and covered.excluded > 0


@pytest.mark.parametrize(
    ("options", "message"),
    [({"faults": "crsh"}, "the kind 'crsh'"), ({"skip_faults": "*:post"}, "the verb 'post'"), ({"faults": "*:*:jobs"}, "nothing to try"),
     ({"faults": "a:b:c:d"}, "kind:verb:resource"), ({"accept": [None]}, "accept has None"), ({"workers": 0}, "workers is 0")],
)  # fmt: skip
def test_bad_arguments(options, message):
    with pytest.raises(ValueError, match=message):
        explore(SCENARIO, **options)


@for_site
def deletes_duplicates(client, obj):
    found = client.list("ConfigMap", "default", "site=blog")
    if not found:
        client.create(make("ConfigMap", "blog-", obj))
    for each in found[1:]:
        client.delete("ConfigMap", each["metadata"]["name"], "default")


def test_a_duplicate_that_the_controller_deletes_again_is_a_warning():
    scenario, options = story(deletes_duplicates, owns=["ConfigMap"]), {"faults": ["lost-answer", "delay-event"], "budget": 0}
    [(name, text)] = explore(scenario, **options).warnings.items()
    assert name == "surplus/ConfigMap" and "deleted 1 ConfigMap" in text
    replay = text.rpartition("replay: ")[2].rstrip(")")
    assert (
        violation(scenario, lambda cluster: len(cluster.list("ConfigMap", "default", "site=blog")) < 2, replay=replay).oracle == "invariant"
    )
    assert not explore(scenario, ignore="ConfigMap", **options).warnings
