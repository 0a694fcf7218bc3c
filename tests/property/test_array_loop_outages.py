"""Both loops of a replay give the same result if faults hit gangs, or jobs behind a batch queue.

test_array_loop.py has larger such scenes. Those here have a few jobs on a coarse grid of times, so that a fault often meets another
event. Many jobs have no end, so that the queue has to give others up.
"""

import numpy as np
import pytest

from kubesim import BatchQueue, read_trace
from tests.property.replay_scenes import Scene, enlarge_first_pods_of_gangs, forbid_some_preemptions, tolerate_some_taints
from tests.property.seeded import for_seeds
from tests.property.two_loops import check_scene

pytestmark = pytest.mark.filterwarnings("ignore:.*no duration")
QUEUES = (
    *("kubernetes", "fifo", "backfill", "conservative", "srtf", "las", "fairshare", "drf"),
    BatchQueue(blocking=False),
    BatchQueue(rank="srtf", interval="30s"),
    BatchQueue(backfill=True, interval="50s"),
)
OPTIONS = {"checkpoint": "40s", "restart_cost": "7s", "keep_progress": False, "until": "3000s", "quotas": {"*": {"cpu": 16}}}
TWO_NODES = [{"name": name, "cpu": 8, "memory_gib": 32} for name in "ab"]


def draw_jobs(rng, grid):
    count = rng.integers(2, 9)
    durations = rng.choice([0, grid, 3 * grid, 400, 1000], count).tolist()
    endless_share = rng.choice([0, 0.2, 0.6])
    jobs = {
        "arrival": grid * np.sort(rng.integers(0, rng.choice([1, 4, 12]), count)),
        "duration": [None if rng.random() < endless_share else each for each in durations],
        "cpu": rng.choice([2, 4, 8, 8], count),
        "instances": rng.choice([1, 1, 2, 2, 3], count),
        "gang": rng.random(count) < 0.8,
        "owner": rng.choice(["a", "b"], count).tolist(),
    }
    for name, values, chance in [("priority", [0, 0, 5, 9], 0.7), ("gpu", [0, 0.5, 0.6, 1], 0.4), ("time_limit", [10, 100, 500], 0.1)]:
        if rng.random() < chance:
            jobs[name] = rng.choice(values, count)
    return jobs


def draw_fault(rng, grid, names):
    kind = rng.choice(["fail-node", "fail-node", "cordon-node", "drain-node"]).item()
    nodes = rng.choice(names, rng.choice([1, 1, 2]), replace=False).tolist()
    fault = {"fault": kind, "at": f"{grid * rng.integers(12)}s", "nodes": nodes}
    if rng.random() < 0.75:
        fault["duration"] = f"{rng.choice([0.001, grid, 2 * grid, 400, 2000])}s"
    return fault


def draw_scene(seed):
    rng = np.random.default_rng(seed)
    grid = rng.choice([5, 5, 50, 60])  # the node lifecycle controller acts every 5 s
    names = [f"n{number}" for number in range(rng.integers(2, 6))]
    nodes = [{"name": name, "cpu": rng.choice([8, 8, 16]).item(), "memory_gib": 64, "gpu": 2} for name in names]
    trace = read_trace(draw_jobs(rng, grid))
    for change in (tolerate_some_taints, enlarge_first_pods_of_gangs, forbid_some_preemptions):
        if rng.random() < 0.4:
            change(trace, rng)
    options = {name: value for name, value in OPTIONS.items() if rng.random() < 0.2}
    options["queue"] = QUEUES[rng.integers(len(QUEUES))]
    options["faults"] = [draw_fault(rng, grid, names) for _ in range(rng.integers(1, 5))]
    return Scene(trace, nodes, options)


@pytest.mark.slow
@for_seeds(300)
def test_the_two_loops_are_equal(seed):
    check_scene(draw_scene(seed), seed, "outages")


def tolerating_all(jobs):
    trace = read_trace(jobs)
    trace.templates = [template._replace(spec=template.spec | {"tolerations": [{"operator": "Exists"}]}) for template in trace.templates]
    return trace


def test_a_node_that_boots_again_fails_its_pod_and_so_evicts_the_rest_of_the_gang():
    faults = [{"fault": "fail-node", "node": "b", "at": "25s", "duration": "5s"}]
    jobs = {"arrival": [0], "duration": 60, "cpu": 8, "instances": 2, "gang": True}
    run = check_scene(Scene(jobs, TWO_NODES, {"faults": faults, "queue": "backfill", "checkpoint": "10s"}), theme="outages")
    assert run.results.pods["ended"] == [30, 30, 70, 70]
    assert sorted(run.results.pods["reason"][:2]) == ["EvictionByEvictionAPI", "Unknown"]


def test_a_gang_works_only_once_its_last_node_has_power():
    faults = [{"fault": "fail-node", "node": "b", "duration": "20s"}]
    jobs = {"arrival": [5], "duration": 60, "cpu": 8, "instances": 2, "gang": True}
    run = check_scene(Scene(jobs, TWO_NODES, {"faults": faults, "queue": "fifo"}), theme="outages")
    assert sorted(run.results.pods["ready"]) == [5, 20]
    assert run.results.pods["ended"] == [80, 80]


def test_the_intervals_of_a_queue_do_not_prolong_a_run_whose_only_job_has_no_power():
    trace = tolerating_all({"arrival": [0, 1], "duration": 600, "cpu": 8})
    options = {"faults": [{"fault": "fail-node", "node": "a", "at": "10s"}], "queue": BatchQueue(rank="srtf", interval="1m")}
    run = check_scene(Scene(trace, TWO_NODES[:1], options), theme="outages")
    assert run.player.idle_ns


def test_a_job_that_was_given_up_preempts_once_its_node_is_back():
    jobs = {"arrival": [0, 20], "duration": [None, 60], "cpu": 8, "priority": [0, 9]}
    faults = [{"fault": "cordon-node", "node": "a", "at": "10s", "duration": "1m"}]
    run = check_scene(Scene(jobs, TWO_NODES[:1], {"faults": faults, "queue": "fifo"}), theme="outages")
    assert run.results.jobs["started"] == [0, 70]


def test_the_queue_takes_back_a_job_that_the_scheduler_would_preempt_for():
    """The gang evicts the first job when it loses its node "b". Once that is back, only the scheduler sees a chance for the third job."""
    ranked = []

    def by_priority(jobs, now):
        ranked.append((now, jobs.arrival.tolist()))
        return -jobs.priority

    nodes = [{"name": "a", "cpu": 8, "memory_gib": 8}, {"name": "b", "cpu": 4, "memory_gib": 8}]
    jobs = {"arrival": [0, 10, 20], "duration": [None] * 3, "cpu": [4, 4, 8], "instances": [1, 2, 1], "gang": True, "priority": [0, 2, 1]}
    faults = [{"fault": "fail-node", "node": "b", "at": "20s", "duration": "1000s"}]
    check_scene(Scene(jobs, nodes, {"faults": faults, "queue": BatchQueue(rank=by_priority), "until": "1h"}), theme="outages")
    assert [arrivals for now, arrivals in ranked if now == 1020] == [[0, 20], [0, 20]]  # once in each loop


def test_the_scheduler_may_bind_a_pod_before_the_queue_has_seen_its_node_return(monkeypatch):
    """A queue forbids that for a job that it has given up, so make it believe that the node is gone for good."""
    monkeypatch.setattr("kubesim.studies.replay.batch.capacity.NodeCapacity.count_returning", lambda *arguments: 0)
    jobs = {"arrival": [1, 120], "duration": 100, "cpu": 8, "instances": [2, 1], "gang": True}
    faults = [{"fault": "cordon-node", "node": "b", "duration": "100s"}]
    run = check_scene(Scene(jobs, TWO_NODES, {"faults": faults, "queue": "backfill"}), theme="outages")
    assert run.results.jobs["started"] == [100, 200]
    assert run.results.scheduler_routes.rejected


def test_a_job_that_was_given_up_does_not_delay_the_retry_of_another():
    """The second gang is given up. The third preempts the first, and gets the GPUs that are free when it is retried."""
    nodes = [{"count": 2, "cpu": 16, "memory_gib": 64, "gpu": 2}]
    jobs = {"arrival": [60, 60, 120], "duration": [None] * 3, "cpu": [4, 8, 8], "gpu": [0.6, 1, 0.6], "priority": [5, 0, 9]}
    run = check_scene(Scene(jobs | {"instances": [3, 2, 3], "gang": True}, nodes, {"queue": "fifo"}), seed=300, theme="gangs")
    assert run.results.jobs["started"] == [60, None, 120]
