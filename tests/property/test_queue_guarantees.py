"""A batch queue keeps the textbook guarantees. Both loops of a replay share their queues, so comparing the two cannot show that.

The checks read only when each Pod had which node. A *unit* is a gang, or one Pod of any other job. In any drawn case, these claims hold:

- capacity: No node or GPU is overdrawn, selectors hold, a gang starts at one instant, and nothing starts while the scheduler is down.
- quota: No owner runs more than its quota, or with borrowing than all quotas together.
- work: A job that fits on empty nodes ends, after exactly its duration or its time limit.
- order: Units start in the queue's order, and in a blocking queue none overtakes another. The first does not wait for units of lower
  priority, nor for any other if the queue suspends jobs.
- idle: No unit waits that fits in any way, that its quota admits, and that would delay no reservation.
- delays: A start leaves the nodes and the quota of the first waiting unit (EASY), or of all reserved ones (conservative).
- late: With EASY, the first waiting unit starts no later than the running units' estimates allowed whenever it was first. With
  conservative, each starts no later than its first reservation, unless one gets ahead of it or a run outlasts its estimate.
- starved: With EASY, no later job of an owner delays the time at which its first job gets its quota.
- futile: No unit is evicted at the instant in which it starts, unless another preemption is under way, owners borrow, or a run
  outlasts its estimate.

queues/cases.py draws a case, and queues/checker.py checks it. A failure shows the case with the fewest jobs that still fails.
"""

from collections import Counter
from typing import NamedTuple

import pytest

import kubesim
from kubesim.studies.replay.dispatch import OPTIONS
from tests.property.queues.cases import CHANCES, OPTION_CHANCES, draw_case
from tests.property.queues.checker import check
from tests.property.queues.history import Violation
from tests.property.seeded import Counterexample, for_seeds

pytestmark = pytest.mark.filterwarnings("ignore:.*no duration")
CLUSTER_FEATURES = ("outage", "deployment")  # these need a cluster, and so take ten times as long


class Theme(NamedTuple):
    """The features and the queue that a rare case needs together."""

    features: list[str]
    queue: str | None
    showing_seed: int  # its case breaks a claim unless the queue has the rule that the theme is named for

    def draw(self, seed, never=()):
        return draw_case(seed, always=self.features, never=(*CLUSTER_FEATURES, *never), queue=self.queue)

    def showing_case(self):
        return self.draw(self.showing_seed, never=OPTION_CHANCES)


THEMES = {
    "a reservation holds the quota": Theme(["quotas", "crowded"], "backfill", 59),
    "an overtaken job keeps its reservation": Theme(["quotas", "crowded"], "backfill", 20),
    "the first job of each owner reserves its quota": Theme(["quotas", "crowded"], "fairshare", 52),
    "a reservation is kept after an early end": Theme(["limits", "quotas"], "conservative", 3),
    "a reservation keeps its GPU": Theme(["shares", "limits", "crowded"], "conservative", 30),
    "a score chooses among the nodes that keep all reservations": Theme(["score", "limits"], "conservative", 19),
    "a backfilled job causes no preemption": Theme(["early end", "crowded", "priorities"], "conservative", 7),
    "borrowers leave every reservation": Theme(["quotas", "borrowing", "crowded"], "conservative", 205),
    "a job that is kept out reserves nothing": Theme(["endless", "crowded"], "backfill", 7),
    "a job that was given up keeps to its quota": Theme(["quotas", "endless", "priorities"], None, 500101),
    "left room is used": Theme(["selectors"], "srtf", 10),
    "a gang may be too large for its largest Pod": Theme(["unequal"], "fifo", 10),
    "a reservation is packed": Theme(["unequal"], "conservative", 6),
    "a gang starts on packed nodes": Theme(["unequal"], "conservative", 70),
    "a suspending plan is packed": Theme(["unequal"], "srtf", 4),
    "a gang preempts only if it then fits": Theme(["unequal", "priorities"], "fifo", 594),
}
CLUSTER_THEMES = {
    "a job preempts a Deployment": Theme(["deployment"], None, 0),
    "the queue outlives a crash": Theme(["outage"], None, 0),
    "the queue reads the nodes after an outage": Theme(["outage"], None, 2),
    "the queue waits for the scheduler": Theme(["outage"], None, 10),
    "a gang is too large for the returned nodes": Theme(["outage", "unequal"], "fifo", 12),
}


def violation_in(case):
    try:
        check(case, case.replay())
    except Violation as violation:
        return violation
    return None


def check_case(case):
    """Raise Counterexample if a case breaks a claim, without the jobs that this does not need."""
    if (violation := violation_in(case)) is None:
        return
    for job in reversed(case.jobs):
        smaller = case._replace(jobs=[each for each in case.jobs if each is not job])
        if smaller.jobs and (found := violation_in(smaller)) and found.claim == violation.claim:
            case = smaller
            violation = found
    raise Counterexample(violation, **case._asdict())


@pytest.mark.sampled(1 / 2)
@for_seeds(100)
def test_a_queue_keeps_its_guarantees(seed):
    check_case(draw_case(seed, never=CLUSTER_FEATURES))


@pytest.mark.parametrize("feature", ["speeds", "checkpoints"])
@for_seeds(12)
def test_backfilling_allows_for_how_long_jobs_run(feature, seed):
    """Only a crowded case has many reservations that depend on an estimate."""
    never = (*CLUSTER_FEATURES, "limits", "priorities", "failure", "filter", "shares")
    check_case(draw_case(seed, always=[feature, "crowded"], never=never, queue=("backfill", "backfill", "conservative")[seed % 3]))


@pytest.mark.sampled(1 / 2)
@pytest.mark.parametrize("feature", CLUSTER_FEATURES)
@for_seeds(12)
def test_a_queue_keeps_its_guarantees_in_a_cluster(feature, seed):
    check_case(draw_case(seed, always=[feature]))


@pytest.mark.sampled(1 / 2)
@pytest.mark.parametrize("name", THEMES)
@for_seeds(7)
def test_a_queue_keeps_its_guarantees_in_rare_cases(name, seed):
    check_case(THEMES[name].draw(seed))


@pytest.mark.parametrize("name", THEMES | CLUSTER_THEMES)
def test_the_case_that_shows_a_rule(name):
    check_case((THEMES | CLUSTER_THEMES)[name].showing_case())


@pytest.mark.parametrize("seed", [7200043, 9313003], ids=["after an early end", "after a faster run"])
def test_with_conservative_a_lower_priority_does_not_move_into_the_room_of_the_first_unit(seed):
    check_case(draw_case(seed, never=CLUSTER_FEATURES, queue="conservative"))


def test_a_job_backfills_beside_the_nodes_that_a_dry_run_has_reserved_for_unequal_pods():
    check_case(draw_case(41003436, always=["quotas"], never=CLUSTER_FEATURES, queue="fairshare"))


def test_the_cases_reach_each_check():
    counts = Counter()
    for theme in THEMES.values():
        case = theme.showing_case()
        counts += check(case, case.replay())
    kinds = ("a waiting job", "an overtaken job", "a claim on a quota that is taken", "a promise", "an owner's overtaken job")
    assert (+counts).keys() >= {"with kept reservations", *(f"with {kind}" for kind in kinds)}


UNDRAWN_OPTIONS = {
    "policy": "chooses nodes as a score does; algorithms/placements.py has its reference",
    "overcommit": "only scales the nodes before the queue reads them",
    "keep_progress": "studies/test_queue_progress.py and test_allocators.py compare it with their plain models",
    "external_scheduler": "needs a program, and cannot be told of reservations",
}


def test_each_option_of_a_replay_is_drawn():
    """An option that is only compared with the product itself may have a wrong rule on both sides."""
    drawn = {name for seed in range(100) for name in draw_case(seed).options}
    assert set(OPTIONS) - drawn == UNDRAWN_OPTIONS.keys()


# ---- planted faults: the replay of a slightly different case must not pass for that of the right one -----------------------------------


def with_options(**options):
    return lambda case: case._replace(options=case.options | options)


def with_jobs(change):
    return lambda case: case._replace(jobs=[job | change(job) for job in case.jobs])


def exact_limit(job):
    return {"time_limit": min(job.get("time_limit", job["duration"]), job["duration"])}


def with_larger_nodes(case):
    return case._replace(nodes=[node | {"cpu": node["cpu"] + 1} for node in case.nodes])


def with_larger_quotas(case):
    quotas = {owner: {name: amount + 1 for name, amount in quota.items()} for owner, quota in case.options["quotas"].items()}
    return with_options(quotas=quotas)(case)


PLANTS = {
    "no reservation": ("backfill", [], with_options(queue=kubesim.BatchQueue(blocking=False)), "delays"),
    "EASY for conservative": ("conservative", [], with_options(queue="backfill"), "delays"),
    "conservative for EASY": ("backfill", [], with_options(queue="conservative"), "idle"),
    "no backfilling": ("backfill", [], with_options(queue="fifo"), "idle"),
    "true durations": ("backfill", ["limits"], with_jobs(exact_limit), "delays"),
    "backfilling for fifo": ("fifo", [], with_options(queue="backfill"), "order"),
    "las for srtf": ("srtf", [], with_options(queue="las"), "order"),
    "a dearer restart": ("srtf", ["restarts"], with_options(restart_cost="77s"), "work"),
    "no reservation of quotas": ("backfill", ["quotas", "crowded"], with_options(queue=kubesim.BatchQueue(blocking=False)), "starved"),
    "no priorities": ("fifo", ["priorities"], with_jobs(lambda job: {"priority": 0}), "order"),
    "one core too many": ("backfill", [], with_larger_nodes, "capacity"),
    "a quota too large": ("fifo", ["quotas"], with_larger_quotas, "quota"),
    "one second too long": ("fifo", [], with_jobs(lambda job: {"duration": job["duration"] + 1}), "work"),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", PLANTS)
def test_a_planted_fault_breaks_its_claim(name):
    queue, features, plant, claim = PLANTS[name]

    def is_noticed(seed):
        case = draw_case(seed, always=features, never=CHANCES | OPTION_CHANCES, queue=queue)
        try:
            check(case, plant(case).replay())
        except Violation as violation:
            return violation.claim == claim
        return False

    assert any(map(is_noticed, range(300)))
