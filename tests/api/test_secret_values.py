"""No message shows the value of a Secret."""

import traceback
from base64 import b64encode

import pytest

from kubesim import ApiError, Cluster
from kubesim.apiserver.requests import Request
from kubesim.observe.changes import changes
from kubesim.testing.search.difference import Difference, FieldChange

TEXT = "correct-horse!"
NUMBER = 918273645
STORED = b64encode(b"stored-password").decode()
YAML = "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\nstringData:\n  password: "


def secret(**fields):
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db", "namespace": "default"}, **fields}


@pytest.fixture(scope="module")
def cluster():
    cluster = Cluster(nodes=1)
    cluster.apply(secret(data={"old": STORED}))
    return cluster


def assert_no_value(text):
    assert [value for value in ("horse", str(NUMBER), STORED) if value in text] == []


def refusal(function, *arguments):
    with pytest.raises((ValueError, ApiError)) as caught:
        function(*arguments)
    return "".join(traceback.format_exception(caught.value))


@pytest.mark.parametrize(
    "manifest",
    [
        secret(data={"password": TEXT}),
        secret(stringData={"password": NUMBER}),
        secret(password=TEXT),
        secret(stringData=f"password={TEXT}"),
        secret(metadata={"name": "new"}, stringData={f"password:{TEXT}": None}),
        secret(data={f"password={TEXT}": ""}),
        f"{YAML}*horse\n",
        f"{YAML}!!int horse\n",
        f"{YAML}x\n---\npassword={TEXT}\n",
    ],
)
def test_a_refused_manifest(cluster, manifest):
    assert_no_value(refusal(cluster.apply, manifest))


@pytest.mark.parametrize(
    ("patch_type", "body"),
    [
        ("merge", {"data": {"password": TEXT}}),
        ("strategic", {"data": {"password": TEXT}}),
        ("strategic", {"data": {"password": TEXT, "$patch": "wrong"}}),
        ("json", [{"op": "add", "path": "/data/password", "value": NUMBER}]),
        ("apply", secret(stringData={"password": NUMBER})),
    ],
)
def test_a_refused_patch(cluster, patch_type, body):
    request = Request("patch", "secrets", "default", "db", body, options={"patchType": patch_type, "fieldManager": "test"})
    assert_no_value(refusal(cluster.parts.apiserver.call, request))


def test_a_refused_dump(cluster):
    assert_no_value(refusal(Cluster.from_snapshot, [*cluster.list("Node"), secret(data=TEXT)]))


def test_the_value_of_a_config_map_is_still_shown(cluster):
    assert str(NUMBER) in refusal(cluster.apply, secret(data={"size": NUMBER}) | {"kind": "ConfigMap"})


def test_a_difference_between_two_runs():
    field = FieldChange("data.password", ("stored-horse",), (TEXT,))
    printed = Difference("Secret default/db", [secret(data={"password": STORED})], [secret(data={"password": TEXT})], [field]).printed()
    assert "data.password: expected <a secret value>, found <another value>" in str(printed)
    assert_no_value(str(printed._asdict()))


def test_the_copy_in_an_annotation_of_kopf():
    old, new = (
        {"annotations": {"kopf.zalando.org/last-handled-configuration": text, "tier": tier}} for text, tier in ((STORED, "a"), (TEXT, "b"))
    )
    assert changes(secret(metadata=old), secret(metadata=new)) == "metadata.annotations.tier a → b"
