"""A replay that takes jobs while it runs equals the ordinary replay of its trace.

A drawn caller submits and cancels at ends, between events and for the future. It also submits jobs that are refused, and goes on in a
branch. Claims:

- The tables, the metrics, the warnings, and the calls of a score and of a rank function are those of the ordinary replay.
- ``advance`` reports each end once, at its time. ``job`` and ``free`` agree with ``results`` on the way.
- Each value means what it does in a table.
"""

import math
import random
from unittest.mock import patch

import numpy as np
import pytest

import kubesim
from kubesim import BatchQueue
from kubesim.studies.replay import open_trace
from kubesim.studies.replay.submissions import run as open_runs
from tests.property.seeded import for_seeds

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")
QUEUES = [
    *("kubernetes", "fifo", "sjf", "backfill", "conservative", "srtf", "las", "drf", "fairshare"),
    BatchQueue(blocking=False),
    BatchQueue(rank="sjf", backfill=True, interval="7s"),
    BatchQueue(rank="sjf", backfill="conservative"),
    BatchQueue(rank="drf", backfill=True, weights={"a": 3, "z": 2}),
    BatchQueue(rank="fairshare", blocking=True, half_life="30s", weights={"*": 2, "b": 1}),
    BatchQueue(rank="sjf", suspend=True),
    BatchQueue(rank="las", suspend=True, interval="10s"),
    BatchQueue(rank="srtf"),
    # A run replaces this rank by one of ``RANKS``.
    BatchQueue(rank=len),
    BatchQueue(rank=len, backfill=True),
    BatchQueue(rank=len, backfill="conservative"),
    BatchQueue(rank=len, blocking=False, interval="7s"),
    BatchQueue(rank=len, suspend=True),
]
# Together they read every attribute of the jobs and of the state.
RANKS = [
    lambda jobs, now: (jobs.arrival - now) / (1 + np.minimum(jobs.estimate, 50)),
    lambda jobs, now: (-jobs.priority, np.minimum(jobs.duration, jobs.time_limit)),
    lambda jobs, now: (jobs.owner, jobs.name, jobs.index),
    lambda jobs, now: jobs.request("cpu") * jobs.pods + jobs.request("gpu") + jobs.request("example.com/link"),
    lambda jobs, now: jobs.owner_allocated("cpu" if now > 9 else "gpu"),
    lambda jobs, now: jobs.owner_usage("cpu") + jobs.usage("pods") if now > 15 else jobs.elapsed + jobs.running,
    lambda jobs, now: jobs.owner_usage("cpu", half_life="20s").round(6),
    lambda jobs, now: (jobs.request("cpu") > jobs.state.free("cpu").max(), jobs.remaining),
    lambda jobs, now: [jobs.state.allocated("memory")[owner] + len(jobs.state.ended) for owner in jobs.owner],
]
QUOTAS = [
    {"quotas": {"*": {"cpu": 5}}},
    {"quotas": {"a": {"cpu": 3, "gpu": 1.5}, "b": {"pods": 2}}},
    {"quotas": {"a": {"cpu": 4}, "b": {"cpu": 2}, "c": {"cpu": 3, "memory": "12Gi"}, "z": {"cpu": 1}}, "borrowing": True},
]
# Each draws the columns that a feature adds to a job.
FEATURES = {
    "priorities": lambda rng: {"priority": rng.choice([1, 5, -2])},
    "own priorities": lambda rng: {"priority": rng.choice([rng.randint(-9, 9), rng.randint(-(10**9), 10**9), 10**9 - rng.randrange(9)])},
    "own shares": lambda rng: {"gpu": rng.randint(1, 999) / 1000},
    "own nodes": lambda rng: {"node_selector": f"kubernetes.io/hostname=node-{rng.randint(1, 2)}-{rng.randint(1, 4):0{rng.randint(1, 2)}}"},
    "gangs": lambda rng: {"instances": rng.randint(2, 5), "gang": True},
    "several Pods": lambda rng: {"instances": rng.randint(2, 3)},
    "GPUs": lambda rng: {"gpu": rng.randint(1, 2)},
    "shared GPUs": lambda rng: {"gpu": rng.choice([0.25, 0.5, 1])},
    "limits": lambda rng: {"time_limit": rng.choice([5, 12.5, "1m"])},
    "selectors": lambda rng: {"node_selector": rng.choice(["pool=a", "pool=b", "pool=c", {"kubernetes.io/hostname": "node-1-1"}])},
    "labels": lambda rng: {"labels": {"step": str(rng.randrange(100))}, "namespace": rng.choice(["x", "y"])},
    "too large": lambda rng: {"cpu": 100},
    "endless": lambda rng: {"duration": None, "cpu": 0.5},
    "patience": lambda rng: {"cancel_after": rng.choice([0, 3, 7, 12.5, "20s"])},
    "extended": lambda rng: {"example.com/link": rng.randint(0, 1)},
}
NOT_BESIDE_TOPOLOGIES = ("priorities", "own priorities", "own shares", "shared GPUs", "endless")
TOPOLOGIES = [("rack", 1), ("rack", 2), ("rack:2", 4), ("rack:1", 3), ("pool", 3), ("pool:2", 6), ("", 2)]  # each with a number of Pods
REFUSED = [
    {"arrival": -1},
    {"cpu": "many"},
    {"duration": -1},
    {"priorty": 1},
    {"memory": 3},
    {"node_selector": "beta.kubernetes.io/os=linux"},
]


class Caller:
    """Draws a run, and drives it."""

    def __init__(self, seed):
        self.rng = rng = random.Random(seed)
        self.features = [name for name in FEATURES if rng.random() < 0.25]
        self.are_alike = rng.random() < 0.2
        self.has_whole_times = rng.random() < 0.7
        pools = [{"count": rng.choice([1, 2, 3, 40]), "cpu": rng.choice([4, 8]), "labels": {"pool": pool}} for pool in "ab"]
        self.has_topologies = QUEUES[seed % len(QUEUES)] != "kubernetes" and rng.random() < 0.25
        if self.has_topologies:
            self.features = [name for name in self.features if name not in NOT_BESIDE_TOPOLOGIES]
            pools = [pool | {"count": rng.choice([4, 6, 30]), "rack_size": rng.choice([2, 3])} for pool in pools]
        self.nodes = [{**pool, "memory": "16Gi", "gpu": 2} for pool in pools]
        self.options = {"queue": QUEUES[seed % len(QUEUES)], "seed": seed}
        if rng.random() < 0.2:
            self.options |= {"checkpoint": "4s", "checkpoint_cost": rng.choice(["0s", "1s"]), "restart_cost": "1s"}
        if self.options["queue"] != "kubernetes" and rng.random() < 0.35:
            self.options |= rng.choice(QUOTAS)
        self.has_score = rng.random() < 0.3
        self.rank = rng.choice(RANKS)
        self.rows = sorted((self.draw_job() | {"arrival": self.draw_span()} for _ in range(rng.choice([0, 0, 6]))), key=arrival_of)
        for number, row in enumerate(self.rows):
            row |= {"name": f"given-{number}", "after": f"given-{number - 2}" if number > 2 and seed % 3 == 0 else None}
        self.ends = {}
        self.cancels = rng.random() < 0.5

    def draw_span(self):
        return self.rng.randint(0, 20) if self.has_whole_times else self.rng.uniform(0, 20)

    def draw_job(self):
        rng = self.rng
        job = {"duration": self.draw_span(), "cpu": 2, "owner": rng.choice("abc")}
        if not self.are_alike:
            job |= {"cpu": rng.choice([0.3, 1, 2, 4]), "memory": rng.choice([2**30, 5 * 2**30, 1_234_567_891])}
        if self.has_topologies and rng.random() < 0.3:  # no feature joins, since the nodes must be able to hold the job
            topology, size = rng.choice(TOPOLOGIES)
            return job | {"topology": topology, "instances": size, "gang": True}
        for name in self.features:
            if rng.random() < (0.04 if name in ("too large", "endless") else 0.25):
                job |= FEATURES[name](rng)
        return job

    def options_with(self, calls):
        def score(pod, nodes):
            calls.append((pod.request("cpu"), nodes.free("cpu").tolist()))
            return (nodes.free("cpu") + 1000 * len(calls)) % 3000

        kept = {}

        def rank(jobs, now):
            keys = self.rank(jobs, now)
            first = kept.setdefault("jobs", jobs)  # the argument of the first call must stay current, and so must its state
            calls.append((now, jobs.name.tolist(), np.array(keys).tolist(), first.elapsed.tolist(), first.state is jobs.state))
            return keys

        options = self.options | ({"score": score} if self.has_score else {})
        if callable(getattr(options["queue"], "rank", None)):
            options["queue"] = options["queue"]._replace(rank=rank)
        return options

    def submit(self, run):
        row = self.draw_job()
        arrival = self.rng.choice([None, None, run.time + self.draw_span()])
        assert run.submit(arrival=arrival, **row) == len(self.rows)
        self.rows.append(row | {"arrival": run.job(len(self.rows))["arrival"], "name": f"pod-{len(self.rows) + 1}"})

    def advance(self, run, until):
        ended = run.advance(until)
        assert not self.ends.keys() & ended
        self.ends |= dict.fromkeys(ended, run.time)
        return ended

    def drive(self, run, step_count):
        rng = self.rng
        for _ in range(step_count):
            for _ in range(rng.choice([0, 1, 1, 2, 5])):
                self.submit(run)
                if self.cancels and rng.random() < 0.3:
                    run.cancel(rng.choice(range(len(self.rows))[-10:]))
            if rng.random() < 0.05:
                with pytest.raises(ValueError, match=r"arrival|cpu|duration|priorty|memory|beta"):
                    run.submit(**self.draw_job() | rng.choice(REFUSED))
            assert run.next_time > run.time
            self.advance(run, rng.choice([None, run.next_time, run.time + self.draw_span()]))

    def finish(self, run):
        while self.advance(run, None):
            pass
        assert run.next_time == math.inf
        return run.results()

    def check_present(self, run):
        results = run.results()
        numbers = {row["name"]: number for number, row in enumerate(self.rows)}
        for row in results.jobs:
            assert run.job(numbers[row["name"]]) == {name: row[name] for name in ("state", "arrival", "started", "ended")}
            assert self.ends.get(numbers[row["name"]]) == row["ended"]
        held = sum(row["cpu"] for row in results.pods if row["bound"] is not None and row["ended"] is None)
        assert run.free("cpu").sum() == round(1000 * (sum(pool["count"] * pool["cpu"] for pool in self.nodes) - held))


def arrival_of(row):
    return round(row["arrival"], 9)  # arrivals within one nanosecond tie, and go by their numbers


def start(caller, calls, capacity):
    """With a small capacity, the run changes its loop often."""
    with patch.multiple(open_runs, FIRST_CAPACITY=capacity, FIRST_OWNER_CAPACITY=1):
        return kubesim.SteppedReplay(list(caller.rows), caller.nodes, decisions=None, **caller.options_with(calls))


@for_seeds(15)
def test_a_run_equals_the_replay_of_its_trace(seed):
    check_seed(seed)


@pytest.mark.slow
@for_seeds(150)
def test_many_runs_equal_the_replays_of_their_traces(seed):
    check_seed(seed)


def check_seed(seed):
    caller = Caller(seed)
    with patch.object(open_trace, "EXACT_VARIANTS_MAX", caller.rng.choice([1, 1, 8])):  # with 1, most templates join a running loop
        check_against_replay(caller)


def check_against_replay(caller):
    calls = []
    run = start(caller, calls, capacity=caller.rng.choice([2, 1024]))
    caller.submit(run)
    caller.drive(run, 20)
    caller.check_present(run)
    caller.drive(run, 20)
    last_until = run.time
    results = caller.finish(run)
    caller.check_present(run)

    expected_calls = []
    expected = kubesim.replay(run.trace, caller.nodes, **caller.options_with(expected_calls))
    if last_until > expected.metrics["duration_seconds"] and "Running" in expected.jobs["state"]:  # endless jobs have run on since
        expected_calls.clear()
        expected = kubesim.replay(run.trace, caller.nodes, until=last_until, **caller.options_with(expected_calls))
    assert list(results.pods) == list(expected.pods)
    assert list(results.jobs) == list(expected.jobs)
    assert results.metrics == expected.metrics
    assert [text for text in results.warnings if not text.startswith("<rows>")] == expected.warnings
    assert calls == expected_calls
    from_table = kubesim.read_trace(sorted(caller.rows, key=arrival_of))
    for name in ("arrival_ns_J", "duration_ns_J", "time_limit_ns_J", "size_J", "gang_J", "requests_PR"):
        assert np.array_equal(getattr(run.trace, name), getattr(from_table, name)), name
    assert templates_of(run.trace) == templates_of(from_table)


def templates_of(trace):
    return [trace.templates[template] for template in trace.template_J]


@pytest.mark.slow
@for_seeds(8)
def test_a_branch_keeps_its_seed_in_a_new_loop(seed):
    def go_on(caller, run):
        caller.drive(run, 25)
        return list(caller.finish(run).pods)

    outcomes = []
    for capacity in (2, 1024):
        caller = Caller(seed)
        run = start(caller, [], capacity)
        caller.submit(run)
        caller.drive(run, 5)
        outcomes.append(run.branch(lambda copy, caller=caller: go_on(caller, copy), seed=seed + 1))
    assert outcomes[0] == outcomes[1]
