"""Copies at the public boundary, tested against a plain reference."""

import json
from collections import OrderedDict
from datetime import UTC, datetime
from http import HTTPStatus

import numpy as np
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kubesim.api.plain import Interner, NotJson, copy

SCALARS = st.sampled_from([None, True, False, 0, 1, -1, -2, 0.5, "", "a", "é"])
VALUES = st.recursive(SCALARS, lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from("abc"), inner), max_leaves=20)


def containers(value):
    if isinstance(value, dict | list):
        yield value
        for item in value.values() if isinstance(value, dict) else value:
            yield from containers(item)


def identities(value):
    return {id(part) for part in containers(value)}


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@example([[False], [""], [False]])
@given(st.lists(VALUES, max_size=5))
def test_parts_are_shared_exactly_when_their_json_is_equal(value):
    interned = Interner()(value)
    owned = copy(interned)
    assert json.dumps(interned) == json.dumps(owned) == json.dumps(Interner(size_max=2)(value)) == json.dumps(value)
    assert len(identities(interned)) == len({json.dumps(part) for part in containers(value)})
    assert len(identities(owned)) == len(list(containers(value)))
    assert not identities(interned) & (identities(value) | identities(owned))


@pytest.mark.parametrize(
    ("value", "plain"),
    [
        ([np.int64(3), np.float64(2), np.float32(0.1), np.bool_(True), np.str_("a")], [3, 2, 0.1, True, "a"]),
        (OrderedDict({np.str_("a"): np.arange(2), 80: ("x",)}), {"a": [0, 1], "80": ["x"]}),
        ([HTTPStatus.OK, 10**20, "\ud800"], [200, 1e20, "\ufffd"]),
        (datetime(2026, 1, 2, tzinfo=UTC), "2026-01-02T00:00:00Z"),
    ],
)
def test_other_types_become_json_types(value, plain):
    assert repr(Interner()(value)) == repr(plain)


@pytest.mark.slow
def test_a_client_model_gets_its_api_field_names():
    client = pytest.importorskip("kubernetes.client")
    spec = client.V1PodSpec(node_name="a", containers=[client.V1Container(name="c", image_pull_policy="Never")])
    assert Interner()({"spec": spec}) == {"spec": {"nodeName": "a", "containers": [{"name": "c", "imagePullPolicy": "Never"}]}}


@pytest.mark.parametrize("value", [{1}, b"a", float("nan"), 10**400, object(), dict], ids=range(6))
def test_a_value_without_a_json_form_is_refused_with_its_path(value):
    with pytest.raises(NotJson) as caught:
        Interner()({"spec": [0, value]})
    assert caught.value.path == ".spec[1]"


@pytest.mark.slow
def test_endless_values_are_refused():
    cycle, wide = OrderedDict(), [0] * 100
    cycle["self"] = cycle
    for _ in range(10):
        wide = [wide] * 10
    with pytest.raises(NotJson, match="contains itself"):
        Interner()(cycle)
    with pytest.raises(NotJson, match="too many values"):
        Interner()(wide)
