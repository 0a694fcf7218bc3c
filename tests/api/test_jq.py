"""jq's expressions about objects: a table, with outputs as jq 1.7 gives them."""

from typing import Any

import pytest

from kubesim.api.jq import JqError, parse

POD: dict[str, Any] = {
    "metadata": {"labels": {"app": "web", "example.com/tier": "front"}, "finalizers": ["a", "b"]},
    "spec": {"replicas": 3, "paused": False},
    "status": {"conditions": [{"type": "Ready", "status": "True"}, {"type": "Initialized", "status": "False"}]},
}
QUERIES = [
    (".metadata.labels.app", ["web"]),
    ('.metadata.labels["example.com/tier"]', ["front"]),
    ('.metadata.labels."example.com/tier"', ["front"]),
    (".metadata.annotations.missing", [None]),
    (".metadata.finalizers.[]", ["a", "b"]),
    (".metadata.finalizers[0], .metadata.finalizers[-1]", ["a", "b"]),
    ('.status.conditions.[] | select( .type == "Ready" ) | .status', ["True"]),
    ('.status.conditions[] | select(.type == "Ready" or .status == "False") | .type', ["Ready", "Initialized"]),
    ('[.status.conditions[] | .type] | length', [2]),
    ('.status.conditions | map(.status == "True") | any, all', [True, False]),
    (".spec.replicas > 2 and (.spec.paused | not)", [True]),
    ('.spec.nothing // "default"', ["default"]),
    (".spec.paused // true", [True]),
    (".spec.nothing[]?", []),
    ('.metadata.labels | has("app"), has("other")', [True, False]),
    ("(null, true, 1, [1, null]) | tostring", ["null", "true", "1", "[1,null]"]),
    ('.metadata.labels.app | startswith("w"), test("^x"), tostring', [True, False, "web"]),
    ('null < false, 1 < "a", "a" < []', [True, True, True]),
    ("-1", [-1]),
]  # fmt: skip


@pytest.mark.parametrize(("query", "outputs"), QUERIES, ids=[query for query, _ in QUERIES])
def test_a_query_has_its_outputs(query: str, outputs: list[Any]) -> None:
    assert parse(query).run(POD) == outputs


@pytest.mark.parametrize(
    ("query", "message"),
    [
        (".a |", "unexpected end at character 5"),
        (".a[", "unexpected end at character 4"),
        ("$x", 'unexpected "$" at character 1'),
        ("reduce .a as $x (0; . + $x)", 'unknown function "reduce" at character 1'),
        ("select", '"select" takes one argument'),
        (".a b", 'unexpected "b" at character 4'),
        ("#", "not understood from character 1 on"),
        ("(" * 200 + "1" + ")" * 200, "nested too deeply"),
    ],
)
def test_what_is_not_understood_is_said(query: str, message: str) -> None:
    with pytest.raises(JqError) as raised:
        parse(query)
    assert message in str(raised.value)


@pytest.mark.parametrize(
    ("query", "message"), [(".metadata.annotations[]", "Cannot iterate over null"), (".spec.replicas.x", 'Cannot index number with "x"')]
)
def test_what_a_value_is_not(query: str, message: str) -> None:
    with pytest.raises(JqError, match=message):
        parse(query).run(POD)
