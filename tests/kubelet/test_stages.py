"""kwok's Stages: which one is next, when, and what is wrong with one. Expectations follow kwok's pkg/utils/lifecycle."""

from collections import Counter
from typing import Any

import pytest

from kubesim.kernel.rng import Stream
from kubesim.kernel.time import MILLISECOND, SECOND, parse_time
from kubesim.kubelet.stages.functions import FUNCTIONS, as_yaml, quoted
from kubesim.kubelet.stages.player import _finalizer_operations
from kubesim.kubelet.stages.stage import Stage, choose, read_stage

NOW_NS = parse_time("2026-01-01T00:00:00Z")


def stage(name: str = "one", **spec: Any) -> dict[str, Any]:
    return {"metadata": {"name": name}, "spec": {"resourceRef": {"kind": "Pod"}, "selector": {}, "next": {}, **spec}}


def read(name: str = "one", **spec: Any) -> Stage:
    found, problems = read_stage(stage(name, **spec), FUNCTIONS)
    assert problems == []
    assert found is not None
    return found


def pod(**metadata: Any) -> dict[str, Any]:
    return {"metadata": {"name": "p", **metadata}, "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}


SELECTORS = [
    ({}, True),
    ({"matchLabels": {"a": "b"}}, True),
    ({"matchLabels": {"a": "b", "c": "d"}}, False),
    ({"matchAnnotations": {"note": "x"}}, True),
    ({"matchExpressions": [{"key": ".status.phase", "operator": "In", "values": ["Running", "Failed"]}]}, True),
    ({"matchExpressions": [{"key": ".status.phase", "operator": "NotIn", "values": ["Running"]}]}, False),
    ({"matchExpressions": [{"key": ".status.podIP", "operator": "DoesNotExist"}]}, True),
    ({"matchExpressions": [{"key": ".metadata.ownerReferences.[].kind", "operator": "Exists"}]}, False),
    ({"matchExpressions": [{"key": ".metadata.ownerReferences.[].kind", "operator": "NotIn", "values": ["Job"]}]}, True),
    ({"matchExpressions": [{"jq": {"key": ".status.conditions.[].status", "operator": "In", "values": ["True"]}}]}, True),
    ({"matchExpressions": [{"expression": "self.status.phase == 'Running'"}]}, True),
    ({"matchExpressions": [{"cel": {"expression": "self.status.phase == 'Failed'"}}]}, False),
]


@pytest.mark.parametrize(("selector", "matches"), SELECTORS, ids=[str(selector) for selector, _ in SELECTORS])
def test_what_a_stage_selects(selector: dict[str, Any], matches: bool) -> None:
    found = choose([read(selector=selector)], pod(labels={"a": "b"}, annotations={"note": "x"}), Stream(0, "x"))
    assert (found is not None) is matches


def test_no_selector_selects_nothing() -> None:
    assert read_stage(stage(selector=None), FUNCTIONS) == (None, [])


def test_stages_are_drawn_by_weight() -> None:
    stages = [read("a", weight=3), read("b", weight=1), read("c"), read("d", weightFrom={"expressionFrom": ".metadata.annotations.weight"})]
    stream = Stream(0, "x")
    drawn = Counter(choose(stages, pod(annotations={"weight": "4"}), stream).name for _ in range(8000))  # type: ignore[union-attr]
    assert set(drawn) == {"a", "b", "d"}
    assert 2800 < drawn["a"] < 3200 and 3800 < drawn["d"] < 4200
    assert {choose(stages[2:], pod(annotations={"weight": "much"}), stream).name for _ in range(50)} == {"c"}  # type: ignore[union-attr]


DELAYS = [
    ({}, 0, 0),
    ({"durationMilliseconds": 100}, 100 * MILLISECOND, 100 * MILLISECOND),
    ({"durationMilliseconds": 100, "jitterDurationMilliseconds": 50}, 50 * MILLISECOND, 50 * MILLISECOND),
    ({"durationMilliseconds": 1000, "jitterDurationMilliseconds": 5000}, SECOND, 5 * SECOND),
    ({"durationMilliseconds": 100, "durationFrom": {"expressionFrom": ".metadata.annotations.delay"}}, 7 * SECOND, 7 * SECOND),
    (
        {"durationMilliseconds": 100, "durationFrom": {"jq": {"expression": ".metadata.annotations.none"}}},
        100 * MILLISECOND,
        100 * MILLISECOND,
    ),
    ({"durationFrom": {"expressionFrom": ".metadata.deletionTimestamp"}}, 30 * SECOND, 30 * SECOND),
    ({"durationFrom": {"cel": {"expression": "duration('3s')"}}}, 3 * SECOND, 3 * SECOND),
    ({"durationFrom": {"expressionFrom": ".metadata.creationTimestamp"}}, 0, 0),
]


@pytest.mark.parametrize(("delay", "least_ns", "most_ns"), DELAYS, ids=[str(delay) for delay, _, _ in DELAYS])
def test_how_long_a_stage_waits(delay: dict[str, Any], least_ns: int, most_ns: int) -> None:
    obj = pod(annotations={"delay": "7s"}, deletionTimestamp="2026-01-01T00:00:30Z", creationTimestamp="2025-12-31T00:00:00Z")
    stream, found = Stream(0, "x"), read(delay=delay)
    spans = [found.delay_ns(obj, NOW_NS, stream) for _ in range(200)]
    assert all(least_ns <= span <= most_ns for span in spans)
    assert (len({*spans}) > 1) is (least_ns < most_ns)


PROBLEMS = [
    (
        {"selector": {"matchExpressions": [{"key": ".a", "operator": "Is"}]}},
        "spec.selector.matchExpressions[0]",
        "expected In, NotIn, Exists",
    ),
    ({"selector": {"matchExpressions": [{"key": ".a", "operator": "In"}]}}, "spec.selector.matchExpressions[0]", "expected at least one"),
    ({"selector": {"matchExpressions": [{"key": ".a[", "operator": "Exists"}]}}, "spec.selector.matchExpressions[0]", "unexpected end"),
    ({"selector": {"matchExpressions": [{"expression": "self."}]}}, "spec.selector.matchExpressions[0]", "Syntax error"),
    ({"delay": {"durationFrom": {"expressionFrom": "now"}}}, "spec.delay.durationFrom", 'unknown function "now"'),
    ({"weightFrom": {"jq": {"expression": "|"}}}, "spec.weightFrom", 'unexpected "|"'),
    ({"next": {"statusTemplate": "a: 1\nb: {{ Later }}"}}, "spec.next.statusTemplate", 'line 2: function "Later" is not defined'),
    ({"next": {"patches": [{"template": "{{ if }}"}]}}, "spec.next.patches[0].template", "a value is missing"),
    ({"next": {}, "steps": [{"event": {"message": "{{ end }}"}}]}, "spec.steps[0].event.message", "unexpected {{ end }}"),
]


@pytest.mark.parametrize(("spec", "path", "message"), PROBLEMS, ids=[path for _, path, _ in PROBLEMS])
def test_what_is_wrong_with_a_stage(spec: dict[str, Any], path: str, message: str) -> None:
    found, problems = read_stage(stage(**spec), FUNCTIONS)
    assert found is None
    assert [each for each, _ in problems] == [path]
    assert message in problems[0][1]


@pytest.mark.parametrize(
    ("present", "change", "wanted"),
    [
        (["a", "b"], {"empty": True}, None),
        (["a", "b"], {"remove": [{"value": "a"}]}, ["b"]),
        (["a"], {"remove": [{"value": "a"}]}, None),
        (["a"], {"add": [{"value": "a"}, {"value": "c"}]}, ["a", "c"]),
        (["a"], {"empty": True, "add": [{"value": "c"}]}, ["c"]),
        ([], {"empty": True}, []),
        (["a"], {"remove": [{"value": "x"}]}, ["a"]),
    ],
)
def test_finalizers(present: list[str], change: dict[str, Any], wanted: list[str] | None) -> None:
    operations = _finalizer_operations(present, change)
    if wanted == present:
        assert operations == []
    elif wanted is None:
        assert operations == [{"op": "remove", "path": "/metadata/finalizers"}]
    else:
        assert operations == [{"op": "add", "path": "/metadata/finalizers", "value": wanted}]


def test_texts_of_yaml_and_quotes() -> None:
    assert as_yaml({"b": [{"x": "1", "y": {}}, 2], "a": None}, 1) == '\n  "a": null\n  "b":\n    - "x": "1"\n      "y": {}\n    - 2'
    assert quoted('a"b') == '"a\\"b"' and quoted(5) == '"5"' and quoted(None) == '"null"'


def test_both_of_two_matching_stages_are_drawn() -> None:
    stages, stream = [read("a", weight=1), read("b", weight=1)], Stream(0, "x")
    assert {choose(stages, pod(), stream).name for _ in range(20)} == {"a", "b"}


def test_the_next_stage_is_immediate_only_on_request() -> None:
    assert (read().is_immediate, read(immediateNextStage=True).is_immediate) == (False, True)
