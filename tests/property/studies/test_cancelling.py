"""Cancelled jobs give the same run on each route: the array loop, the general loop and a whole cluster.

The scenes are those of the other properties, with a ``cancel_after`` for some jobs. test_plain_queue.py checks the starts themselves.
"""

from random import Random

import numpy as np
import pytest

import kubesim
from kubesim.kernel.time import MILLISECOND, SECOND
from tests.property import replay_scenes
from tests.property.queues import scenes
from tests.property.seeded import for_seeds
from tests.property.two_loops import check_scene
from tests.studies.modes import assert_equal_results, assert_equal_tables, general_loop

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")
THEMES = ("plain", "priorities", "shares", "gangs", "fifo")
PODS_MAX = 300


def draw_scene(seed):
    """Whole seconds meet the arrivals and the ends behind a batch queue."""
    rng = Random(seed)
    scene = scenes.draw_scene(seed)
    cells = [None, None, None, 0, 10, 20, 50, 100]
    return scene._replace(jobs=[job | {"cancel_after": rng.choice([*cells, rng.randint(1, 400)])} for job in scene.jobs])


def check_ends(scene, results):
    """No job outlasts its ``cancel_after``, and one that is cancelled ends just then, with all its Pods."""
    after = {job["name"]: job["cancel_after"] for job in scene.jobs}
    for job in results.jobs:
        due = np.inf if after[job["name"]] is None else job["arrival"] + after[job["name"]]
        if job["state"] == "Cancelled":
            assert job["ended"] == due
            assert job["running"] + job["total_wait"] == pytest.approx(after[job["name"]])
            assert all(pod["ended"] <= due for pod in results.pods if pod["job"] == job["name"])
        elif due <= scene.options.get("until", np.inf):
            assert due == np.inf or job["ended"] <= due


def check_loops(seed):
    scene = draw_scene(seed)
    results = kubesim.replay(scene.jobs, scene.nodes, **scene.options)
    check_ends(scene, results)
    with general_loop():
        assert_equal_tables(results, kubesim.replay(scene.jobs, scene.nodes, **scene.options))


def check_modes(seed):
    scene = draw_scene(seed)
    scene.options.pop("watch_latency", None)  # direct mode refuses it
    direct, cluster = (kubesim.replay(scene.jobs, scene.nodes, mode=mode, **scene.options) for mode in ("direct", "cluster"))
    assert_equal_results(direct, cluster)


def check_long_queue(seed):
    """These scenes fill the scheduler's own queue, with cohorts and nominations."""
    theme = THEMES[seed % len(THEMES)]
    scene = replay_scenes.draw_scene(seed, theme)
    trace = scene.jobs.head(PODS_MAX)
    rng = np.random.default_rng(seed)
    after_ns_J = rng.choice(trace.duration_ns_J.clip(min=SECOND), trace.job_count) // SECOND * SECOND
    after_ns_J += rng.choice([0, 0, 1, 3], trace.job_count) * MILLISECOND  # the instants of the watch's deliveries
    trace = trace._copy_with(cancel_after_ns_J=np.where(rng.random(trace.job_count) < 0.5, after_ns_J, -1))
    check_scene(scene._replace(jobs=trace), seed, theme="cancelling")


@for_seeds(15)
def test_the_two_loops_are_equal(seed):
    check_loops(seed)


def test_a_job_that_is_evicted_as_it_completes_is_still_cancelled():
    check_loops(309963925)


@for_seeds(5)
def test_the_two_loops_are_equal_with_long_queues(seed):
    check_long_queue(seed)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [88, 113, 147])
def test_a_cancellation_that_meets_a_cohort_or_a_delivery(seed):
    check_long_queue(seed)


@pytest.mark.slow
@for_seeds(20)
def test_the_two_modes_are_equal(seed):
    check_modes(seed)
