"""Any three settings of a workload meet in the lifecycles of the short suite. A check is useless if no case reaches its branch.

The lifecycles differ with each seed of hypothesis. So the claim is about how often the settings meet, and not about one run.
Likewise, each field that an update may change has its round trips.
"""

from collections import Counter
from itertools import combinations

import pytest

from kubesim.api import schema
from kubesim.testing.generate.lifecycles import lifecycle
from tests.property.controllers.convergence_inputs import lifecycle_count
from tests.property.controllers.further_themes import EXTENDED_THEMES
from tests.property.controllers.round_trips import TRIP_THEMES

SAMPLE_SIZE = 200
MISS_MAX = 0.05  # the chance that a run of the short suite lacks a given triple
HISTORY = {"minReadySeconds", "revisionHistoryLimit"}
SETTINGS = {
    "Deployment": {*HISTORY, "strategy", "progressDeadlineSeconds"},
    "DaemonSet": {*HISTORY, "updateStrategy"},
    "StatefulSet": {
        *HISTORY, "updateStrategy", "ordinals", "persistentVolumeClaimRetentionPolicy", "podManagementPolicy", "volumeClaimTemplates",
    },
    "Job": {
        "parallelism", "completions", "completionMode", "activeDeadlineSeconds", "ttlSecondsAfterFinished", "backoffLimit",
        "backoffLimitPerIndex", "maxFailedIndexes", "podReplacementPolicy", "podFailurePolicy", "successPolicy",
    },
    "CronJob": {"concurrencyPolicy", "startingDeadlineSeconds", "successfulJobsHistoryLimit", "failedJobsHistoryLimit", "timeZone"},
}  # fmt: skip
# Every workload has these, or the steps change them all the time.
OTHER_FIELDS = {"selector", "template", "replicas", "serviceName", "schedule", "jobTemplate", "suspend"}
WITHOUT_EFFECT = {"minReadySeconds": 0, "ordinals": {"start": 0}, "podManagementPolicy": "OrderedReady", "concurrencyPolicy": "Allow"}
# An update cannot change these. Every other field of a workload's spec needs a round trip.
IMMUTABLE_FIELDS = {
    "Deployment": {"selector"},
    "ReplicaSet": {"selector"},
    "ReplicationController": set(),
    "DaemonSet": {"selector"},
    "StatefulSet": {"selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates"},
    "Job": {
        "selector", "manualSelector", "completionMode", "backoffLimitPerIndex", "managedBy", "podFailurePolicy", "successPolicy",
    },
    "CronJob": set(),
    "PodDisruptionBudget": set(),
    "HorizontalPodAutoscaler": set(),
}  # fmt: skip
UNREAD_FIELDS = {"scheduling"}  # behind feature gates that kubesim does not model


def settings_of(spec):
    return {name for name, value in spec.items() if value is not None and value != WITHOUT_EFFECT.get(name)} - OTHER_FIELDS


@pytest.mark.parametrize("theme", SETTINGS)
def test_any_three_settings_of_a_workload_meet(theme):
    counts = Counter()
    for seed in range(SAMPLE_SIZE):
        [main_object] = lifecycle(theme, seed, 0, EXTENDED_THEMES)[1].arguments
        settings = settings_of(main_object["spec"])
        assert settings <= SETTINGS[theme], "add the new field to SETTINGS"
        counts.update(combinations(sorted(settings), 3))

    triples = combinations(sorted(SETTINGS[theme]), 3)
    misses = {each: (1 - counts[each] / SAMPLE_SIZE) ** lifecycle_count(theme) for each in triples}
    assert {each: round(miss, 2) for each, miss in misses.items() if miss > MISS_MAX} == {}


@pytest.mark.parametrize("kind", IMMUTABLE_FIELDS)
def test_each_mutable_field_has_a_round_trip(kind):
    theme = TRIP_THEMES[kind]
    group, _, version = theme.objects[0]["apiVersion"].rpartition("/")
    spec = schema.definition(schema.field_at(schema.name_of(group, version, kind), ("spec",)).ref)
    edited = {trip.path.split(".")[1] for trip in theme.trips if not trip.target}
    assert edited == spec.fields.keys() - IMMUTABLE_FIELDS[kind] - UNREAD_FIELDS, "add a Trip in round_trips.py"
