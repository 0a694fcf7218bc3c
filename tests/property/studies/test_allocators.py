"""An allocator that resizes, moves, suspends and holds jobs at random: against a plain event loop, in both modes, and step by step."""

from math import inf
from random import Random

import pytest
from pytest import approx

import kubesim
from kubesim import Allocator, Hold
from tests.studies import plain_allocator
from tests.studies.conservation import check_accounts
from tests.studies.modes import assert_equal_results

pytestmark = pytest.mark.slow

CAPACITIES = [4, 4, 6]
NODES = [{"name": f"n{row}", "cpu": cpu, "memory": "8Gi"} for row, cpu in enumerate(CAPACITIES)]
MAX_PODS = 6


def by_spread(nodes, first_is_fast):
    return len(nodes) ** 0.7 / len(set(nodes)) ** 0.3 * (1.5 if first_is_fast else 1)


class Case:
    """Drawn jobs, options and faults, and a policy whose wishes depend only on what it is shown."""

    def __init__(self, seed, outage_seconds_max=30):
        rng = Random(seed)
        self.seed, self.times = seed, []
        arrivals = sorted(rng.randrange(120) for _ in range(rng.randrange(2, 9)))
        shapes = [(rng.uniform(5, 150), rng.randint(1, 4), rng.choice([1, 1, 2])) for _ in arrivals]
        self.jobs = [plain_allocator.Job(index, arrivals[index], round(shape[0], 6), *shape[1:]) for index, shape in enumerate(shapes)]
        self.options = {"interval": rng.choice([inf, 20, 45]), "resume_cost": rng.choice([0, 3]), "start_cost": rng.choice([0, 0, 2])}
        self.options |= rng.choice([{}, {"checkpoint": 11, "checkpoint_cost": 0}, {"checkpoint": 17, "checkpoint_cost": 1}])
        self.keeps_progress = "checkpoint" not in self.options or seed % 2 == 0
        self.has_speed, self.faults = rng.random() < 0.5, []
        for node in rng.sample(range(3), rng.randrange(4)):
            kind, start = rng.choice(["fail-node", "fail-node", "cordon-node", "drain-node"]), rng.randrange(150) + 0.25 + node / 8
            self.faults.append((kind, node, start, start + rng.randrange(1, outage_seconds_max if kind == "fail-node" else 90) + 1 / 16))
        self.cost_per_pod = rng.choice([0, 0, 0.25])

    def policy(self, now, is_round, indexes, remaining, nodes, capacities):
        self.times.append((round(now, 5), is_round))
        rng, free, wishes = Random(f"{self.seed}/{now:.3f}"), list(capacities), [None] * len(indexes)
        changed = [at for at, rows in enumerate(nodes) if not rows or rng.random() < 0.4]
        for at, rows in enumerate(nodes):
            for row in () if at in changed else rows:
                free[row] -= self.jobs[indexes[at]].cpu
        for at in sorted(changed, key=lambda at: round(remaining[at], 4)):
            cpu = self.jobs[indexes[at]].cpu
            slots = [row for row, amount in enumerate(free) for _ in range(amount // cpu)]
            wishes[at] = rng.sample(slots, min(rng.randint(1, MAX_PODS), len(slots)))
            if rng.random() < 0.15:
                wishes[at] = ("hold", int(now) + rng.randint(2, 40) + 0.5)
            elif rng.random() < 0.3 and len(wishes[at]) != len(nodes[at]):  # the replay chooses its nodes, so nothing else gets any
                return [
                    len(wishes[at]) if other == at else 0 if other in changed and wish is None else wish
                    for other, wish in enumerate(wishes)
                ]
            for row in wishes[at] if type(wishes[at]) is list else ():
                free[row] -= cpu
        return wishes

    def allocate(self, decision):
        capacities = (decision.state.allocatable("cpu") // 1000).astype(int).tolist()
        columns = decision.jobs.index.tolist(), decision.jobs.remaining.tolist(), decision.nodes
        return [
            Hold(wish[1]) if type(wish) is tuple else wish for wish in self.policy(decision.time, decision.is_round, *columns, capacities)
        ]

    def loop(self):
        speed = {"speed": lambda job, nodes: by_spread(nodes, 0 in nodes)} if self.has_speed else {}
        options = {**self.options, "cost_per_pod": self.cost_per_pod}
        plain_allocator.Loop(
            self.jobs, CAPACITIES, self.policy, **options, **speed, faults=self.faults, keep_progress=self.keeps_progress
        ).run()

    def arguments(self, allocate):
        table = [
            {"arrival": job.arrival, "duration": job.duration, "instances": job.size, "cpu": job.cpu, "gang": True} for job in self.jobs
        ]
        options = {name: f"{value}s" for name, value in self.options.items() if value != inf}
        options["restart_cost"] = options.pop("resume_cost")
        if self.cost_per_pod:
            options["restart_cost"] = lambda job, pods: self.options["resume_cost"] + self.cost_per_pod * pods
        queue = Allocator(allocate, options.pop("interval", None), options.pop("start_cost"), MAX_PODS)
        faults = [{"fault": kind, "node": f"n{node}", "at": f"{at}s", "duration": f"{end - at}s"} for kind, node, at, end in self.faults]
        speed = (lambda job, placement: by_spread(placement.nodes, "n0" in placement.nodes)) if self.has_speed else None
        options["keep_progress"] = self.keeps_progress
        return {"trace": table, "nodes": NODES, "queue": queue, "faults": faults or None, "speed": speed, **options}

    def replay(self, **more):
        return kubesim.replay(**self.arguments(self.allocate), **more)


def check_against_the_loop(seed, mode="direct"):
    case, plain = Case(seed), Case(seed)
    plain.loop()
    jobs = case.replay(mode=mode).jobs
    assert [time for time, _ in case.times] == approx([time for time, _ in plain.times], abs=1e-4), seed
    assert [is_round for _, is_round in case.times] == [is_round for _, is_round in plain.times], seed
    assert jobs["ended"] == approx([job.ended for job in plain.jobs], abs=1e-5), seed
    assert jobs["suspensions"] == [job.suspensions for job in plain.jobs], seed
    assert jobs["running_pod_seconds"] == approx([job.pod_seconds for job in plain.jobs], abs=1e-4), seed


def test_jobs_end_as_in_the_plain_loop():
    for seed in range(150):
        check_against_the_loop(seed)


def check_modes_and_steps(seed):
    case = Case(seed, outage_seconds_max=900)
    case.has_speed = False
    results = case.replay()
    assert_equal_results(results, case.replay(mode="cluster"))
    stepped = kubesim.SteppedReplay(**case.arguments(None), decisions="allocation", mode=("direct", "cluster")[seed % 2])
    decision = stepped.reset()
    while decision is not None:
        decision = stepped.step(case.allocate(decision))
    assert list(stepped.results().pods) == list(results.pods)
    for job in results.jobs:  # the speed is proportional to the size, so the work is the same number of Pod-seconds at any size
        work = job["running_pod_seconds"] - job["overhead_pod_seconds"] - job["lost_pod_seconds"]
        assert (work, job["total_wait"] + job["running"]) == approx((job["duration"] * job["pods"], job["completion"]), abs=1e-5), seed
    assert results.series["pending_pods"][-1] == results.metrics["pods_unscheduled"] == results.metrics["jobs_unfinished"] == 0
    assert max(results.nodes["cpu_peak"]) <= 1 and not results.warnings


def test_both_modes_and_stepping_agree_and_conserve_work_through_long_outages():
    for seed in range(1000, 1010):
        check_modes_and_steps(seed)


@pytest.mark.parametrize("mode", ["direct", "cluster"])
def test_the_accounts_add_up_with_services_rejections_and_a_cut_off(mode):
    outcomes = set()
    for seed in range(40 if mode == "direct" else 6):
        case, rng = Case(seed, outage_seconds_max=900), Random(seed)
        case.has_speed = False

        def allocate(decision, case=case, rng=rng):
            return ["reject" if rng.random() < 0.03 else entry for entry in case.allocate(decision)]

        arguments = case.arguments(allocate)
        arguments["trace"][0]["duration"] = None
        arguments["trace"][-1]["time_limit"] = 40
        results = kubesim.replay(**arguments, until=f"{rng.randrange(100, 300)}s", mode=mode)
        check_accounts(results)
        outcomes.update(results.jobs["outcome"])
        for job in results.jobs:
            if job["duration"] is not None:  # the speed is proportional to the size
                work = job["running_pod_seconds"] - job["overhead_pod_seconds"] - job["lost_pod_seconds"]
                assert work == approx(job["done_pod_seconds"], abs=1e-5), seed
    assert len(outcomes) == 4 or mode == "cluster"
