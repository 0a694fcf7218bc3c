"""Each public strategy keeps the variety of its draws. If that shrank, users' properties would test less, and still pass."""

import sys
from collections import defaultdict

import pytest
from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st

from kubesim.quorum import Quorum
from kubesim.testing import strategies
from kubesim.testing.generate.variations import variations
from tests.testing.controllers import kit
from tests.testing.test_useful_draws import SITES, WORK, busy_cluster, draws, with_writer

pytestmark = pytest.mark.slow
# For each strategy, the least number of values that 50 draws have in some of their fields.
TEMPLATE = {"image": 3, "cpu": 3, "memory": 3}
VARIETY = {
    "nodes": {"cpu": 3, "memory": 3, "disk": 2, "effect": 2, "name": 10},
    "pods": TEMPLATE | {"app": 2, "name": 20},
    "deployments": TEMPLATE | {"replicas": 4, "maxSurge": 3},
    "replica_sets": TEMPLATE | {"replicas": 4},
    "replication_controllers": TEMPLATE | {"replicas": 4},
    "stateful_sets": TEMPLATE | {"replicas": 4, "podManagementPolicy": 1},
    "daemon_sets": TEMPLATE | {"type": 2},
    "jobs": TEMPLATE | {"completions": 4, "parallelism": 2, "restartPolicy": 2},
    "cron_jobs": TEMPLATE | {"schedule": 3, "completions": 4},
    "workloads": TEMPLATE | {"kind": 6},
    "applications": TEMPLATE | {"kind": 6, "namespace": 2},
    "rollouts": {"type": 2, "maxSurge": 4},
    "histories": {"operation": 6, "pause": 8},
    "lifecycles": {"operation": 8, "kind": 10},
    "custom_objects": {"replicas": 3, "size": 2},
    "faults": {"kind": 8, "duration": 3},
    "quorum_faults": {"kind": 5, "duration": 3},
    "process_faults": {"kind": 4, "duration": 3},
}


def leaves(value, name=""):
    if hasattr(value, "operation"):
        value = {"operation": value.operation, "pause": value.pause, "arguments": value.arguments}
    if isinstance(value, dict):
        return [leaf for key, each in value.items() for leaf in leaves(each, key)]
    if isinstance(value, list | tuple):
        return [leaf for each in value for leaf in leaves(each, name)]
    return [(name, value)]


def sample(name):
    make = getattr(strategies, name)
    if name.endswith("_faults"):
        with Quorum() as quorum:
            return draws(make(with_writer(quorum, [])), 50)
    special = {"custom_objects": lambda: SITES, "histories": lambda: make(3), "faults": lambda: make(busy_cluster())}
    return draws(special.get(name, make)(), 50)


@pytest.mark.parametrize("name", WORK)
def test_the_fields_of_a_strategy_vary(name):
    values = defaultdict(set)
    for field, value in leaves(sample(name)):
        values[field].add(value)
    assert not {field: values[field] for field, count in VARIETY[name].items() if len(values[field]) < count}


@pytest.mark.parametrize("name", ["jobs", "stateful_sets", "cron_jobs", "pods"])
def test_objects_of_one_given_name_differ_within_an_example(name):
    lists = draws(st.lists(getattr(strategies, name)(st.just("a")), min_size=4, max_size=4))
    assert sum(len(set(map(repr, each))) > 1 for each in lists) >= 10


def drawn_fields(schema, example):
    definition = kit.definition()
    spec = {"type": "object", "properties": {"field": schema}}
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"] = {"type": "object", "properties": {"spec": spec}}
    site = kit.site() | {"spec": {} if example is None else {"field": example}}
    sites = draws(strategies.custom_objects(definition, examples=site), 100)
    return [each["spec"]["field"] for each in sites if "field" in each["spec"]]


COUNT = {"type": "integer", "minimum": 1, "maximum": 50}
NAMED = {"type": "object", "required": ["name"], "properties": {"name": {"type": "string"}}}
BY_NAME = {"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]}


@pytest.mark.parametrize(
    ("schema", "example", "count_min"),
    [
        (COUNT, 2, 20),
        (COUNT, None, 20),
        (COUNT | {"multipleOf": 5}, 5, 8),
        ({"type": "number", "minimum": 0, "maximum": 1, "exclusiveMaximum": True}, 0.5, 15),
        ({"type": "string", "enum": list("abcdef")}, "a", 6),
        ({"type": "array", "items": COUNT}, [2], 20),
        ({"type": "object", "additionalProperties": COUNT}, {"eu": 2}, 15),
    ],
)
def test_an_example_does_not_hide_the_range_of_a_field(schema, example, count_min):
    assert len({value for _, value in leaves(drawn_fields(schema, example))}) >= count_min


@pytest.mark.parametrize(("schema", "item"), [({"items": {"type": "string"}}, "web-1"), ({"items": NAMED, **BY_NAME}, {"name": "web-1"})])
def test_a_list_takes_every_length_with_items_like_those_of_the_example(schema, item):
    lists = drawn_fields({"type": "array", "maxItems": 5, **schema}, [item])
    assert set(map(len, lists)) == set(range(6))
    assert all(text.startswith(("web-", "edited")) for _, text in leaves(lists))


@pytest.mark.parametrize(("schema", "example"), [({"type": "integer"}, 2), ({"x-kubernetes-int-or-string": True}, 8080)])
def test_a_number_without_bounds_varies_near_the_example(schema, example):
    numbers = set(drawn_fields(schema, example))
    assert len(numbers) >= 15
    assert 0 <= min(numbers) <= max(numbers) <= example + 150


def test_a_number_may_have_the_bounds_of_a_float():
    schema = {"type": "number", "minimum": -sys.float_info.max, "maximum": sys.float_info.max, "multipleOf": 0.5}
    assert len(set(drawn_fields(schema, 1))) > 1


def test_a_ranged_field_does_not_crowd_out_the_other_changes():
    flags = dict.fromkeys("abcdefgh", True)
    properties = {name: {"type": "boolean"} for name in flags} | {"count": COUNT}
    schema = {"type": "object", "properties": properties, "required": list(properties)}
    example = {"metadata": {}, "spec": flags | {"count": 2}}
    changed = variations(st.just(example), {"properties": {"spec": schema}}, example, (), bool)
    # One value from each of many runs, since the values of one run are near copies.
    specs = [draws_with_seed(changed, number)[-1]["spec"] for number in range(100)]
    assert sum(False in spec.values() for spec in specs) >= 62


def draws_with_seed(strategy, number):
    values = []
    options = settings(max_examples=2, phases=[Phase.generate], database=None, deadline=None, suppress_health_check=list(HealthCheck))
    seed(number)(options(given(strategy)(lambda value: values.extend([value]))))()
    return values
