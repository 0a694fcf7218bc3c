"""Verdicts that follow the nodes one by one, and the rejections worded from them, against a full diagnosis."""

import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kubesim.scheduler.engine import SchedulingEngine

pytestmark = pytest.mark.slow

TAINT = {"key": "special", "effect": "NoSchedule"}
RULES = [{}, {"nodeSelector": {"zone": "a"}}, {"tolerations": [{"operator": "Exists"}]}, {"preemptionPolicy": "Never"}]


def random_node(rng, name):
    spec = {"taints": [TAINT] * (rng.random() < 0.3), "unschedulable": rng.random() < 0.2}
    allocatable = {"cpu": rng.choice("124"), "memory": rng.choice(["1Gi", "4Gi"]), "pods": rng.choice("19")}
    return {"metadata": {"name": name, "labels": {"zone": rng.choice("ab")}}, "spec": spec, "status": {"allocatable": allocatable}}


def random_pod(rng, name):
    container = {"name": "main", "resources": {"requests": {"cpu": rng.choice("135"), "memory": rng.choice(["1Gi", "3Gi"])}}}
    return {"metadata": {"name": name}, "spec": {"containers": [container], **rng.choice(RULES)}}


@settings(max_examples=settings.default.max_examples // 4)
@given(seed=st.integers(0, 2**32))
def test_a_brief_rejection_equals_the_diagnosed_one_while_nodes_change(seed):
    rng, engine = random.Random(seed), SchedulingEngine()
    for step in range(40):
        for _ in range(rng.choice([0, 1, 1, 2, 20])):
            name = f"n{rng.randrange(4 + 2 * step)}"
            engine.remove_node(name) if rng.random() < 0.2 else engine.add_node(random_node(rng, name))
        pod = random_pod(rng, f"p{step}")
        brief, full = (engine.loop_calls.decide(engine.memo.info(pod), brief=brief) for brief in (True, False))
        assert (brief.result, brief.message, brief.unschedulable_plugins) == (full.result, full.message, full.unschedulable_plugins)
        feasible_N = engine.state(pod).diagnosis().feasible_rows()
        assert bool(len(feasible_N)) == bool(brief.node_name)
        assert not brief.node_name or engine.table.find(brief.node_name) in feasible_N
        engine.schedule(pod)
    engine.check()
