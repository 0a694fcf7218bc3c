"""Which loop a direct replay takes, and what the array loop must do beside giving equal results."""

import pickle
import signal
import threading
from dataclasses import astuple
from functools import partial

import numpy as np
import pytest

import kubesim
from kubesim.scheduler import ScalarPlugin, SchedulerConfig
from kubesim.studies import workload
from kubesim.studies.configuration import configure_run
from kubesim.studies.environment import SchedulingEnv
from kubesim.studies.replay.batch.options import QUEUES
from kubesim.studies.replay.start import start_run
from kubesim.studies.replay.synthetic import generate_trace
from kubesim.studies.vector_environment import SchedulingVectorEnv
from tests.studies.modes import general_loop, queue_shortcuts

pytestmark = pytest.mark.slow

YEAR = 365 * 86_400
JOBS = {"arrival": [0, 1, 1, 2], "duration": [5, 9, 3, 4], "cpu": [6, 4, 4, 2]}
GANGS = JOBS | {"instances": [2, 1, 3, 1], "gang": True}
NODES = {"cpu": [8, 8, 12], "memory_gib": 32, "gpu": 2}
AVOIDED_NODE = {
    "apiVersion": "v1",
    "kind": "Node",
    "metadata": {"name": "avoided"},
    "spec": {"taints": [{"key": "old", "effect": "PreferNoSchedule"}]},
    "status": {"allocatable": {"cpu": "8", "memory": "8Gi"}},
}
BALANCE = {"name": "NodeResourcesBalancedAllocation", "args": {"resources": [{"name": "cpu"}, {"name": "nvidia.com/gpu"}]}}
FAILURE = [{"fault": "fail-node", "node": "node-1", "at": "1h"}]


class Indifferent(ScalarPlugin):
    name = "Indifferent"

    def score_node(self, pod, node):
        return 0


def on_both_loops(*arguments, **options):
    found = kubesim.replay(*arguments, **options)
    with general_loop():
        assert kubesim.replay(*arguments, **options) == found
    assert found.scheduler_routes.loop == "array"
    return found


@pytest.mark.parametrize(
    ("jobs", "options", "reason"),
    [
        (JOBS, {"faults": FAILURE, "policy": lambda decision: None}, "faults beside choices of nodes"),
        ({"arrival": range(33), "duration": 1, "cpu": 1, "node_selector": [f"a={n}" for n in range(33)]}, {"faults": FAILURE}, "32 sets"),
        (JOBS, {"scheduler_plugins": [Indifferent]}, "a custom plugin"),
        (JOBS, {"backlog": "upstream"}, 'backlog="upstream"'),
        (JOBS, {"scheduler_config": SchedulerConfig(cycle_ns=1000)}, "cycle_ns"),
        (JOBS, {"scheduler_config": {"profiles": [{"pluginConfig": [BALANCE]}]}}, "a balance of more than cpu and memory"),
        (JOBS, {"queue": "srtf", "speed": lambda job, placement: 1}, "speeds"),
        (JOBS, {"queue": "fifo", "watch_latency": "1ms"}, "a batch queue with a watch latency"),
        (JOBS, {"queue": "fifo", "policy": lambda decision: None}, "choices of nodes behind a batch queue"),
        (JOBS, {"nodes": [AVOIDED_NODE]}, "a score for preferred nodes, taints or images"),
        (JOBS, {"nodes": NODES | {"memory_gib": 2**16}}, "a node with 2^46"),
        (JOBS | {"memory_gib": 2**16}, {}, "a request of 2^46"),
        (JOBS | {"gpu": 0.5}, {"nodes": NODES | {"gpu": 17}}, "shared GPUs on a node with more than 16"),
        (JOBS | {"node_selector": "beta.kubernetes.io/os=linux"}, {}, "beta labels"),
        (GANGS | {"priority": [0, 1, 0, 0]}, {"kubernetes_version": "1.37"}, "gangs beside priorities in this version"),
    ],
)
def test_the_routes_say_why_a_run_takes_the_general_loop(jobs, options, reason):
    routes = kubesim.replay(jobs, **{"nodes": NODES} | options).scheduler_routes
    assert routes.loop == "general" and reason in routes.loop_reason
    assert str(routes).endswith(f"in the general loop, because of {routes.loop_reason}")


@pytest.mark.parametrize(
    ("jobs", "options"),
    [
        (JOBS, {"checkpoint": "1s"}),
        (JOBS | {"name": list("abcd"), "after": ["", "a", "", ""]}, {}),
        (GANGS, {"kubernetes_version": "1.37"}),
        (GANGS | {"priority": [0, 1, 2, 0]}, {}),
        (GANGS | {"gpu": [1, 0.5, 0.25, 0]}, {}),
        ({"arrival": range(300), "duration": 99, "cpu": 8, "priority": range(300)}, {"nodes": 1100}),
        ({"arrival": range(300), "duration": 99, "cpu": 1, "node_selector": [f"rack=r{rack}" for rack in range(300)]}, {}),
    ],
)
def test_ordinary_replays_take_the_array_loop(jobs, options):
    on_both_loops(jobs, **{"nodes": NODES} | options)


def test_a_gang_whose_pods_were_reordered_takes_the_general_loop():
    trace = kubesim.read_trace(GANGS)
    assert str(kubesim.replay(trace, NODES).scheduler_routes).endswith("in the array loop")
    trace.requests_PR[1, 0] += 1
    assert "not sorted by size" in kubesim.replay(trace, NODES).scheduler_routes.loop_reason


@pytest.mark.parametrize("queue", QUEUES)
def test_every_built_in_queue_takes_the_array_loop_with_checkpoints_and_restart_costs(queue):
    results = on_both_loops(GANGS, NODES, queue=queue, checkpoint="2s", checkpoint_cost="1s", restart_cost="1s")
    assert all(results.jobs["overhead_pod_seconds"])


@pytest.mark.filterwarnings("ignore:.*no duration")
@pytest.mark.parametrize("until", [None, "200s"])
def test_jobs_without_an_end_take_turns_for_as_long_as_the_run_goes_on(until):
    jobs = {"arrival": [0, 0, 95], "duration": [None, None, 1], "cpu": 8}
    results = on_both_loops(jobs, 1, queue=kubesim.BatchQueue(rank="las", suspend=True, blocking=False, interval="10s"), until=until)
    assert results.pods["reason"].count("Suspended") >= 9


def test_cluster_mode_names_no_loop():
    assert kubesim.replay(JOBS, NODES, mode="cluster").scheduler_routes.loop == ""


def test_the_variants_of_compare_take_the_array_loop():
    loops = {"takes_array_loop": lambda results: results.scheduler_routes.loop == "array"}
    comparison = kubesim.compare({"a": {}, "b": {"queue": "fifo"}}, trace=JOBS, nodes=NODES, seeds=1, workers=1, metrics=loops)
    assert all(comparison.runs["takes_array_loop"])


def test_a_plain_trace_repeats_the_last_decision_only_with_the_same_options():
    failure = [{"fault": "fail-node", "node": "node-1", "at": "1s"}]
    changes = [{"faults": failure}, {"mode": "direct"}, {"saturate": 200}, {"until": "3s"}, {"queue": "fifo"}, {"seed": np.int8(3)}, {}]
    for jobs in (JOBS, JOBS | {"gpu": 2}, JOBS | {"priority": [0, 1, 2, 3]}):
        for options in changes:
            kubesim.replay(JOBS, NODES)
            found = kubesim.replay(jobs, NODES, **options)
            expected = kubesim.replay(kubesim.read_trace(jobs), NODES, **options)
            assert found.pods == expected.pods
            assert (found.mode_reason, found.warnings) == (expected.mode_reason, expected.warnings)
    kubesim.replay(JOBS, NODES)
    with pytest.raises(ValueError, match="seed"):
        kubesim.replay(JOBS, NODES, seed=-1)


def test_a_change_to_a_trace_reaches_neither_earlier_results_nor_other_traces():
    trace = kubesim.read_trace(JOBS)
    earlier = kubesim.replay(trace, NODES)
    nodes = earlier.pods["node"]
    trace.templates[0].spec["priority"] = 7
    trace.time_limit_ns_J[:] = trace.name_J[:] = 1
    assert earlier.pods["priority"] == earlier.jobs["priority"] == [0] * 4
    assert earlier.pods["node"] is nodes and earlier.pods.names[0] == "namespace"
    assert kubesim.replay(JOBS, NODES) == earlier


# ---- limits ----------------------------------------------------------------------------------------------------------------------


def test_the_largest_amounts_and_priorities():
    nodes = {"cpu": [2**20] * 2, "memory_bytes": 2**46 - 1, "gpu": 16, "pods": 100_000}
    jobs = {"arrival": range(12), "duration": 20, "cpu": 2**18, "memory_bytes": [2**45 - 1, 2**45, 2**46 - 1] * 4}
    jobs |= {"gpu": [0.001, 16, 1024, 0.999] * 3, "priority": np.repeat([-(10**9), 0, 10**9], 4)}
    assert on_both_loops(jobs, nodes).metrics["preemptions"]


@pytest.mark.parametrize("until", [None, f"{25 * YEAR}s", f"{200 * YEAR}s"])
@pytest.mark.parametrize("count", [9, 12])
def test_jobs_of_ten_years_run_up_to_the_limit_of_a_hundred(count, until):
    jobs = {"arrival": [9 * YEAR] * count, "duration": 10 * YEAR, "cpu": 8}
    results = on_both_loops(jobs, 1, queue="fifo", until=until)
    assert any("limit of 100 years" in text for text in results.warnings) == (count == 12 and until is None)


def test_an_exit_beyond_64_bits_of_nanoseconds_never_comes():
    trace = kubesim.read_trace({"arrival": [0, 0, 0], "duration": 1, "cpu": 8})
    trace.duration_ns_J[:] = 100 * YEAR * 10**9
    rare_flushes = SchedulerConfig(unschedulable_max_ns=YEAR * 10**9)
    results = kubesim.replay(trace, 1, until=f"{201 * YEAR}s", scheduler_config=rare_flushes)
    assert results.jobs["state"] == ["Completed", "Completed", "Running"]


def test_the_sum_of_the_waits_may_exceed_64_bits_of_nanoseconds():
    stepped = kubesim.SteppedReplay({"arrival": [0] * 40 + [9 * YEAR], "duration": 1, "cpu": [99] * 40 + [1]}, 1, until=f"{9 * YEAR + 1}s",
                                    scheduler_config=SchedulerConfig(unschedulable_max_ns=YEAR * 10**9))  # fmt: skip
    assert stepped.reset().index == 40
    assert stepped.total_wait_seconds == pytest.approx(40 * 9 * YEAR)


# ---- signals, progress and threads -----------------------------------------------------------------------------------------------


def long_run():
    jobs = workload.read_workload(generate_trace(20_000, 0))
    return start_run(jobs, configure_run(jobs, {"nodes": None}), 0)


def test_progress_is_reported_during_the_run():
    run, counts = long_run(), []
    assert run.finish(lambda: counts.append(run.player.ended_count)).scheduler_routes.loop == "array"
    assert counts == sorted(counts) and len({*counts} - {0, 20_000}) >= 3


def test_progress_is_reported_between_the_calls_of_a_rank_function():
    jobs = workload.read_workload({"arrival": range(1000), "duration": 1, "cpu": 1})
    run = start_run(jobs, configure_run(jobs, {"nodes": 1, "queue": kubesim.BatchQueue(rank=lambda jobs, now: jobs.arrival)}), 0)
    counts = []
    run.finish(lambda: counts.append(run.player.ended_count))
    assert np.diff([*counts, 1000]).max() < 200


def test_progress_is_reported_within_a_long_batch():
    jobs = workload.read_workload({"arrival": [0] * 40_000, "duration": 1, "cpu": 0.05})
    run = start_run(jobs, configure_run(jobs, {"nodes": 400, "scheduler_config": SchedulerConfig(batch_max=10**6)}), 0)
    counts = []
    results = run.finish(lambda: counts.append(run.player.placed_count))
    assert any(0 < count < 40_000 for count in counts)
    assert set(results.pods["wait"]) == {0.001}


def test_ctrl_c_ends_a_run_that_calls_no_python_code():
    """The Pod that never fits is retried every five minutes, so the run would take long."""
    jobs = workload.read_workload({"arrival": [0], "duration": 1, "cpu": 99}, until=f"{200 * YEAR}s")
    config = configure_run(jobs, {"nodes": 1, "scheduler_config": SchedulerConfig(unschedulable_max_ns=1, unschedulable_flush_ns=1)})
    run = start_run(jobs, config, 0)
    main_thread = threading.get_ident()

    def interrupt():
        while not run.player.now_ns:  # another thread runs meanwhile, since the loop does not hold the GIL
            pass
        signal.pthread_kill(main_thread, signal.SIGINT)

    thread = threading.Thread(target=interrupt)
    with pytest.raises(KeyboardInterrupt):
        thread.start()
        run.finish()
    thread.join()


# ---- a caller who reads the scheduler's table ------------------------------------------------------------------------------------


def busy_jobs(rng):
    times = {"arrival": rng.integers(0, 40, 30), "duration": rng.integers(1, 30, 30)}
    return times | {"cpu": rng.choice([1, 4], 30), "priority": rng.choice([0, 5], 30)}


def step_and_read(stepped, first_read=0):
    """Leave every other choice to the scheduler, and read the table from one decision on."""
    shown = []
    while stepped.decision is not None:
        if len(shown) >= first_read:
            assert stepped.table.used_NR[: stepped.table.row_count, 0].tolist() == stepped.decision.used("cpu").tolist()
        shown.append((stepped.decision.index, stepped.total_wait_seconds))
        stepped.step(None if len(shown) % 2 else stepped.decision.feasible.argmax())
    return shown, stepped.table.pod_count_N.tolist(), stepped.truncated, stepped.results()


@pytest.mark.parametrize("first_read", [0, 12, 999])
@pytest.mark.parametrize("options", [{}, {"until": "30s"}, {"saturate": 150}])
def test_reading_the_table_moves_the_run_to_the_general_loop(first_read, options):
    def played():
        stepped = kubesim.SteppedReplay(busy_jobs(np.random.default_rng(0)), {"cpu": [8] * 3, "memory_gib": 8}, **options)
        stepped.reset(seed=3, jobs=slice(2, 30))
        return stepped, step_and_read(stepped, first_read)

    stepped, found = played()
    with general_loop():
        assert played()[1] == found
    assert found[-1].scheduler_routes.loop_reason == "SteppedReplay.table"
    stepped.reset()
    assert stepped.results().scheduler_routes.loop == "general"


def test_the_move_repeats_the_seed_of_a_branch():
    def branched():
        stepped = kubesim.SteppedReplay(busy_jobs(np.random.default_rng(0)), {"cpu": [8] * 9, "memory_gib": 8})
        stepped.reset()
        stepped.step()
        return stepped.branches(partial(step_and_read, first_read=12), seeds=[1, 2], workers=1)

    found = branched()
    with general_loop():
        assert branched() == found
    assert found[0] != found[1]


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_reward_function_that_begins_to_read_the_table_gets_the_calls_of_the_general_loop():
    def played():
        calls = []

        def reward(replay, waited_seconds):
            calls.append(waited_seconds)
            return waited_seconds + (replay.table.used_NR[0, 0] if len(calls) > 20 else 0)

        envs = SchedulingVectorEnv(2, busy_jobs, NODES, reward=reward)
        envs.reset(seed=0)
        steps = [envs.step([3, number % 3]) for number in range(50)]
        return calls, [(observations["free"].tolist(), rewards.tolist(), ends.tolist()) for observations, rewards, ends, *_ in steps]

    found = played()
    with general_loop():
        assert played() == found


def test_an_environment_takes_the_array_loop_for_nodes_and_the_general_one_for_jobs():
    routes = [SchedulingEnv(JOBS, NODES, decisions=kind).replay.results().scheduler_routes for kind in ("node", "job")]
    assert [(each.loop, each.loop_reason) for each in routes] == [("array", ""), ("general", 'decisions="job"')]


MANY_NODES = [{"count": 48, "cpu": 12, "memory_gib": 32, "gpu": 2}]
REBOOT = [{"fault": "random-failures", "mtbf": "1h", "mttr": "1s"}]


@pytest.mark.parametrize(
    ("jobs", "nodes", "options", "reason"),
    [
        (JOBS, MANY_NODES, {"queue": "srtf"}, ""),
        (JOBS, MANY_NODES, {"queue": "srtf", "faults": REBOOT, "speed": lambda *_: 2, "checkpoint": "2s", "checkpoint_cost": "1s"}, ""),
        (GANGS | {"gang": False}, MANY_NODES, {"queue": "srtf"}, ""),
        (JOBS | {"gpu": [3, 1, 1, 1], "split_over_nodes": [2, 1, 1, 1]}, MANY_NODES, {"queue": "srtf"}, ""),
        (GANGS | {"gpu": 0.5}, MANY_NODES, {"queue": "srtf"}, ""),
        (JOBS, MANY_NODES, {"queue": "backfill", "quotas": {"*": {"cpu": 16}}, "watch_latency": "1ms"}, ""),
        (JOBS, NODES, {"queue": "backfill"}, "fewer than 48 nodes"),
        (JOBS | {"cpu": 4}, MANY_NODES, {"queue": "backfill"}, "Pods that are so alike that all nodes count as one"),
        (JOBS, MANY_NODES, {"queue": "srtf", "quotas": {"*": {"cpu": 8}}}, "suspend beside quotas"),
        (JOBS, MANY_NODES, {"queue": QUEUES["srtf"]._replace(rank=lambda jobs, now: jobs.remaining)}, "suspend beside a rank function"),
        (JOBS, MANY_NODES, {"queue": "srtf", "watch_latency": "1ms"}, "suspend beside a watch latency or a cycle time"),
        (JOBS, MANY_NODES, {"queue": "srtf", "mode": "cluster"}, "suspend beside cluster mode"),
    ],
)
def test_the_routes_say_whether_a_batch_queue_has_used_its_index(jobs, nodes, options, reason):
    routes = kubesim.replay(jobs, nodes, **options).scheduler_routes
    expected = {"queue_search": "plain" if reason else "index", "queue_search_reason": reason}
    for each in (routes, pickle.loads(pickle.dumps(routes))):
        assert expected.items() <= each.to_dict().items()
    assert (f"without its index, because of {reason}" if reason else "a batch queue with its index") in str(routes)
    assert len(astuple(routes)) == len(vars(routes)) == 6


def test_the_routes_say_that_a_queue_has_dropped_its_index():
    with queue_shortcuts(indexed_nodes_min=1, work_allowance=-1):
        routes = kubesim.replay(JOBS, NODES, queue="srtf").scheduler_routes
    assert (routes.queue_search, routes.queue_search_reason) == ("plain", "an index that cost more than it saved")


def test_the_routes_say_that_a_stuck_job_has_cost_a_queue_its_index():
    service = {"arrival": 0, "duration": None, "cpu": 12}
    stuck = {"arrival": 1, "duration": 5, "cpu": 5, "instances": 96, "gang": True}
    routes = kubesim.replay([service, stuck], MANY_NODES, queue=kubesim.BatchQueue(suspend=True)).scheduler_routes
    assert (routes.queue_search, routes.queue_search_reason) == ("plain", "a job for which endless jobs leave no room")


def test_the_routes_of_a_replay_without_a_batch_queue_do_not_mention_one():
    routes = kubesim.replay(JOBS, NODES).scheduler_routes
    assert routes.queue_search == "" and "queue_search" not in routes.to_dict() and "queue" not in str(routes)
