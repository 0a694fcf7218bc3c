"""Reports of a status by table: what a good object had, what is reported, and what a server says (Validate...StatusUpdate)."""

import pytest

from kubesim.api.kinds import KINDS
from kubesim.api.kinds.parts.validation import status_errors
from tests.api.specimens import Object, created, spoiled

NEGATIVE = "must be greater than or equal to 0"
ADDRESS = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"
ABOVE = "cannot be greater than status.replicas"
BUDGET = "poddisruptionbudgets.policy"

ENDED: Object = {"containerStatuses": [{"name": "c", "state": {"terminated": {"exitCode": 0}}}]}
RUNNING: Object = {"containerStatuses": [{"name": "c", "state": {"running": {}}}]}

ROWS: list[tuple[str, Object, Object, list[str]]] = [
    ("deployments.apps", {}, {"replicas": 2, "readyReplicas": 2, "availableReplicas": 1}, []),
    (
        "deployments.apps",
        {},
        {"replicas": -1},
        [f"replicas: Invalid value: -1: {NEGATIVE}"]
        + [f"{name}Replicas: Invalid value: 0: {ABOVE}" for name in ("updated", "ready", "available")],
    ),
    ("deployments.apps", {"collisionCount": 2}, {"collisionCount": 1}, ["collisionCount: Invalid value: 1: cannot be decremented"]),
    (
        "replicasets.apps",
        {},
        {"replicas": 2, "readyReplicas": 1, "availableReplicas": 2},
        ["availableReplicas: Invalid value: 2: cannot be greater than readyReplicas"],
    ),
    ("statefulsets.apps", {}, {"replicas": 1, "currentReplicas": 2}, [f"currentReplicas: Invalid value: 2: {ABOVE}"]),
    ("daemonsets.apps", {}, {"numberReady": -1}, [f"numberReady: Invalid value: -1: {NEGATIVE}"]),
    ("horizontalpodautoscalers.autoscaling", {}, {"currentReplicas": -1}, [f"currentReplicas: Invalid value: -1: {NEGATIVE}"]),
    (
        "persistentvolumeclaims",
        {},
        {"capacity": {"storage": "-1"}},
        ["capacity[storage]: Invalid value: -1: must be a valid resource quantity"],
    ),
    (
        "flowschemas.flowcontrol.apiserver.k8s.io",
        {},
        {"conditions": [{"type": "A"}, {"type": "A"}, {}]},
        ['conditions[1].type: Duplicate value: "A"', "conditions[2].type: Required value"],
    ),
    (
        "volumeattachments.storage.k8s.io",
        {},
        {"attached": False, "attachError": {"message": "x" * 1025, "errorCode": -1}},
        [
            "attachError.message: Too long: may not be more than 1024 bytes",
            "attachError.errorCode: Invalid value: -1: must be between 0 and 2147483647, inclusive",
        ],
    ),
    ("pods", {}, {"podIPs": [{"ip": "10.0.0.1"}, {"ip": "fd00::1"}]}, []),
    (
        "pods",
        {},
        {"podIPs": [{"ip": "10.0.0.1"}, {"ip": "10.0.0.2"}]},
        ['podIPs: Invalid value: [{"IP":"10.0.0.1"},{"IP":"10.0.0.2"}]: may specify no more than one IP for each IP family'],
    ),
    ("pods", {}, {"hostIP": "10.0.0.256", "hostIPs": [{"ip": "10.0.0.256"}]}, [f'hostIPs[0]: Invalid value: "10.0.0.256": {ADDRESS}']),
    ("pods", ENDED, RUNNING, []),
    (
        "nodes",
        {},
        {"addresses": [{"type": "InternalIP", "address": "10.0.0.1"}] * 2},
        ['addresses[1]: Duplicate value: {"Type":"InternalIP","Address":"10.0.0.1"}'],
    ),
    (
        BUDGET,
        {},
        {"conditions": [{"type": "A", "status": "X"}, {"type": "A", "status": "True", "reason": "R", "lastTransitionTime": "t"}]},
        [
            'conditions[0].status: Unsupported value: "X": supported values: "False", "True", "Unknown"',
            "conditions[0].lastTransitionTime: Required value",
            "conditions[0].reason: Required value",
            'conditions[1].type: Duplicate value: "A"',
        ],
    ),
]


@pytest.mark.parametrize(("resource", "before", "after", "expected"), ROWS, ids=str)
def test_reports(resource: str, before: Object, after: Object, expected: list[str]) -> None:
    good = created(resource)
    old, new = (spoiled(good, {"status": status}) for status in (before, after))
    found = [f"{error.field}: {error.message}" for error in status_errors(KINDS.by_resource(resource), new, old)]
    assert found == [f"status.{text}" for text in expected]


@pytest.mark.parametrize(("policy", "code", "is_refused"), [("Never", 1, True), ("OnFailure", 0, True), ("OnFailure", 1, False)])
def test_a_container_that_has_ended_for_good_stays_so(policy: str, code: int, is_refused: bool) -> None:
    good = created("pods", {"spec.restartPolicy": policy})
    ended = {"containerStatuses": [{"name": "c", "state": {"terminated": {"exitCode": code}}}]}
    old, new = (spoiled(good, {"status": status}) for status in (ended, RUNNING))
    found = [f"{error.field}: {error.message}" for error in status_errors(KINDS.by_resource("pods"), new, old)]
    refusal = "status.containerStatuses[0].state: Forbidden: may not be transitioned to non-terminated state"
    assert found == ([refusal] if is_refused else [])
