"""While nominations come and go, an engine with its caches decides as a new one that filters every node anew."""

from typing import Any

import pytest

from kubesim.kernel.rng import Stream
from kubesim.scheduler.config.profile import SchedulerConfig
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.runtime.cycle import SignatureState
from tests.scheduler.builders import node, pod

pytestmark = pytest.mark.slow

NODES = ("n0", "n1", "n2")
SEEDS, STEPS = 12, 50


def engine_of(bound: dict[str, Any], nominated: dict[str, tuple[Any, str]]) -> SchedulingEngine:
    engine = SchedulingEngine(SchedulerConfig(tie_break="first"))
    for name in NODES:
        engine.add_node(node(name, cpu="4", memory="4Gi"))
    for each in bound.values():
        engine.add_pod(each)
    for each, name in nominated.values():
        engine.nominate(each, name)
    return engine


def decided(engine: SchedulingEngine, waiting: Any) -> tuple[str, str, list[str]]:
    decision = engine.loop_calls.decide(engine.memo.info(waiting))
    preemption = decision.post_filter and decision.post_filter.preemption
    return decision.node_name, decision.message, [victim.key for victim in preemption.chosen.victims] if preemption else []


@pytest.mark.parametrize("seed", range(SEEDS))
def test_nominations_come_and_go(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    pick = Stream(seed, "nominations").choice
    waiting = [pod(f"w{number}", "3", pick(("1Gi", "3Gi")), priority=pick((5, 9))) for number in range(4)]
    bound = {name: pod(name, "2", "1Gi", on=name) for name in NODES}
    nominated: dict[str, tuple[Any, str]] = {}
    engine = engine_of(bound, nominated)
    for _ in range(STEPS):
        name, one = pick(NODES), pick(waiting)
        uid = engine.memo.info(one).uid
        if pick((True, True, True, False)):
            engine.nominator.remove(uid)
            if not nominated.pop(uid, None):
                engine.nominate(*nominated.setdefault(uid, (one, name)))
        elif name in bound:
            engine.remove_pod(bound.pop(name))
        else:
            engine.add_pod(bound.setdefault(name, pod(name, "2", "1Gi", on=name, priority=pick((0, 7)))))
        found = [decided(engine, each) for each in waiting]
        with monkeypatch.context() as patched:
            patched.setattr(SignatureState, "is_decided_by_kernels", lambda state, row: False)
            assert found == [decided(engine_of(bound, nominated), each) for each in waiting]
    engine.check()
