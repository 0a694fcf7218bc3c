"""Jobs and CronJobs by table: a good one, what is changed of it, and what a server says (pkg/apis/batch/validation/validation.go)."""

import pytest

from kubesim.api.kinds import KINDS
from kubesim.api.kinds.parts.validation import status_errors
from tests.api.specimens import Object, change_errors, create_errors, created, spoiled

ONLY_INDEXED = "requires indexed completion mode"
INDEXED: Object = {"spec.completionMode": "Indexed", "spec.completions": 5}
RULE = "spec.successPolicy.rules[0]"
MANY = "when completions are above 100000 and used with backoff limit per index"
CHOICES = '"Count" "FailIndex" "FailJob" "Ignore"'


def indexes(text: str, **rule: int) -> Object:
    """An Indexed Job with a rule of its success."""
    return {**INDEXED, "spec.successPolicy": {"rules": [{"succeededIndexes": text, **rule}]}}


JOBS: list[tuple[Object, list[str]]] = [
    ({"spec.backoffLimitPerIndex": 1}, [f"spec.backoffLimitPerIndex: Invalid value: 1: {ONLY_INDEXED}"]),
    (
        {"spec.maxFailedIndexes": -1},
        [
            "spec.maxFailedIndexes: Invalid value: -1: must be greater than or equal to 0",
            "spec.backoffLimitPerIndex: Required value: when maxFailedIndexes is specified",
            f"spec.maxFailedIndexes: Invalid value: -1: {ONLY_INDEXED}",
        ],
    ),
    (
        {**INDEXED, "spec.backoffLimitPerIndex": 1, "spec.maxFailedIndexes": 6},
        ["spec.maxFailedIndexes: Invalid value: 6: must be less than or equal to completions"],
    ),
    (
        {"spec.completionMode": "Indexed", "spec.completions": 100_001, "spec.backoffLimitPerIndex": 1, "spec.parallelism": 10_001},
        [
            "spec.maxFailedIndexes: Required value: must be specified when completions is above 100000",
            f"spec.parallelism: Invalid value: 10001: must be less than or equal to 10000 {MANY}",
        ],
    ),
    ({"spec.managedBy": "x"}, ['spec.managedBy: Invalid value: "x": must be a domain-prefixed path (such as "acme.io/foo")']),
    ({"spec.managedBy": "a.io/" + "x" * 60}, ["spec.managedBy: Too long: may not be more than 63 bytes"]),
    (
        {"spec.successPolicy": {"rules": [{"succeededCount": 1}]}},
        [f'spec.successPolicy: Invalid value: {{"Rules":[{{"SucceededIndexes":null,"SucceededCount":1}}]}}: {ONLY_INDEXED}'],
    ),
    (
        {**INDEXED, "spec.successPolicy": {"rules": []}},
        ["spec.successPolicy.rules: Required value: at least one rules must be specified when the successPolicy is specified"],
    ),
    (
        {**INDEXED, "spec.successPolicy": {"rules": [{}]}},
        [f"{RULE}: Required value: at least one of succeededCount or succeededIndexes must be specified"],
    ),
    (indexes("0,2-4", succeededCount=4), []),
    (
        indexes("0,2", succeededCount=6),
        [
            f"{RULE}.succeededCount: Invalid value: 6: must be less than or equal to 5 (the number of specified completions)",
            f"{RULE}.succeededCount: Invalid value: 6: must be less than or equal to 2 "
            "(the number of indexes in the specified succeededIndexes field)",
        ],
    ),
    *(
        (indexes(text), [f'{RULE}.succeededIndexes: Invalid value: "{text}": error parsing succeededIndexes: {problem}'])
        for text, problem in (
            ("0,5", 'too large index: "5"'),
            ("2,1", "non-increasing order, previous: 2, current: 1"),
            ("3-3", "non-increasing order, previous: 3, current: 3"),
            ("a", 'cannot convert string to integer for index: "a"'),
            (
                "1-2-3",
                "the fragment \"1-2-3\" violates the requirement that an index interval can have at most two parts separated by '-'",
            ),
        )
    ),
    (
        {"spec.podFailurePolicy": {"rules": [{"onExitCodes": {"containerName": "x", "values": [2, 1]}}]}},
        [
            f"spec.podFailurePolicy.rules[0].action: Required value: valid values: [{CHOICES}]",
            'spec.podFailurePolicy.rules[0].onExitCodes.operator: Required value: valid values: ["In" "NotIn"]',
            'spec.podFailurePolicy.rules[0].onExitCodes.containerName: Invalid value: "x": '
            "must be one of the container or initContainer names in the pod template",
            "spec.podFailurePolicy.rules[0].onExitCodes.values: Invalid value: [2,1]: must be ordered",
        ],
    ),
    (
        {"spec.template.metadata.labels": {"job-name": "y"}, "metadata.labels": {"a": "b"}},
        [
            "spec.template.metadata.labels[job-name]: Invalid value: "
            '{"batch.kubernetes.io/controller-uid":"u1","batch.kubernetes.io/job-name":"x","controller-uid":"u1","job-name":"y"}: '
            "must be 'x'"
        ],
    ),
    (
        {**INDEXED, "metadata.name": "a.b"},
        ['metadata.name: Invalid value: "a.b": will not able to create pod with invalid DNS label: a.b-4'],
    ),
]


@pytest.mark.parametrize(("changes", "expected"), JOBS, ids=str)
def test_jobs(changes: Object, expected: list[str]) -> None:
    assert create_errors("jobs.batch", changes) == expected


JOB = "spec.jobTemplate.spec"
CRON_JOBS: list[tuple[Object, list[str]]] = [
    ({"spec.timeZone": "Europe/Oslo"}, []),
    ({"spec.timeZone": "Mars/City"}, ['spec.timeZone: Invalid value: "Mars/City": unknown time zone Mars/City']),
    ({"spec.timeZone": "a//b"}, ['spec.timeZone: Invalid value: "a//b": unknown time zone a//b']),
    (
        {f"{JOB}.selector": {"matchLabels": {"a": "b"}}, f"{JOB}.manualSelector": True},
        [
            f'{JOB}.selector: Invalid value: {{"matchLabels":{{"a":"b"}}}}: `selector` will be auto-generated',
            f'{JOB}.manualSelector: Unsupported value: true: supported values: "nil", "false"',
        ],
    ),
]


@pytest.mark.parametrize(("changes", "expected"), CRON_JOBS, ids=str)
def test_cron_jobs(changes: Object, expected: list[str]) -> None:
    assert create_errors("cronjobs.batch", changes) == expected


SUSPENDED: Object = {"spec.suspend": True}
UPDATES: list[tuple[Object, Object, list[str]]] = [
    (SUSPENDED, {"spec.template.spec.nodeSelector": {"a": "b"}, "spec.template.spec.containers.0.resources.limits": {"cpu": "1"}}, []),
    (SUSPENDED, {"spec.template.spec.containers.0.image": "new"}, ["spec.template.spec"]),
    ({}, {"spec.template.spec.nodeSelector": {"a": "b"}}, ["spec.template"]),
    (INDEXED, {"spec.completions": 7}, ["spec.completions"]),
    (INDEXED, {"spec.completions": 7, "spec.parallelism": 7}, []),
]


@pytest.mark.parametrize(("before", "changes", "fields"), UPDATES, ids=str)
def test_changes_of_a_job(before: Object, changes: Object, fields: list[str]) -> None:
    assert [text.partition(":")[0] for text in change_errors("jobs.batch", changes, before)] == fields


def conditions(*types: str) -> list[Object]:
    """Conditions that are true."""
    return [{"type": type_, "status": "True"} for type_ in types]


START, END = "2026-01-01T00:00:00Z", "2026-01-01T00:01:00Z"
DONE: Object = {
    "status.startTime": START,
    "status.completionTime": END,
    "status.succeeded": 1,
    "status.conditions": conditions("SuccessCriteriaMet", "Complete"),
}
STATUSES: list[tuple[Object, Object, list[str]]] = [
    ({}, DONE, []),
    (
        {},
        {"status.conditions": conditions("Complete")},
        [
            "status.conditions: Invalid value: cannot set Complete=True condition without the SuccessCriteriaMet=true condition",
            "status.completionTime: Required value: completionTime is required for Complete jobs",
            "status.startTime: Required value: startTime is required for finished job",
        ],
    ),
    (
        {},
        {"status.startTime": START, "status.conditions": conditions("Failed")},
        ["status.conditions: Invalid value: cannot set Failed=True condition without the FailureTarget=true condition"],
    ),
    (
        {},
        {**DONE, "status.startTime": END, "status.completionTime": START, "status.active": 1},
        [
            f'status.completionTime: Invalid value: "{START}": completionTime cannot be set before startTime',
            "status.active: Invalid value: 1: active>0 is invalid for finished job",
        ],
    ),
    ({}, {"status.active": 1, "status.ready": 2}, ["status.ready: Invalid value: 2: cannot set more ready pods than active"]),
    (
        {},
        {"status.completedIndexes": "0"},
        ['status.completedIndexes: Invalid value: "0": cannot set non-empty completedIndexes when non-indexed completion mode'],
    ),
    (
        DONE,
        {"status.succeeded": 0, "status.startTime": END},
        [
            "status.succeeded: Invalid value: 0: cannot decrease the succeeded counter",
            f'status.startTime: Invalid value: "{END}": field is immutable for unsuspended job once set',
        ],
    ),
    (
        {},
        {"status.uncountedTerminatedPods": {"succeeded": ["a", ""], "failed": ["a"]}},
        [
            'status.uncountedTerminatedPods.succeeded[1]: Invalid value: "": must not be empty',
            'status.uncountedTerminatedPods.failed[0]: Duplicate value: "a"',
        ],
    ),
]


@pytest.mark.parametrize(("before", "changes", "expected"), STATUSES, ids=str)
def test_reports_of_a_job(before: Object, changes: Object, expected: list[str]) -> None:
    old = spoiled(created("jobs.batch"), before)
    new = spoiled(old, changes)
    assert [f"{error.field}: {error.message}" for error in status_errors(KINDS.by_resource("jobs.batch"), new, old)] == expected
