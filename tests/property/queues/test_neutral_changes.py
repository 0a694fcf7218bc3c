"""A change without effect changes no time and no node.

neutral_changes.py lists such changes: a fault that is over, a filter that passes every node, a job that fits nowhere, a quota that
nobody reaches. scenes.py draws the replays to which they are made, with all queues and features.

    python -m tools.tiny_search --neutral-changes --cases 10000    # or --shrink SEED, for the seed of a failure here
"""

from functools import partial
from inspect import signature

import numpy as np
import pytest

import kubesim
from kubesim import BatchQueue
from kubesim.cluster.options import ClusterSettings
from tests.property.queues.neutral_cases import CHANGES_BY_NAME, NeutralCase, check_case, draw_case
from tests.property.queues.neutral_changes import CHANGES, Change, fault, given, with_items
from tests.property.queues.scenes import QUIET_UNTIL, Difference, draw_scene, queue_of
from tests.property.seeded import for_seeds


@for_seeds(30)
def test_a_change_without_effect_changes_no_run(seed):
    check_case(draw_case(seed))


@pytest.mark.parametrize(
    ("seed", "name"),
    [
        pytest.param(976148047998, "rank_function", id="a rank function, with an interval and a latency"),
        pytest.param(422015556874, "exact_limits", id="a time limit that begins after a latency"),
        pytest.param(422015556827, "topology_of_one_domain", id="a gang that fits nowhere, with seeded ties"),
        pytest.param(228225985306, "set_start_time", id="the random choices of an autoscaler"),
        pytest.param(228225986248, "late_fault", id="a refused borrower that starts ahead of its own reservation"),
        pytest.param(228225988808, "topology_of_one_domain", id="a filter that still counts a suspended Pod"),
        pytest.param(894722488166, "share_of_one_owner", id="usage that grows within a decision"),
    ],
)
def test_a_rare_scene(seed, name):
    check_case(NeutralCase(draw_scene(seed), (name,), seed))


def test_a_refused_node_does_not_count_while_the_scheduler_has_yet_to_see_an_end():
    scene = given(draw_scene(364061051), watch_latency="1s")
    check_case(NeutralCase(scene, ("refused_node",), seed=0))


@pytest.mark.parametrize("mode", ["auto", "cluster"])
def test_an_ample_quota_admits_a_follower_before_a_victim_returns(mode):
    """The first job ends in the very instant in which the victim is created again."""
    jobs = [
        {"name": "first", "arrival": 0, "duration": 10, "cpu": 1, "owner": "a"},
        {"name": "victim", "arrival": 0, "duration": 50, "cpu": 3, "owner": "a"},
        {"name": "follower", "arrival": 0, "duration": 20, "cpu": 3, "owner": "a", "after": "first"},
        {"name": "urgent", "arrival": 10, "duration": 5, "cpu": 3, "owner": "a", "priority": 5},
    ]
    replay = partial(kubesim.replay, jobs, [{"cpu": 4, "memory_gib": 8}], mode=mode)
    assert replay(quotas={"a": {"cpu": 99}}).jobs["ended"] == replay().jobs["ended"] == [10.002, 85.007, 35.005, 15.003]


@pytest.mark.parametrize("mode", ["auto", "cluster"])
def test_an_ample_quota_keeps_the_order_of_two_followers_of_one_instant(mode):
    jobs = [
        {"name": "a", "arrival": 0, "duration": 10, "cpu": 2},
        {"name": "b", "arrival": 1, "duration": 9, "cpu": 2},
        {"name": "after-b", "arrival": 2, "duration": 5, "cpu": 2, "after": "b"},
        {"name": "after-a", "arrival": 3, "duration": 5, "cpu": 2, "after": "a"},
    ]
    replay = partial(kubesim.replay, [job | {"owner": "x"} for job in jobs], [{"cpu": 4, "memory_gib": 8, "count": 2}], mode=mode)
    assert list(replay(quotas={"x": {"cpu": 99}}).pods) == list(replay().pods)


def gangs_of_one_owner(count):
    rng = np.random.default_rng(20270108)
    times = {"duration": rng.integers(10, 300, count), "arrival": rng.exponential(9, count).cumsum().astype(int)}
    sizes = {"cpu": rng.choice([1, 2, 4], count), "instances": rng.choice([1, 2, 4], count), "gang": np.ones(count, bool)}
    return times | sizes | {"owner": np.full(count, "a"), "cancel_after": rng.integers(50, 900, count)}


@pytest.mark.slow
def test_a_new_ranking_in_the_same_order_keeps_the_time_of_a_decision():
    replay = partial(kubesim.replay, gangs_of_one_owner(1000), [{"count": 12, "cpu": 8, "memory_gib": 64}], watch_latency="1s")
    ranked = replay(queue=BatchQueue(rank="drf", backfill="conservative"))
    assert list(ranked.pods) == list(replay(queue="conservative").pods)


def test_every_option_has_an_entry():
    """If this fails for an option that you have added, give it a neutral value in ``CHANGES`` of neutral_changes.py."""
    options = {*signature(kubesim.replay).parameters, *ClusterSettings.__annotations__} - {"options"}
    options |= {f"BatchQueue.{name}" for name in BatchQueue._fields}
    assert {name for change in CHANGES for name in change.options.split()} == options


def arguments_of(scene):
    fields = queue_of(scene)._asdict() if queue_of(scene) else {}
    return {"trace": scene.jobs, "nodes": scene.nodes, **scene.options} | {f"BatchQueue.{name}": value for name, value in fields.items()}


@pytest.mark.slow
def test_each_entry_changes_the_options_that_it_names():
    scenes = [draw_scene(seed) for seed in range(500)]
    assert len(CHANGES_BY_NAME) == sum(isinstance(change, Change) for change in CHANGES)
    for name, change in CHANGES_BY_NAME.items():
        unchanged = set(change.options.split())
        for seed, scene in enumerate(scenes):
            if unchanged and (pair := NeutralCase(scene, (), seed).pair(name)):
                before = arguments_of(pair.plain)
                after = arguments_of(pair.changed)
                unchanged = {option for option in unchanged if before.get(option) == after.get(option)}
        assert not unchanged, name


@pytest.mark.slow
def test_a_change_with_an_effect_is_found(monkeypatch):
    def cordon_among_the_jobs(scene, rng):
        return with_items(scene, "faults", fault("cordon", scene.nodes[0], QUIET_UNTIL, 1))

    monkeypatch.setitem(CHANGES_BY_NAME, "planted", Change(cordon_among_the_jobs))
    cases = (NeutralCase(draw_scene(seed), ("planted",), seed) for seed in range(20))
    with pytest.raises(Difference, match="planted"):
        list(map(check_case, cases))
