"""An ``Allocator``: what its answers do, what it is shown, and what is refused."""

import gc
import tracemalloc
import weakref

import numpy as np
import pytest
from pytest import approx

import kubesim
from kubesim import Allocator, Hold, PluginError
from kubesim.scheduler import ScalarPlugin
from kubesim.workload.generators import deployment

NODES = [{"name": f"n{row}", "cpu": 2, "memory": "8Gi", "labels": f"rack={'ab'[row // 2]}"} for row in range(4)]


def job(name="train", arrival=0, duration=100, **more):
    return {"name": name, "arrival": arrival, "duration": duration, "cpu": 1, **more}


def replay(jobs, allocate, nodes=NODES, options=None, **allocator):
    return kubesim.replay(jobs, nodes, queue=Allocator(allocate, **allocator), **options or {})


def test_a_job_grows_at_a_round_and_pays_for_it():
    shown = []

    def grow(decision):
        shown.append((decision.time, decision.sizes[0], decision.jobs.pods[0], decision.jobs.usage("cpu")[0] / 1000))
        return np.array([4 if decision.time else 1])

    results = replay([job(instances=2, gang=True)], grow, options={"restart_cost": "5s"}, interval="40s", max_pods=4)
    assert shown == [(0, 0, 2, 0), (40, 1, 2, 40), (80, 4, 2, 200)]
    expected = {"ended": 85, "pods": 2, "cpu": 2, "suspensions": 1, "attempts": 5}
    expected |= {"running_pod_seconds": 220, "overhead_pod_seconds": 20, "total_wait": 0}
    assert {name: results.jobs[0][name] for name in expected} == expected
    assert results.pods["wait"] == [0] * 5 and results.accounting["core_hours"] == approx([200 / 3600] * 2, abs=1e-6)


def test_two_jobs_swap_their_nodes_and_speed_sees_the_new_place():
    def swap(decision):
        return [["n0"], ["n2"]][:: -1 if decision.time else 1] if len(decision.jobs) == 2 else None

    speed = {"speed": lambda job, placement: 2 if placement.labels[0]["rack"] == "a" else 1}
    results = replay([job("x", cpu=2), job("y", cpu=2)], swap, options=speed, interval="20s")
    assert (results.jobs["ended"], results.pods["node"]) == ([80, 60], ["n0", "n2", "n2", "n0"])


def test_a_held_job_is_not_shown_until_its_time():
    times = []

    def at_night(decision):
        times.append((decision.time, len(decision.jobs)))
        return {index: Hold(500) if decision.time < 500 else 1 for index in decision.jobs.index[decision.sizes == 0]}

    assert replay([job("x"), job("y", 10)], at_night).jobs["started"] == [500, 500]
    assert times == [(0, 1), (10, 1), (500, 2)]


class NotFirst(ScalarPlugin):
    def filter_node(self, pod, node):
        return "node(s) were the first" if node.name == "n0" else None


@pytest.mark.parametrize("options", [{"scheduler_plugins": [NotFirst]}, {"faults": [{"fault": "cordon-node", "node": "n0", "at": "0s"}]}])
def test_a_node_that_does_not_take_a_job_is_shown_avoided_and_refused(options):
    def everywhere(decision):
        assert decision.allowed.tolist() == [[False, True, True, True]] and decision.node_labels[3]["rack"] == "b"
        return [6]

    assert set(replay([job(arrival=1)], everywhere, options=options, max_pods=6).pods["node"]) == {"n1", "n2", "n3"}
    with pytest.raises(PluginError, match="job train gets n0"):
        replay([job(arrival=1)], lambda decision: [[0]], options=options)


@pytest.mark.slow
def test_other_pods_keep_their_room():
    options = {"manifests": deployment("web", 3, "app:1", {"cpu": "2"}), "trace": [job(arrival=60)], "nodes": NODES}
    queues = {"rest": {"queue": Allocator(lambda decision: [int(decision.state.free("cpu").sum()) // 1000], max_pods=8)}}
    queues["all"] = {"queue": Allocator(lambda decision: [8], max_pods=8)}
    rest, everything = kubesim.compare(queues, **options, seeds=1, workers="serial", progress=False).runs
    assert rest["job_completion_mean_seconds"] == approx(50) and "have room for 2" in everything["error"]


def test_shares_of_gpus_must_fit_single_devices():
    nodes, jobs = [{"cpu": 8, "memory": "8Gi", "gpu": 2}], [job(gpu=0.6)]
    assert replay(jobs, lambda decision: [2], nodes, max_pods=3).jobs["ended"] == [50]
    with pytest.raises(PluginError, match="have room for 2"):
        replay(jobs, lambda decision: [3], nodes, max_pods=3)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("answer", "message"),
    [
        ([9], "job train gets 9 Pods, but the nodes that take it have room for 8"),
        ([10], "job train gets 10 Pods; expected 0 to 9, or a larger max_pods"),
        ([-(10**30)], "expected 0 to 9"),
        ([["n1"] * 3], "job train gets n1 for its Pod 2, but that node has no room for it"),
        ([["n9"]], "job train gets the node 'n9'"),
        ([[-1]], "job train gets the node -1"),
        ([1.5], "job train gets 1.5; expected a whole number"),
        ([True], "job train gets True"),
        (["n1"], "job train gets 'n1'"),
        ([Hold(0)], "job train is held until 0; expected a later time"),
        ([Hold(float("nan"))], "is held until nan"),
        ([1, 1], "expected an entry for each of 1 jobs"),
        (Hold(5), "expected an entry for each"),
        ({"train": 1}, "has the key 'train'"),
        ({1: 1}, "has the key 1"),
    ],
)
def test_an_impossible_answer_is_refused_by_name_and_can_be_given_again(answer, message):
    jobs = [job(), job("later", 500)]
    with pytest.raises(PluginError, match=f"the allocator <lambda> at 0 s: .*{message}"):
        replay(jobs, lambda decision: answer, max_pods=9)
    stepped = kubesim.SteppedReplay(jobs, NODES, decisions="allocation", queue=Allocator(max_pods=9))
    stepped.reset()
    with pytest.raises(ValueError, match=message):
        stepped.step(answer)
    assert stepped.step([2]).time == 500 and stepped.results().jobs["ended"] == [50, None]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"quotas": {"*": {"cpu": 1}}}, "quotas cannot be combined"),
        ({"policy": len}, "policy cannot be combined"),
        ({"watch_latency": "1ms"}, "watch_latency cannot be combined"),
        ({"queue": Allocator()}, "function is None"),
        ({"queue": Allocator(len, max_pods=0)}, "max_pods is 0"),
        ({"queue": Allocator(len, max_pods=10**9)}, "at most 30,000,000 Pods"),
        ({"queue": Allocator(len, interval="0s")}, "interval is '0s'"),
    ],
)
def test_bad_options_are_refused_by_name(options, message):
    with pytest.raises(ValueError, match=message):
        kubesim.replay([job()], NODES, **{"queue": Allocator(len), **options})


@pytest.mark.parametrize("interval", [None, "6h"])
def test_a_replay_ends_and_names_the_job_that_never_gets_nodes(interval):
    results = replay([job(instances=2)], lambda decision: None, interval=interval)
    assert (
        "independent Pods" in results.warnings[0] and "job train did not end, because the allocator gave it no nodes" in results.warnings[1]
    )
    assert [results.metrics[name] for name in ("pods", "pods_unscheduled", "jobs_unfinished")] == [2, 2, 1]


def test_rounds_go_on_while_the_run_does():
    late = replay([job()], lambda decision: [int(decision.time >= 50 * 86400)], interval="24h", options={"until": "2400h"})
    assert late.jobs["started"] == [50 * 86400]


@pytest.mark.slow
def test_changes_that_leave_no_time_to_work_are_refused():
    with pytest.raises(ValueError, match="before they make progress"):
        replay([job()], lambda decision: [[int(decision.time) % 2]], options={"restart_cost": "2s"}, interval="1s")


@pytest.mark.parametrize("mode", ["direct", "cluster"])
def test_a_finished_replay_is_freed(mode):
    players = []

    def allocate(decision):
        players.append(weakref.ref(decision._player))
        return [1]

    results = replay([job()], allocate, interval="60s", options={"mode": mode, "until": "70s"})
    gc.collect()
    assert results.jobs["state"] == ["Running"] and players[0]() is None


@pytest.mark.parametrize("mode", ["direct", "cluster"])
def test_idle_rounds_are_no_part_of_the_results(mode):
    jobs = [job("fits"), job("left-out"), job("web", duration=None)]
    options = {"mode": mode, "faults": [{"fault": "cordon-node", "node": "n3", "at": "48h"}]}
    results = replay(jobs, lambda decision: [int(name != "left-out") for name in decision.jobs.name], options=options, interval="24h")
    assert results.metrics["duration_seconds"] == 100 and results.jobs["running"] == [100, 0, 100]
    assert results.jobs["left_pod_seconds"] == [0, 100, 0] and min(results.nodes["in_use_seconds"]) >= 0


@pytest.mark.parametrize("mode", ["direct", "cluster"])
def test_a_rejected_job_ends_and_keeps_its_account(mode):
    def allocate(decision):
        return ["reject" if name == "never" or (name == "late" and decision.time >= 30) else 2 for name in decision.jobs.name]

    jobs = [job("late"), job("never"), job("next", after="never")]
    results = replay(jobs, allocate, options={"mode": mode}, interval="30s", max_pods=2)
    columns = [results.jobs[name] for name in ("outcome", "ended", "done_pod_seconds", "left_pod_seconds")]
    assert columns == [["rejected", "rejected", "finished"], [30, 0, 50], [60, 0, 100], [40, 100, 0]]
    assert [results.metrics[name] for name in ("jobs_rejected", "jobs_unfinished", "pods_unscheduled")] == [2, 0, 0]
    assert "job late (and 1 more) was rejected" in results.warnings[0]


@pytest.mark.parametrize("mode", ["direct", "cluster"])
def test_jobs_that_take_turns_with_spare_pods_keep_their_own_requests_and_usage(mode):
    seen = []

    def allocate(decision):
        seen.append((decision.state.usage("cpu"), decision.state.allocated("cpu")))
        return [8000 // int(cpu) for cpu in decision.jobs.request("cpu")]

    jobs = [job(f"j{index}", 100 * index, 80, cpu=1 + index % 2, owner="ab"[index % 2], namespace=f"n{index}") for index in range(3)]
    results = replay(jobs, allocate, options={"mode": mode}, interval="205s", max_pods=8)
    sizes = [8, 4, 8]
    assert results.pods["name"] == [f"j{index}.{pod}" for index in range(3) for pod in range(sizes[index])]
    assert results.pods["cpu"] == [1] * 8 + [2] * 4 + [1] * 8 and results.jobs["ended"] == [10, 120, 210]
    assert seen[-1] == ({"a": 120_000, "b": 160_000}, {"a": 8000, "b": 0})


@pytest.mark.slow
def test_max_pods_takes_memory_only_for_the_jobs_that_grow():
    def peak_bytes(max_pods):
        def allocate(decision):
            return np.where(decision.jobs.index == 7, max_pods, 1)

        jobs = {"arrival": 100.0 * np.arange(1000), "duration": np.full(1000, 50.0), "cpu": np.ones(1000)}
        tracemalloc.start()
        replay(jobs, allocate, 64, max_pods=max_pods)
        peak = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
        return peak

    assert peak_bytes(512) < 3 * min(peak_bytes(1), peak_bytes(1))


def test_a_grown_job_is_told_of_a_node_that_only_it_could_use():
    times = []

    def grow(decision):
        times.append(decision.time)
        return [["big"] * (2 if name == "small" else 1) for name in decision.jobs.name]

    nodes = [{"name": "big", "cpu": 8, "memory": "8Gi"}, {"name": "tiny", "cpu": 2, "memory": "8Gi"}]
    cordon = {"fault": "cordon-node", "node": "tiny", "at": 10, "duration": 20}
    replay([job("small"), job("large", 500, cpu=8)], grow, nodes, {"faults": [cordon]}, max_pods=2)
    assert times == [0, 10, 30, 500]
