"""Rare cases of a batch queue's dry runs with users' plugins. tests/property/test_own_algorithms.py draws the common ones."""

import random
from dataclasses import dataclass

import pytest

import kubesim
from kubesim.scheduler import UNSCHEDULABLE, Rejection, ScalarPlugin, Scope
from kubesim.scheduler.framework.contract import PostFilterResult
from tests.property.algorithms.case import CORES, by_job, draw_jobs, nodes

REFUSAL = Rejection(UNSCHEDULABLE, ("no licence",))
JOB = {"arrival": 0, "duration": 100, "cpu": 1}


class PrefersLast(ScalarPlugin):
    name = "PrefersLast"
    weight = 100

    def score_node(self, pod, node):
        return 10 * int(node.name[1:])


def test_the_scope_of_a_pure_score_does_not_change_where_jobs_are_backfilled():
    class Uncached(PrefersLast):
        score_scope = Scope.CLUSTER

    for seed in range(8):
        jobs = draw_jobs(random.Random(seed), [1, 2, 8, 8, CORES], "independent")
        cached, uncached = (kubesim.replay(jobs, nodes(5), queue="backfill", scheduler_plugins=[each]) for each in (PrefersLast, Uncached))
        assert cached.pods["node"] == uncached.pods["node"]


def test_backfilling_gives_the_same_nodes_with_a_trial_for_each_node():
    class Local(PrefersLast):
        score_scope = Scope.CLUSTER

        def filter_node(self, pod, node):
            return REFUSAL if len(node.pods) >= 3 else None

    class Global(Local):
        filter_scope = Scope.CLUSTER

    for seed in range(3):
        jobs = [JOB | {"cpu": 8, "duration": 10 + row} for row in range(5)] + [JOB | {"cpu": 8}]
        jobs += [JOB | {"cpu": cpu} for cpu in random.Random(seed).choices([1, 3, 8], k=8)]
        local, each_node = (kubesim.replay(jobs, nodes(5), queue="backfill", scheduler_plugins=[each]) for each in (Local, Global))
        assert local.pods == each_node.pods


def test_a_backfilled_pod_is_scored_once_although_its_best_node_is_reserved():
    class Counting(PrefersLast):
        score_scope = Scope.CLUSTER

        def pre_score(self, pod, feasible_rows):
            scored.append(pod.uid)

    scored = []
    jobs = [JOB | {"cpu": cpu, "duration": seconds} for cpu, seconds in ((8, 10), (8, 50), (8, 50), (CORES, 10), (1, 99))]
    results = kubesim.replay(jobs, nodes(3), queue="backfill", scheduler_plugins=[Counting])
    assert by_job(results, "node") == ["n2", "n1", "n0", "n2", "n1"]
    assert len(scored) == len(set(scored))


def test_a_policy_that_leaves_gangs_to_the_scheduler_changes_no_tie():
    class Reserves(ScalarPlugin):
        name = "Reserves"

        def reserve(self, pod, row):
            pass

    gangs = [JOB | {"instances": 2, "gang": True}] * 6
    plain, offered = (kubesim.replay(gangs, nodes(9), scheduler_plugins=[Reserves], policy=each) for each in (None, lambda decision: None))
    assert plain.pods["node"] == offered.pods["node"]


def test_a_job_fits_although_reserve_refuses_the_first_node():
    class NotFirst(PrefersLast):
        def reserve(self, pod, row):
            return None if row else REFUSAL

        def unreserve(self, pod, row):
            pass

    assert kubesim.replay([JOB] * 2, nodes(2), queue="fifo", scheduler_plugins=[NotFirst]).jobs["started"] == [0, 0]


@pytest.mark.parametrize("queue", ["kubernetes", "fifo", "conservative"])
def test_a_gang_that_reserve_has_refused_draws_other_ties_in_its_next_attempt(queue):
    class NotFirst(ScalarPlugin):
        name = "NotFirst"

        def reserve(self, pod, row):
            return None if row else REFUSAL

        def unreserve(self, pod, row):
            pass

    gang = {"arrival": 0, "duration": 10, "cpu": 2, "instances": 2, "gang": True}
    results = kubesim.replay([gang], 4, queue=queue, seed=4, scheduler_plugins=[NotFirst], until=1000)
    assert results.jobs["started"] == [pytest.approx(330, abs=0.1)]  # the first retry of all unschedulable Pods


class RefusesSecondPod(PrefersLast):
    def reserve(self, pod, row):
        return REFUSAL if len(self.table.pods[row]) > 1 else None

    def unreserve(self, pod, row):
        pass


def test_a_job_waits_while_reserve_refuses_its_best_node():
    results = kubesim.replay([JOB] * 3, nodes(2), queue="backfill", scheduler_plugins=[RefusesSecondPod])
    assert results.jobs["started"] == [0, 100, 200]


def test_refused_pods_stop_waking_each_other_in_a_replay_with_a_policy():
    answers = iter([None] * 2000)
    results = kubesim.replay([JOB] * 3, nodes(1), scheduler_plugins=[RefusesSecondPod], policy=lambda decision: next(answers))
    assert sorted(results.jobs["started"]) == pytest.approx([0, 100, 200], abs=0.1)


class TwoPods(ScalarPlugin):
    name = "TwoPods"

    def reserve(self, pod, row):
        return REFUSAL if len(self.table.pods[row]) > 2 else None


class TwoPodsWithUnreserve(TwoPods):
    def unreserve(self, pod, row):
        pass


@pytest.mark.parametrize("queue", ["fifo", "backfill", "srtf"])
def test_refusals_that_no_dry_run_sees_give_a_warning_with_a_remedy(queue):
    results = kubesim.replay([JOB] * 6, nodes(1), queue=queue, scheduler_plugins=[TwoPods])
    assert sorted(results.jobs["started"]) == [0, 0, 100, 100, 200, 200]
    assert [text.partition(",")[0] for text in results.warnings] == ["plugin TwoPods: define unreserve"]

    results = kubesim.replay([JOB] * 6, nodes(1), queue=queue, scheduler_plugins=[TwoPodsWithUnreserve])
    assert results.jobs["started"] == [0, 0, 100, 100, 200, 200]
    assert not results.warnings


def test_a_reserve_without_unreserve_that_refuses_nothing_gives_no_warning():
    assert not kubesim.replay([JOB] * 2, nodes(1), queue="backfill", scheduler_plugins=[TwoPods]).warnings


def test_an_unreserve_of_the_instance_follows_only_a_reserve():
    class Ledger(ScalarPlugin):
        name = "Ledger"

        def __init__(self, arguments, handle):
            super().__init__(arguments, handle)
            self.unreserve = lambda pod, row: rows.remove(row)

        def reserve(self, pod, row):
            rows.append(row)

    rows = []
    kubesim.replay([JOB] * 2, nodes(1), queue="fifo", scheduler_plugins=[Ledger])
    assert rows == [0, 0]


def test_a_refusal_in_reserve_keeps_a_policy_from_binding_part_of_a_gang():
    class OnePod(ScalarPlugin):
        name = "OnePod"

        def reserve(self, pod, row):
            return REFUSAL if len(self.table.pods[row]) > 1 else None

    gang = JOB | {"instances": 2, "gang": True}
    results = kubesim.replay([gang], nodes(1), policy=lambda decision: 0, scheduler_plugins=[OnePod], until="10s")
    assert not any(results.pods["node"])


@pytest.mark.parametrize("queue", ["fifo", "backfill", "srtf"])
def test_a_dry_run_calls_no_post_filter(queue):
    class Alone(ScalarPlugin):
        name = "Alone"

        def filter_node(self, pod, node):
            return REFUSAL if node.pods else None

        def post_filter(self, pod, diagnosis, state):
            calls.append(pod.name)
            return PostFilterResult("")

    calls = []
    assert kubesim.replay([JOB] * 3, nodes(1), queue=queue, scheduler_plugins=[Alone]).jobs["started"] == [0, 100, 200]
    assert calls == []


def test_the_allowed_nodes_follow_a_filter_with_its_own_state():
    class OpensLater(ScalarPlugin):
        name = "OpensLater"
        filter_scope = Scope.CLUSTER

        def filter_node(self, pod, node):
            return None if times[-1] >= 60 else REFUSAL

    def allocate(decision):
        times.append(decision.time)
        return [int(decision.allowed.any())]

    times = [0]
    queue = kubesim.Allocator(allocate, interval="60s")
    assert kubesim.replay([JOB], nodes(1), queue=queue, scheduler_plugins=[OpensLater], until="5m").jobs["started"] == [60]


@pytest.mark.parametrize("preferred", ["n0", "n1"])
def test_a_score_with_its_own_state_chooses_the_node_of_a_backfilled_pod(preferred):
    class Prefers(ScalarPlugin):
        name = "Prefers"
        weight = 100
        score_scope = Scope.CLUSTER

        def filter_node(self, pod, node):
            return None

        def score_node(self, pod, node):
            return 100 * (node.name == preferred)

    running = [JOB | {"cpu": CORES - 1}] * 3
    blocked = JOB | {"arrival": 1, "cpu": CORES, "node_selector": "kubernetes.io/hostname=n2"}
    backfilled = JOB | {"name": "late", "arrival": 2, "duration": 500}
    results = kubesim.replay([*running, blocked, backfilled], nodes(3), queue="backfill", scheduler_plugins=[Prefers])
    assert [(pod["bound"], pod["node"]) for pod in results.pods if pod["job"] == "late"] == [(2, preferred)]


class ReadsItsScore(PrefersLast):
    def __init__(self, arguments, handle):
        super().__init__(arguments, handle)
        self.reserve_counts = {}

    def pre_score(self, pod, feasible_rows):
        self.reserve_counts[pod.uid] = 0
        return pod.obj

    def reserve(self, pod, row):
        self.reserve_counts[pod.uid] += 1

    def unreserve(self, pod, row):
        pass


class ReadsItsPreFilter(ReadsItsScore):
    def pre_filter(self, pod):
        self.reserve_counts[pod.uid] = 0
        return super().pre_filter(pod)

    def filter_node(self, pod, node):
        return None


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["direct", "cluster"])
@pytest.mark.parametrize("queue", ["fifo", "backfill", "srtf"])
def test_a_reserve_that_misses_the_data_of_its_score_raises_with_a_remedy(queue, mode):
    jobs = draw_jobs(random.Random(1), [1, 2, 8, 8, CORES], "independent")
    with pytest.raises(KeyError, match="plugin PrefersLast: .* prepare that data in pre_filter"):
        kubesim.replay(jobs, nodes(3), queue=queue, mode=mode, scheduler_plugins=[ReadsItsScore])

    results = kubesim.replay(jobs, nodes(3), queue=queue, mode=mode, scheduler_plugins=[ReadsItsPreFilter])
    assert None not in results.jobs["started"]
    assert not results.warnings


def test_an_error_of_reserve_outside_a_dry_run_has_no_such_remedy():
    class Broken(PrefersLast):
        def reserve(self, pod, row):
            raise KeyError("a mistake")

    with pytest.raises(KeyError, match=r"^'a mistake'$"):
        kubesim.replay([JOB], nodes(2), queue="fifo", scheduler_plugins=[Broken])


@pytest.mark.parametrize("queue", ["fifo", "backfill"])
def test_a_frozen_exception_of_reserve_passes_through_a_dry_run(queue):
    @dataclass(frozen=True)
    class OverBudgetError(Exception):
        pod: str

    class Budget(RefusesSecondPod):
        def reserve(self, pod, row):
            raise OverBudgetError(pod.uid)

    with pytest.raises(OverBudgetError):
        kubesim.replay([JOB], nodes(2), queue=queue, scheduler_plugins=[Budget])


class BesideServer(ScalarPlugin):
    name = "BesideServer"

    def filter_node(self, pod, node):
        if pod["metadata"].get("labels", {}).get("role") != "client":
            return None
        return None if any(each["metadata"]["name"].startswith("server") for each in node.pods) else "it has no server"


def on_node(name, node, arrival, duration, cpu):
    return {"name": name, "node_selector": f"kubernetes.io/hostname={node}", "arrival": arrival, "duration": duration, "cpu": cpu}


def client(name, arrival, cpu):
    return {"name": name, "labels": "role=client", "arrival": arrival, "duration": 10, "cpu": cpu}


SERVERS_AND_CLIENTS = {
    "no server yet": ([client("late", 0, 1), on_node("server", "n1", 20, 100, 1)], 20),
    "a server on a full node": ([on_node("server-a", "n0", 0, 500, 4), client("late", 5, 1), on_node("server-b", "n1", 20, 100, 1)], 20),
    "a server that has ended": (
        [on_node("server-a", "n0", 0, 15, 1), client("early", 1, 1), on_node("server-b", "n1", 20, 100, 1), client("late", 30, 1)],
        30,
    ),
}


@pytest.mark.parametrize("queue", ["drf", "backfill", "conservative", "srtf"])
@pytest.mark.parametrize("case", SERVERS_AND_CLIENTS)
def test_a_job_gets_a_node_that_a_filter_passes_because_of_its_pods(queue, case):
    jobs, start = SERVERS_AND_CLIENTS[case]
    two_nodes = [{"name": name, "cpu": 4, "memory": "8Gi"} for name in ("n0", "n1")]
    pods = kubesim.replay(jobs, two_nodes, queue=queue, scheduler_plugins=[BesideServer]).pods
    assert [(pod["bound"], pod["node"]) for pod in pods if pod["name"] == "late"] == [(start, "n1")]
