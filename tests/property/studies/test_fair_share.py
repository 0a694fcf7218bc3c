"""The built-in ranks "drf" and "fairshare" follow their definition, with any other options.

- They bind each Pod as a rank function with the same keys does, and offer the same choices in a stepped replay.
- On one node they start each job when a plain loop does, which computes all shares again after each start.

The function reads the holdings from the queue. It takes the usage from the table of Pods of the built-in run. That is sound by induction:
as long as both runs agree, the table is its own run's too.
"""

from math import inf, log
from random import Random
from string import ascii_letters
from unittest.mock import patch

import numpy as np
import pytest

import kubesim
from kubesim import BatchQueue
from kubesim._core.batch.orders.lane_order import LaneOrder
from kubesim.studies.replay.batch import ordering
from tests.property.seeded import Counterexample, for_seeds
from tests.property.studies import replay_cases
from tests.property.studies import test_queue_shortcuts as pools
from tests.property.studies.replay_cases import FPGA, SMALL, Case, Size
from tests.property.studies.replay_checks import unless_refused
from tests.studies.modes import queue_shortcuts
from tests.studies.textbook import KeptPlan

RESOURCES = {"cpu": 1000, "memory": 1, "gpu": 1, FPGA: 1}  # each with the queue's units in one unit of the tables
HALF_LIVES = {"7d": 7 * 86_400, "1h": 3600, "40s": 40, "1s": 1, "10ms": 0.01, None: inf}
NO_PREEMPTION = {"profiles": [{"plugins": {"postFilter": {"disabled": [{"name": "*"}]}}}]}
CROWDED = Size(range(15, 40), SMALL.option_counts, 1.5)


def draw_queue(rng, owners):
    fields = {"rank": rng.choice(["drf", "fairshare"]), "blocking": rng.random() < 0.4}
    fields["backfill"] = rng.choice([False, False, True, True, "conservative"])
    if rng.random() < 0.5:
        fields["weights"] = {owner: rng.choice([0.5, 2, 3, 1e-3]) for owner in ["*", *owners] if rng.random() < 0.4}
    if fields["rank"] == "fairshare":
        fields["half_life"] = rng.choice(list(HALF_LIVES))
    return BatchQueue(**fields)


def weight_of(queue, owner):
    weights = queue.weights or {}
    return weights.get(owner, weights.get("*", 1))


def counted_seconds(begin, end, now, half_life):
    """Return the integral of 2^(-age / half_life) over the part of each span that is over."""
    end = np.minimum(end, now)
    seconds = np.maximum(end - begin, 0)
    if half_life == inf:
        return seconds
    return np.exp2((end - now) / half_life) * -np.expm1(-seconds * log(2) / half_life) * half_life / log(2)


# ---- against a rank function ---------------------------------------------------------------------------------------------------------


class Usage:
    """Each owner's usage, from the Pods of a finished run."""

    def __init__(self, results):
        owner_of = dict(zip(results.jobs["name"], results.jobs["owner"]))
        pods = [pod for pod in results.pods if pod["bound"] is not None and pod["job"]]
        self.owners = np.array([owner_of[pod["job"]] for pod in pods], object)
        self.bound = np.array([pod["bound"] for pod in pods], float)
        self.ended = np.array([inf if pod["ended"] is None else pod["ended"] for pod in pods], float)
        self.requests = {name: np.array([unit * pod.get(name, 0) for pod in pods], float) for name, unit in RESOURCES.items()}

    def of(self, owners, resource, now, half_life):
        used = self.requests[resource] * counted_seconds(self.bound, self.ended, now, half_life)
        return (owners[:, None] == self.owners) @ used


def as_function(queue, usage):
    """Return the queue with a rank function in place of its built-in rank."""

    def rank(jobs, now):
        totals = {name: jobs.state.allocatable(name).sum() or inf for name in RESOURCES}
        weights = [weight_of(queue, owner) for owner in jobs.owner]

        def share(amount_of):
            return (np.max([amount_of(name) / total for name, total in totals.items()], axis=0) / weights).astype(np.float32)

        if queue.rank == "drf":
            return -jobs.priority, share(jobs.owner_allocated)
        used_share = share(lambda name: usage.of(jobs.owner, name, now, HALF_LIVES[queue.half_life]))
        return -jobs.priority, used_share, share(jobs.owner_allocated)

    return queue._replace(rank=rank, weights=None, half_life="7d")


def give_owners(rng, jobs):
    """Beyond 32 owners, the queue keeps each one's jobs apart by size."""
    owners = ascii_letters[: rng.choice([2, 3, 3, 6, 17, 52])]
    return [job | {"owner": rng.choice(owners)} for job in jobs], owners


def draw_small_case(rng, size):
    """Return a case with the odd jobs and the options of the tiny replays, except for those with which a decision takes time."""
    traits = replay_cases.draw_traits(rng, size)
    jobs, owners = give_owners(rng, replay_cases.draw_jobs(rng, traits, size))
    nodes = replay_cases.draw_nodes(rng, traits)
    options = replay_cases.draw_options(rng, nodes, size, without={"watch_latency", "cluster"})
    if getattr(options.get("scheduler_config"), "cycle_ns", 0):
        del options["scheduler_config"]
    queue = draw_queue(rng, owners)._replace(interval=rng.choice([None, None, None, "4s", "60s"]))
    return Case(jobs, nodes, options | {"queue": queue})


def draw_long_case(rng):
    """Return a long queue for pools of nodes, where it matters on which nodes a reservation is."""
    numbers = np.random.default_rng(rng.getrandbits(32))
    pool_count = rng.randint(1, 4)
    columns = {name: np.asarray(values).tolist() for name, values in pools.draw_jobs(numbers, pool_count).items()}
    jobs, owners = give_owners(rng, [dict(zip(columns, row)) for row in zip(*columns.values())])
    queue = draw_queue(rng, owners)
    options = pools.draw_options(numbers)
    if rng.random() < 0.2:
        options["speed"] = replay_cases.by_neighbours
    return Case(jobs, pools.draw_nodes(numbers, pool_count), options | {"queue": queue})


def check_against_function(case, play=kubesim.replay):
    found = unless_refused(play, case.jobs, case.nodes, **case.options)
    if found is None:
        return
    expected = play(case.jobs, case.nodes, **case.options | {"queue": as_function(case.options["queue"], Usage(found))})
    for ours, theirs in zip([*found.pods, None], [*expected.pods, None]):
        if ours != theirs:
            raise Counterexample("the Pods differ", built_in=ours, function=theirs, case=str(case))


@pytest.mark.sampled(1 / 3)
@for_seeds(40)
def test_a_built_in_rank_binds_as_the_same_function_does(seed):
    rng = Random(seed)
    check_against_function(draw_small_case(rng, rng.choice([SMALL, CROWDED])))


@for_seeds(6)
def test_a_built_in_rank_binds_a_long_queue_as_the_same_function_does(seed):
    rng = Random(seed)
    with queue_shortcuts(indexed_nodes_min=rng.choice([2, 48])):
        check_against_function(draw_long_case(rng))


@for_seeds(10)
def test_a_built_in_rank_offers_the_jobs_in_the_order_of_the_same_function(seed):
    case = draw_small_case(Random(seed), CROWDED)
    options = {name: value for name, value in case.options.items() if name in ("queue", "quotas", "borrowing", "faults", "speed")}
    if "autoscaler" in case.options:
        options.pop("faults", None)  # they may need its pools
    offers = []

    def step_through(jobs, nodes, **options):
        rng = Random(seed)
        offers.append([])
        stepped = kubesim.SteppedReplay(jobs, nodes, decisions="job", until="1h", **options)
        decision = stepped.reset()
        while decision is not None:
            offers[-1].append((decision.time, decision.jobs.index.tolist(), decision.feasible.tolist()))
            decision = stepped.step(rng.choice([None, *decision.feasible.nonzero()[0], *["wait"] * decision.can_wait]))
        return stepped.results()

    check_against_function(case._replace(options=options), step_through)
    assert offers[0] == offers[-1]


def order_at_first_decision(jobs):
    """Return the ``LaneOrder`` of the queue "drf", before any job has started."""
    orders = []

    def build_order(*arguments):
        orders.append(LaneOrder(*arguments))
        return orders[-1]

    with patch.object(ordering, "LaneOrder", build_order):
        kubesim.SteppedReplay(jobs, 1, decisions="job", queue="drf").reset()
    return orders[-1]


@for_seeds(30)
def test_a_rising_share_changes_the_order_exactly_if_a_sort_says_so(seed):
    """A wrong answer only moves a reservation to other nodes, which the properties above see too rarely."""
    numbers = np.random.default_rng(seed)
    owners, priorities, cores = numbers.integers([[0], [-1], [1]], [[2], [2], [9]], (3, numbers.integers(2, 8)))
    owners[:2] = (0, 1)
    jobs = {"arrival": 0 * owners, "duration": 1 + 0 * owners, "cpu": cores, "owner": owners, "priority": priorities}
    order = order_at_first_decision(jobs)

    def sorted_jobs(shares):
        return sorted(range(len(owners)), key=lambda job: (-priorities[job], shares[owners[job]], job))

    for their_share in (0, 1, 2):
        has_changed = sorted_jobs([0, their_share]) != sorted_jobs([2, their_share])
        assert order.would_swap(0, 1, was_tied=their_share == 0, will_tie=their_share == 2) == has_changed


# ---- against a plain loop ------------------------------------------------------------------------------------------------------------


class PlainLoop:
    """Gangs on one node with ``size`` cores and GiB. Times are whole seconds."""

    def __init__(self, jobs, size, queue):
        self.jobs = jobs
        self.size = np.array(size)
        self.queue = queue
        self.need = np.column_stack([jobs["cpu"], jobs["memory_gib"]]) * jobs["instances"][:, None]
        _, self.owner_numbers = np.unique(jobs["owner"], return_inverse=True)
        self.weights = np.array([weight_of(queue, owner) for owner in jobs["owner"]])
        self.start = np.full(len(self.need), inf)
        self.now = 0
        self.plan = KeptPlan(self.size)

    def starts(self):
        while np.isinf(self.start).any():
            if (job := self.next_job()) is not None:
                self.start[job] = self.now
            else:
                events = np.concatenate([self.jobs["arrival"], self.start + self.jobs["duration"]])
                self.now = events[events > self.now].min()
        return self.start.tolist()

    def next_job(self):
        is_running = (self.start <= self.now) & (self.now < self.start + self.jobs["duration"])
        limit = self.jobs["time_limit"]
        bookings = [(self.now, self.start[job] + limit[job], self.need[job]) for job in is_running.nonzero()[0]]
        if self.queue.backfill == "conservative":
            units = {job: (limit[job], self.need[job]) for job in self.waiting_jobs(is_running)}
            self.plan.note_ends(np.count_nonzero(self.start + self.jobs["duration"] <= self.now))
            self.plan.rank(list(units))
            return self.plan.next_start(units, bookings, self.now)
        reservations_left = int(self.queue.backfill)
        is_small_enough = (self.need <= self.size - is_running @ self.need).all(axis=1)  # spares most calls of ``fits``
        for job in self.waiting_jobs(is_running):
            if is_small_enough[job] and self.fits(job, self.now, bookings):
                return job
            if reservations_left:
                reservations_left -= 1
                begin = next(time for time in sorted(end for _, end, _ in bookings) if self.fits(job, time, bookings))
                bookings.append((begin, begin + limit[job], self.need[job]))
            elif self.queue.blocking and not self.queue.backfill:
                break
        return None

    def fits(self, job, begin, bookings):
        times = [begin, *(time for time, _, _ in bookings if begin < time < begin + self.jobs["time_limit"][job])]
        booked = (sum(need for first, last, need in bookings if first <= time < last) for time in times)
        return all((self.need[job] + each <= self.size).all() for each in booked)

    def waiting_jobs(self, is_running):
        seconds = np.zeros(len(self.need))
        if self.queue.rank == "fairshare":
            seconds = counted_seconds(self.start, self.start + self.jobs["duration"], self.now, HALF_LIVES[self.queue.half_life])
        waiting = np.flatnonzero((self.jobs["arrival"] <= self.now) & np.isinf(self.start))
        used, held = self.shares(seconds), self.shares(is_running)
        return sorted(waiting, key=lambda job: (-self.jobs["priority"][job], used[job], held[job], job))

    def shares(self, factors):
        """Return the share of each job's owner, if each job counts with its requests times its factor."""
        by_resource = [np.bincount(self.owner_numbers, factors * need) / size for need, size in zip(self.need.T, self.size)]
        return (np.maximum(*by_resource)[self.owner_numbers] / self.weights).astype(np.float32).tolist()


def check_against_plain_loop(seed, job_count, owner_count, **fields):
    numbers = np.random.default_rng(seed)
    arrival = 10 * np.sort(numbers.integers(0, job_count, job_count))  # with round times, shares often tie
    duration = 10 * numbers.integers(1, 20, job_count)
    jobs = {
        "arrival": arrival - arrival[0],
        "duration": duration,
        "time_limit": duration * numbers.integers(2, 4, job_count),
        "cpu": numbers.choice([1, 2, 4], job_count),
        "memory_gib": numbers.choice([1, 4, 12], job_count),
        "instances": numbers.choice([1, 1, 2, 3], job_count),
        "gang": np.ones(job_count, bool),
        "owner": np.array([f"u{owner}" for owner in numbers.integers(0, owner_count, job_count)]),
        "priority": numbers.integers(0, numbers.choice([1, 1, 3]), job_count),
    }
    queue = draw_queue(Random(seed), sorted(set(jobs["owner"])))._replace(**fields)
    results = kubesim.replay(jobs, [{"cpu": 24, "memory_gib": 96}], queue=queue, scheduler_config=NO_PREEMPTION)
    assert results.jobs["started"] == PlainLoop(jobs, (24, 96), queue).starts()


@for_seeds(12)
def test_jobs_start_as_in_the_plain_loop(seed):
    check_against_plain_loop(seed, job_count=30, owner_count=2 + seed % 11)


@for_seeds(3)
def test_shares_that_decay_to_nothing_tie_as_in_the_plain_loop(seed):
    check_against_plain_loop(seed, job_count=100, owner_count=25, rank="fairshare", half_life="1s", backfill=False)


def test_ordinary_weights_do_not_move_the_time_at_which_a_share_decays_to_nothing():
    check_against_plain_loop(1105896879, job_count=100, owner_count=25, rank="fairshare", half_life="1s", backfill=False)


@pytest.mark.slow
@for_seeds(2)
def test_the_jobs_of_many_owners_start_as_in_the_plain_loop(seed):
    check_against_plain_loop(seed, job_count=1000, owner_count=1000, backfill=bool(seed % 2))
