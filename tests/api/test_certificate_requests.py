"""Requests for certificates by table (pkg/apis/certificates/validation, ValidateSignerName, pkg/registry/certificates)."""

import base64

import pytest

from kubesim.api.kinds import KINDS
from kubesim.api.kinds.certificatesigningrequest import approval_errors, with_condition_timestamps
from kubesim.api.kinds.parts.validation import status_errors
from kubesim.api.names import DNS_LABEL_MESSAGE
from tests.api.specimens import Object, create_errors, created, spoiled

REQUESTS = "certificatesigningrequests.certificates.k8s.io"
SIGNER = "spec.signerName: Invalid value"
CONDITIONS = "status.conditions: Forbidden: updates may not"
APPROVED, DENIED, FAILED = ({"type": name, "status": "True", "reason": "R"} for name in ("Approved", "Denied", "Failed"))


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"metadata.name": "Node_1:x"}, []),
        ({"spec.signerName": "a.b.c/d.e"}, []),
        ({"spec.signerName": "x"}, [f"{SIGNER}: \"x\": must be a fully qualified domain and path of the form 'example.com/signer-name'"]),
        (
            {"spec.signerName": "X/y"},
            [
                f'{SIGNER}: "X": validating label "X": {DNS_LABEL_MESSAGE}',
                f'{SIGNER}: "X": should be a domain with at least two segments separated by dots',
            ],
        ),
        (
            {"spec.signerName": "kubernetes.io/legacy-unknown"},
            [f'{SIGNER}: "kubernetes.io/legacy-unknown": the legacy signerName is not allowed via this API version'],
        ),
        ({"spec.usages": ["any", "any"]}, ['spec.usages[1]: Duplicate value: "any"']),
    ],
    ids=str,
)
def test_new_requests(changes: Object, expected: list[str]) -> None:
    assert create_errors(REQUESTS, changes) == expected


def pem(name: str) -> str:
    return base64.b64encode(f"-----BEGIN {name}-----\nAA==\n-----END {name}-----\n".encode()).decode()


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ({}, {"conditions": [FAILED]}, []),
        ({"conditions": [APPROVED]}, {"conditions": [{**APPROVED, "reason": "Other"}, FAILED], "certificate": pem("CERTIFICATE")}, []),
        ({"conditions": [FAILED]}, {}, [f'{CONDITIONS} remove a condition of type "Failed"']),
        ({}, {"conditions": [APPROVED]}, [f'{CONDITIONS} add a condition of type "Approved"']),
        (
            {},
            {"certificate": "eA=="},
            ['status.certificate: Invalid value: "<certificate data>": must contain at least one CERTIFICATE PEM block'],
        ),
        (
            {},
            {"certificate": pem("X")},
            ['status.certificate: Invalid value: "<certificate data>": only CERTIFICATE PEM blocks are allowed, found "X"'],
        ),
        (
            {"certificate": pem("CERTIFICATE")},
            {},
            ["status.certificate: Forbidden: updates may not modify existing certificate content"],
        ),
    ],
    ids=str,
)
def test_statuses(before: Object, after: Object, expected: list[str]) -> None:
    kind = KINDS.by_resource(REQUESTS)
    old, sent = (spoiled(created(REQUESTS), {"status": status}) for status in (before, after))
    new = kind.prepare_status(sent, old)
    assert [f"{error.field}: {error.message}" for error in status_errors(kind, new, old)] == expected
    assert not before.get("conditions") or before["conditions"][0] != APPROVED or new["status"]["conditions"][0] == APPROVED


def test_decisions_exclude_each_other_and_stay() -> None:
    old, new = (spoiled(created(REQUESTS), {"status.conditions": conditions}) for conditions in ([APPROVED], [APPROVED, DENIED]))
    exclusive = 'Invalid value: "Denied": Approved and Denied conditions are mutually exclusive'
    assert [error.message for error in approval_errors(new, old)] == [exclusive]
    assert [error.message for error in approval_errors(created(REQUESTS), old)] == [
        'Forbidden: updates may not remove a condition of type "Approved"'
    ]


def test_conditions_say_since_when_they_are() -> None:
    old = spoiled(created(REQUESTS), {"status.conditions": [{**FAILED, "lastTransitionTime": "1"}]})
    new = spoiled(created(REQUESTS), {"status.conditions": [FAILED, APPROVED]})
    found = [
        (each["lastTransitionTime"], each["lastUpdateTime"]) for each in with_condition_timestamps(new, old, "2")["status"]["conditions"]
    ]
    assert found == [("1", "2"), ("2", "2")]
