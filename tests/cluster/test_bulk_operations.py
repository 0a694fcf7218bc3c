"""Each bulk operation reaches its end state, and four times the objects need no more time, and no more requests for each object."""

import pytest

from bench.growth.bulk import Cost, costs_of, excesses
from bench.growth.bulk_rows import ROWS

SHORT_ROWS = ("deployments",)


@pytest.mark.parametrize("name", [pytest.param(name, marks=() if name in SHORT_ROWS else pytest.mark.slow) for name in ROWS])
def test_the_cost_of_an_object_does_not_grow_with_their_number(name):
    small = list(costs_of(ROWS[name], 12))
    large = list(costs_of(ROWS[name], 48))
    assert [excess for costs in zip(small, large) for excess in excesses(*costs)] == []


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, []),
        ({"virtual_seconds": 48}, ["create takes 1.0 and then 48.0 virtual seconds"]),
        ({"virtual_seconds": 480, "operation": "fail"}, []),
        ({"writes": 48 * 48}, ["create needs 12.0 and then 48.0 writes for each object"]),
        ({"reconciles": 48 * 48}, ["create needs 12.0 and then 48.0 reconciles for each object"]),
    ],
)
def test_a_queue_or_a_quadratic_count_is_named(changes, expected):
    small = Cost("create", 12, cpu_seconds=1, virtual_seconds=1, writes=12 * 12, reconciles=12 * 12)
    large = Cost("create", 48, cpu_seconds=4, virtual_seconds=1, writes=12 * 48, reconciles=12 * 48)
    assert excesses(small, large._replace(**changes)) == expected
