"""Each way of preempting gives every node the victims and the rank of a plain model. A wrong rank seldom changes the chosen node.

The ways are the compiled cycle, the search with the compiled selection of victims, and the search that tries each node on the table.
The compiled cycle tells only its choice, so the chosen node is removed, and it chooses again until none is left.
Each node differs from the one before in a few choices, so that the later criteria decide too.
"""

from collections import Counter
from itertools import pairwise
from random import Random
from unittest.mock import patch

import pytest
from hypothesis import example

from kubesim.scheduler import SchedulingEngine
from kubesim.scheduler.preemption import dry_runs
from kubesim.testing.generate.choices import OneOf, maybe, rarely
from tests.property.scheduler.differences import PROFILE
from tests.property.seeded import drawing, for_seeds, repeats_one_seed
from tests.property.variants import Variants
from tests.scheduler.builders import node, pod
from tests.scheduler.test_simple_pods import NoCompiledCycle

CRITERIA = ("violations", "highest priority", "sum of priorities", "number of victims", "start time")
PRIORITY_MIN = -(2**31)  # upstream adds 2**31 to each priority, so such a victim adds nothing to the sum
START_TIMES = ("2025-12-31T23:59:59Z", "2026-01-01T00:00:00Z", "2026-01-01T00:00:01Z", "2026-01-01T00:10:00Z", "2026-02-01T00:00:00Z")
NOT_STARTED = "9999-12-31T23:59:59Z"
TASK = {
    "cpu": OneOf(1, 1, 2, 3),
    "memory": OneOf(0, 1, 1),
    "start": OneOf(*START_TIMES, NOT_STARTED),
    "has_port": OneOf(*[False] * 7, True),
}
# Each example has only some priorities, and may have no budgets. Otherwise the first criteria would nearly always decide.
PRIORITIES = ((PRIORITY_MIN, 1), (PRIORITY_MIN, PRIORITY_MIN, 1), (-1, 1), (1, 1, 2), (PRIORITY_MIN, -1, 1, 2, 3))
GUARDS = ([], [rarely("x"), rarely("y")])
# What a node has beyond the requests of its Pods. So the new Pod often fits exactly, or lacks one unit.
SPARE = {"cpu": OneOf(0, 0, 1), "memory": OneOf(0, 1, 2), "pods": OneOf(0, 1, 9)}
NEW_TASK = {"cpu": OneOf(2, 3, 4, 5), "memory": OneOf(0, 1, 2), "priority": OneOf(2, 3, 4), "has_port": OneOf(False, False, True)}
BUDGETS = {"x": OneOf(0, 0, 1, 2), "y": OneOf(0, 1, 9)}  # the disruptions that each allows
NODE_COUNT = 6


def allocatable(drawn_node):
    tasks = drawn_node["tasks"]
    totals = {name: drawn_node[name] + sum(task[name] for task in tasks) for name in ("cpu", "memory")}
    return totals | {"pods": drawn_node["pods"] + len(tasks)}


def fits(new, others, drawn_node):
    limits = allocatable(drawn_node)
    has_room = all(sum(task[name] for task in (new, *others)) <= limits[name] for name in ("cpu", "memory"))
    has_port = not new["has_port"] or not any(task["has_port"] for task in others)
    return has_room and has_port and len(others) < limits["pods"]


def plain_candidate(new, drawn_node, budgets):
    """Return the rank and the victims' names, or None. All Pods of lower priority are removed, and each is put back if it fits."""
    kept = [task for task in drawn_node["tasks"] if task["priority"] >= new["priority"]]
    if not fits(new, kept, drawn_node):
        return None
    lower = sorted((task for task in drawn_node["tasks"] if task not in kept), key=lambda task: (-task["priority"], task["start"]))

    allowed = Counter(budgets)
    violating = []
    for task in lower:
        allowed.subtract(task["budgets"])
        if any(allowed[name] < 0 for name in task["budgets"]):
            violating.append(task)
    for task in sorted(lower, key=lambda task: task not in violating):
        if fits(new, [*kept, task], drawn_node):
            kept.append(task)

    victims = [task for task in lower if task not in kept]
    violation_count = sum(task in violating for task in victims)
    priority_sum = sum(task["priority"] - PRIORITY_MIN for task in victims)
    start = int("".join(filter(str.isdigit, victims[0]["start"])))
    return (violation_count, victims[0]["priority"], priority_sum, len(victims), -start), {task["name"] for task in victims}


def pod_of(task, node_name=""):
    labels = {"app": "a", **dict.fromkeys(task.get("budgets", ()), "yes")}
    ports = [80] * task["has_port"]
    made = pod(task["name"], str(task["cpu"]), f"{task['memory']}Gi", on=node_name, labels=labels, priority=task["priority"], ports=ports)
    if task.get("start", NOT_STARTED) != NOT_STARTED:
        made["status"]["startTime"] = task["start"]
    return made


def engine_of(nodes, budgets):
    engine = SchedulingEngine(tie_break="first")
    for name, allowed_count in budgets.items():
        budget = {"metadata": {"name": name, "namespace": "default"}, "spec": {"selector": {"matchLabels": {name: "yes"}}}}
        engine.set_object("poddisruptionbudgets", budget | {"status": {"disruptionsAllowed": allowed_count}})
    for name, drawn_node in nodes.items():
        limits = allocatable(drawn_node)
        engine.add_node(node(name, str(limits["cpu"]), f"{limits['memory']}Gi", str(limits["pods"])))
        for task in drawn_node["tasks"]:
            engine.add_pod(pod_of(task, name))
    return engine


def draw_nodes(rng):
    task = TASK | {"priority": OneOf(*rng.choice(PRIORITIES)), "budgets": rng.choice(GUARDS)}
    variants = Variants(SPARE | {"tasks": [task, task, task, maybe(task), maybe(task)]}, rng)
    nodes = []
    for _ in range(NODE_COUNT):
        for _ in range(rng.choice((1, 2, 6))):
            variants.step()
        nodes.append(variants.value)
    rng.shuffle(nodes)
    return {
        f"n{number}": each | {"tasks": [task | {"name": f"p{number}-{index}"} for index, task in enumerate(each["tasks"])]}
        for number, each in enumerate(nodes)
    }


def victims_of(candidate):
    return {victim.name for victim in candidate.victims}


def check_search(engine, new_pod, expected):
    """Return how many nodes were tried on the table."""
    searches = []
    search = dry_runs.DryRuns.search
    with (
        patch.object(engine.profile_set.placers[PROFILE], "compiled", NoCompiledCycle()),
        patch.object(dry_runs.DryRuns, "search", lambda self, *arguments: searches.append(self) or search(self, *arguments)),
    ):
        found = engine.loop_calls.decide(engine.parse(new_pod)).post_filter.preemption
    assert {each.node_name: (each.ranking_key(), victims_of(each)) for each in found.candidates} == expected

    # The search ranks by numbers of its own, and builds a candidate only afterwards.
    [ranking] = searches
    names = [engine.table.names[row] for row in ranking._rows]
    ranks = {name: tuple(criteria) for name, criteria in zip(names, ranking._criteria_K5.tolist(), strict=True) if name in expected}
    assert ranks == {name: rank for name, (rank, _) in expected.items()}

    best_names = [name for name in expected if ranks[name] == min(ranks.values())]
    assert [each.node_name for each in found.best] == best_names
    assert found.chosen.node_name == best_names[0]
    return len(ranking._table_results)


def check_each_choice(engine, new_pod, expected):
    remaining = dict(expected)
    for name in sorted(expected, key=lambda name: expected[name][0]):
        check_search(engine, new_pod, remaining)
        decision = engine.loop_calls.decide(engine.parse(new_pod), brief=True)
        assert not decision.has_diagnosis, "the compiled cycle has not run"
        chosen = decision.post_filter.preemption.chosen
        (violation_count, *_), victims = expected[name]
        assert (chosen.node_name, chosen.violation_count, victims_of(chosen)) == (name, violation_count, victims)
        engine.remove_node(name)
        del remaining[name]
    outcome = engine.loop_calls.decide(engine.parse(new_pod), brief=True).post_filter
    assert outcome is None or outcome.preemption is None


def deciding_criteria(expected):
    """Yield the criterion that separates each candidate from the next."""
    ranks = sorted({rank for rank, _ in expected.values()})
    for better, worse in pairwise(ranks):
        yield next(name for name, one, other in zip(CRITERIA, better, worse, strict=True) if one != other)


@pytest.mark.sampled(1 / 2)
def test_every_candidate_has_the_victims_and_the_rank_of_the_model():
    reached = Counter()

    @example(seed=273)  # the best node has more victims than another, with a lower sum of priorities; few seeds draw that
    @for_seeds(250)
    def check(seed):
        new, budgets = drawing(seed)([NEW_TASK | {"name": "new"}, BUDGETS])
        nodes = draw_nodes(Random(seed))
        candidates = {name: plain_candidate(new, each, budgets) for name, each in nodes.items()}
        expected = {name: candidate for name, candidate in candidates.items() if candidate}
        if not expected:
            return
        reached.update(deciding_criteria(expected))

        engine = engine_of(nodes, budgets)
        reached["compiled selection"] += check_search(engine, pod_of(new), expected) == 0
        check_each_choice(engine, pod_of(new), expected)
        with patch.object(dry_runs, "interfering_rows", lambda *_: None):
            assert check_search(engine_of(nodes, budgets), pod_of(new), expected) >= len(expected), "the reference has not run"

    check()
    assert all(reached[name] for name in (*CRITERIA, "compiled selection")) or repeats_one_seed(), reached
