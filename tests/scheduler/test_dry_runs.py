"""Preemption decides the same with the compiled victim selection as with a trial on every node."""

from random import Random
from unittest.mock import patch

from bench import shapes
from kubesim.scheduler import SchedulingEngine
from kubesim.scheduler.preemption import dry_runs, nominations
from tests.property.seeded import for_seeds
from tests.scheduler.test_backlog import random_pod
from tests.scheduler.test_simple_pods import NoCompiledCycle


def decisions(seed):
    rng, engine = Random(seed), SchedulingEngine()
    engine.profile_set.placers["default-scheduler"].compiled = NoCompiledCycle()
    for node in shapes.nodes(8, rng):
        engine.add_node(node)
    budget = {"metadata": {"name": "c", "namespace": "default"}, "spec": {"selector": {"matchLabels": {"team": "c"}}}}
    found = []
    for number in range(150):
        if number % 40 == 0:
            engine.set_object("poddisruptionbudgets", budget | {"status": {"disruptionsAllowed": rng.randrange(2)}})
        pod = random_pod(f"pod-{number}", rng) | {"status": {"startTime": f"2025-12-{rng.randrange(10, 14)}T00:00:00Z"}}
        pod["spec"]["priority"] = rng.randrange(-1, 1 + number // 30)
        found.append(decision := engine.schedule(pod))
        if decision.post_filter and decision.post_filter.preemption:
            engine.nominate(pod, decision.post_filter.node_name)
            if rng.random() < 0.5:
                engine.remove_pod(decision.post_filter.preemption.chosen.victims[0].obj)
            found.append(engine.loop_calls.decide(decision.pod))
    return [(each.node_name, each.message, described(each.post_filter and each.post_filter.preemption)) for each in found]


def described(found):
    candidates = [*found.candidates, *found.best, found.chosen] if found else []
    return [(each.node_name, each.ranking_key(), [victim.key for victim in each.victims]) for each in candidates]


@for_seeds(2)
def test_candidates_victims_and_messages_equal_the_reference(seed):
    """The compiled cycle tells only its choice, and would be the same on both sides. So it is off."""
    compiled = decisions(seed)
    with (
        patch.object(dry_runs, "interfering_rows", return_value=None),
        patch.object(nominations, "interfering_rows", return_value=None),
        patch.object(dry_runs, "try_on_table", wraps=dry_runs.try_on_table) as reference,
    ):
        assert compiled == decisions(seed)
    preemption_count = sum(bool(candidates) for *_, candidates in compiled)
    assert reference.call_count >= preemption_count / 2 > 0, "the reference has hardly run"
