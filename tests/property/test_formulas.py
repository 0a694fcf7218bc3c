"""The formula of a score that rates each node alone chooses the nodes of plain calls, and raises their errors, with or without a mark.

1. On a cluster that Pods fill and leave, with tiny leaves in the tree, so that the upper bounds decide much.
2. In any scene of a replay, with queues, gangs, priorities, shared GPUs and sampling, and in both loops.
3. The upper bound of a box is at least the score of each node in it that has room, and is inf if one of those is NaN.
4. Each term lies between its ends in a box, and within its range, unless it is doubtful there.

A formula that fails its comparison with a plain call is dropped, which would hide its fault. So that must never happen here.
"""

import random
from collections import Counter
from contextlib import contextmanager, nullcontext

import numpy as np
import pytest

import kubesim
from kubesim._core.formula import box_tree
from kubesim.errors import PluginError
from kubesim.scheduler.framework import score_function
from kubesim.scheduler.framework.formulas import operations, upper_bounds
from kubesim.scheduler.placement.placer import Placer
from tests.property.scores.boxes import check_terms, check_upper_bounds
from tests.property.scores.expressions import draw_source, function_of
from tests.property.scores.programs import Unrecorded
from tests.property.seeded import Counterexample, for_seeds
from tests.property.test_score_function import small_scene
from tests.studies.modes import general_loop

pytestmark = pytest.mark.filterwarnings("ignore")
THEMES = ("plain", "priorities", "shares", "gangs", "queue", "progress", "fifo", "large")
POOL = {"count": [1, 4, 15, 70], "cpu": [4, 16, 30], "memory": ["8Gi", "64Gi"], "gpu": [0, 0, 2, 8], "pods": [3, 110, 110]}
WAYS = (lambda score: score, kubesim.per_node, lambda score: kubesim.per_node(Unrecorded(score)))  # the last is recorded without a copy
reached = Counter()


@contextmanager
def early_formulas(rng):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(score_function, "FORMULA_PODS_MIN", 1)
        patch.setattr(score_function, "PLAIN_CHOICE_COUNT", rng.choice([0, 1, 10]))
        patch.setattr(box_tree, "LEAF_SIZE_MAX", rng.choice([1, 2, 3, 5, 20, 64]))
        patch.setattr(Placer, "is_portable", rng.random() < 0.3)
        yield


def outcome_of(score, jobs, nodes, seed, options):
    """Return the results, or the error. Its list of requests depends on what the function has read so far."""
    try:
        return kubesim.replay(jobs, nodes, seed, score=score, **options)
    except (ArithmeticError, TypeError, PluginError) as error:  # numpy raises TypeError for an integer above 64 bits
        return f"{type(error).__name__}: {str(error).partition(' and a Pod')[0]}"


def check_equal(rng, jobs, nodes, options, may_be_general):
    source = draw_source(rng)
    score = function_of(source)
    seed = rng.randrange(1000)
    with early_formulas(rng):
        expected = outcome_of(Unrecorded(score), jobs, nodes, seed, options)
        with general_loop() if may_be_general and rng.random() < 0.3 else nullcontext():
            found = outcome_of(rng.choice(WAYS)(score), jobs, nodes, seed, options)
    if found != expected:
        raise Counterexample("the formula has changed the outcome", source=source, found=str(found)[:200], expected=str(expected)[:200])
    if isinstance(found, str):
        reached["errors"] += 1
        return
    work = found.scheduler_routes.plugins["score"]
    if "plain call" in work.no_formula_reason or "compares" in work.no_formula_reason:
        raise Counterexample(work.no_formula_reason, source=source)
    reached["formulas" if work.formula_choices else work.no_formula_reason.partition(" at ")[0]] += 1


def check_filling_cluster(seed):
    rng = random.Random(seed)
    arrays = np.random.default_rng(seed)
    pools = [{name: rng.choice(values) for name, values in POOL.items()} for _ in range(rng.randint(2, 4))]
    count = 150
    shape_J = arrays.integers(rng.choice([3, count]), size=count)
    jobs = {
        "arrival": np.arange(count),
        "duration": arrays.integers(1, rng.choice([30, 300]), count),
        "cpu_milli": (arrays.integers(rng.choice([0, 1]), 40, count) * 100)[shape_J],
        "memory_mib": (arrays.integers(rng.choice([0, 1]), 24, count) * 256)[shape_J],
        "gpu": arrays.choice(rng.choice([[0], [0, 0, 1], [0, 0.25, 0.5, 1]]), count)[shape_J],
    }
    check_equal(rng, jobs, pools, {"tie_break": rng.choice(["first", "seeded"])}, may_be_general=False)


def check_scene(seed):
    rng = random.Random(seed)
    _, scene = small_scene(rng, rng.choice(THEMES))
    check_equal(rng, scene.jobs, scene.nodes, scene.options, may_be_general=True)


@for_seeds(60)
def test_a_formula_fills_a_cluster_as_its_function(seed):
    check_filling_cluster(seed)


@for_seeds(20)
def test_a_formula_changes_no_scene(seed):
    check_scene(seed)


@pytest.mark.slow
def test_most_drawn_functions_get_a_formula_and_some_raise():
    reached.clear()
    list(map(check_filling_cluster, range(60)))
    assert reached["formulas"] > 30
    assert reached["errors"] > 2


# ---- claims 3 and 4 ------------------------------------------------------------------------------------------------------------------


@for_seeds(100)
def test_an_upper_bound_bounds_the_scores_of_its_box(seed):
    check_upper_bounds(seed)


@for_seeds(30)
def test_each_operation_keeps_within_its_bounds(seed):
    check_terms(seed)


# ---- planted bugs --------------------------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("check", [check_filling_cluster, check_upper_bounds])
def test_an_upper_bound_that_is_too_low_is_noticed(check, monkeypatch):
    monkeypatch.setitem(upper_bounds.RULES, "add", lambda intervals, a, b: intervals._add(a, b._replace(high=b.low)))
    with pytest.raises(Counterexample, match="changed the outcome|bound is wrong"):
        list(map(check, range(200)))


@pytest.mark.slow
def test_a_formula_that_rounds_otherwise_is_noticed(monkeypatch):
    right = operations._float

    def divide_by_reciprocal(recording, name, operands):
        if name != "divide":
            return right(recording, name, operands)
        graph = recording.graph
        return graph("multiply", operands[0].term, graph("divide", graph.true, operands[1].term))

    monkeypatch.setattr(operations, "_float", divide_by_reciprocal)
    with pytest.raises(Counterexample):
        list(map(check_filling_cluster, range(60)))
