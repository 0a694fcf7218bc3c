"""Single cases of what backfilling reserves. tests/property/test_queue_guarantees.py draws many."""

from contextlib import nullcontext

import pytest

import kubesim
from kubesim.scheduler import ScalarPlugin, Scope
from tests.studies.modes import general_loop

pytestmark = pytest.mark.filterwarnings("ignore:.*no duration")


def starts(columns, rows, nodes, **options):
    jobs = [dict(zip(("name", "arrival", "duration", *columns), row)) for row in rows]
    results = kubesim.replay(jobs, [{"memory": "8Gi"} | node for node in nodes], **options)
    return dict(zip(results.jobs["name"], results.jobs["started"]))


def test_the_first_job_waits_for_a_later_reservation_after_an_early_end():
    rows = [("first", 0, 100, 1000, 1), ("second", 0, 200, 200, 3), ("wide", 1, 500, 500, 4), ("small", 2, 300, 300, 2)]
    assert starts(("time_limit", "cpu"), rows, [{"cpu": 4}], queue="conservative") == {"first": 0, "second": 0, "wide": 500, "small": 200}


def test_the_first_job_does_not_wait_for_a_reservation_of_lower_priority():
    rows = [("first", 0, 100, 1000, 1, 5), ("second", 0, 200, 200, 3, 5), ("wide", 1, 500, 500, 4, 5), ("small", 2, 300, 300, 2, 0)]
    found = starts(("time_limit", "cpu", "priority"), rows, [{"cpu": 4}], queue="conservative")
    assert (found["wide"], found["small"]) == (200, 700)


def test_the_first_job_preempts_once_a_reserved_job_has_taken_its_room():
    """At 200 "wide" has room, but "small" is due there. Evicting "low" did not make room before."""
    rows = [("first", 0, 100, 1000, 2, 5), ("second", 0, 200, 200, 4, 5), ("low", 0, 5000, 5000, 2, 0)]
    rows += [("wide", 1, 500, 500, 5, 5), ("small", 2, 300, 300, 3, 5)]
    found = starts(("time_limit", "cpu", "priority"), rows, [{"cpu": 8}], queue="conservative")
    assert (found["wide"], found["small"]) == (200, 200)


@pytest.mark.parametrize("loop", [nullcontext, general_loop])
@pytest.mark.parametrize("low_duration", [50, 100], ids=["ends before the reservation", "runs beside it"])
def test_a_backfilled_job_is_not_evicted_for_one_that_waits_for_a_reservation(low_duration, loop):
    """From 100 on "first" has room, but "wide" is reserved at 200. If "first" evicted "low", it would delay "wide" until 620."""
    rows = [("gpu", 0, 100, 1000, 0, 1, 5), ("cpu", 0, 200, 200, 3, 0, 5), ("first", 1, 500, 500, 5, 1, 5), ("wide", 2, 300, 300, 7, 0, 5)]
    rows.append(("low", 120, low_duration, low_duration, 1, 0, 0))
    with loop():
        found = starts(("time_limit", "cpu", "gpu", "priority"), rows, [{"cpu": 8, "gpu": 1}], queue="conservative")
    assert (found["low"], found["wide"], found["first"]) == (120, 200, 500)


def test_a_backfilled_job_is_evicted_if_that_delays_no_reservation():
    rows = [("gpu", 0, 100, 1000, 0, 1, 5), ("first", 1, 500, 500, 5, 1, 5), ("low", 2, 900, 900, 4, 0, 0)]
    assert starts(("time_limit", "cpu", "gpu", "priority"), rows, [{"cpu": 8, "gpu": 1}], queue="conservative")["first"] == 100


@pytest.mark.parametrize("chooser", ["nobody", "score", "policy"])
def test_a_due_job_takes_its_reserved_node_whoever_scores(chooser):
    """Both nodes are free at 100. The small one is the fuller while "next" waits, and so is reserved."""
    jobs = [{"arrival": 0, "duration": 100, "cpu": cpu} for cpu in (7, 4)] + [{"name": "next", "arrival": 1, "duration": 10, "cpu": 2}]
    nodes = [{"name": "large", "cpu": 8, "memory": "8Gi"}, {"name": "small", "cpu": 4, "memory": "8Gi"}]
    choosers = {"score": lambda pod, nodes: nodes.free("cpu"), "policy": lambda decision: int(decision.feasible.argmax())}
    results = kubesim.replay(jobs, nodes, queue="conservative", **{name: each for name, each in choosers.items() if name == chooser})
    assert results.pods["node"][2] == "small"


@pytest.mark.parametrize("loop", [nullcontext, general_loop])
def test_a_share_keeps_to_its_reserved_gpu(loop):
    """At 100 the scheduler would put "share" beside "brief", and so keep "whole" from the only GPU that is empty at 200."""
    rows = [("brief", 0, 200, 1, 0.5), ("pad", 0, 100, 1, 0.75), ("long", 0, 5000, 1, 0.25), ("busy", 0, 100, 1, 0)]
    rows += [("whole", 1, 100, 1, 1), ("share", 2, 1000, 1, 0.5)]
    with loop():
        found = starts(("cpu", "gpu"), rows, [{"cpu": 4, "gpu": 2}], queue="conservative")
    assert (found["share"], found["whole"]) == (100, 200)


@pytest.mark.parametrize("borrowing", [False, True])
@pytest.mark.parametrize(
    "queue", ["backfill", "conservative", "fairshare", kubesim.BatchQueue(rank=lambda jobs, now: jobs.arrival, backfill=True)]
)
def test_later_jobs_leave_an_owners_first_job_its_quota(queue, borrowing):
    rows = [("s0", 0, 100, 1, "a"), ("big", 1, 100, 4, "a"), *((f"s{number}", 50 * number, 100, 1, "a") for number in range(1, 20))]
    assert starts(("cpu", "owner"), rows, [{"cpu": 64}], queue=queue, quotas={"a": {"cpu": 4}}, borrowing=borrowing)["big"] == 100


def test_a_job_that_a_filter_of_the_whole_cluster_refuses_takes_no_reservation():
    class RefuseOne(ScalarPlugin):
        name = "RefuseOne"
        filter_scope = Scope.CLUSTER

        def filter_node(self, pod, node):
            return "refused" if pod["metadata"]["name"] == "refused" else None

    rows = [
        ("running", 0, 100, 2),
        ("refused", 1, 100, 1),
        ("wide", 2, 100, 4),
        *((f"s{each}", 3 + 50 * each, 120, 1) for each in range(5)),
    ]
    for queue in ("backfill", "conservative"):
        assert starts(("cpu",), rows, [{"cpu": 4}], queue=queue, scheduler_plugins=[RefuseOne])["wide"] == 100


def test_conservative_reserves_only_nodes_that_the_filters_allow():
    """ "picky" is not the first to wait, so no trial places it. Reserved on "other", it would lose "only" to the last job."""

    class OnlyThere(ScalarPlugin):
        name = "OnlyThere"

        def filter_node(self, pod, node):
            return "refused" if pod["metadata"]["name"] == "picky" and node.name != "only" else None

    rows = [("a", 0, 100, 6), ("b", 0, 300, 3), ("first", 1, 50, 6), ("picky", 2, 100, 4), ("last", 3, 5000, 1)]
    nodes = [{"name": "other", "cpu": 6}, {"name": "only", "cpu": 4}]
    assert starts(("cpu",), rows, nodes, queue="conservative", scheduler_plugins=[OnlyThere])["picky"] == 300


def test_a_suspended_job_takes_the_share_that_the_scheduler_has_left():
    rows = [(0, 300, 0.25), (0, 300, 0.5), (10, 200, 0.75), (10, 200, 0.5)]
    jobs = [{"arrival": arrival, "duration": duration, "cpu": 1, "gpu": gpu} for arrival, duration, gpu in rows]
    assert kubesim.replay(jobs, [{"cpu": 8, "memory_gib": 16, "gpu": 2}], queue="srtf").jobs["ended"][1] == 300


@pytest.mark.parametrize("rank", ["fifo", "fairshare", lambda jobs, now: jobs.arrival])
@pytest.mark.parametrize("obstacle", ["filter", "nodes", "quota"])
def test_a_job_that_can_never_start_leaves_the_quota_to_its_owners_next(obstacle, rank):
    class RefuseOne(ScalarPlugin):
        name = "RefuseOne"
        filter_scope = Scope.CLUSTER

        def filter_node(self, pod, node):
            return "refused" if pod["metadata"]["name"] == "never" else None

    rows = [("endless", 0, None, 0, 1), ("running", 0, 100, 1, 0), ("never", 1, 100, 1, int(obstacle != "filter")), ("wide", 2, 100, 4, 0)]
    rows += [(f"s{each}", 50 * each, 100, 1, 0) for each in range(1, 9)]
    options = {"queue": kubesim.BatchQueue(rank=rank, backfill=True), "quotas": {"*": {"cpu": 4, "gpu": 1 if obstacle == "quota" else 2}}}
    plugins = [RefuseOne] if obstacle == "filter" else []
    nodes = [{"cpu": 64, "gpu": 1 if obstacle == "nodes" else 2}]
    assert starts(("cpu", "gpu"), rows, nodes, scheduler_plugins=plugins, until="1h", **options)["wide"] == 100


def test_fair_share_of_one_owner_keeps_the_reservations_of_a_fixed_order_when_a_score_takes_a_reserved_gpu():
    nodes = [{"cpu": cpu, "memory_gib": 8 if cpu == 4 else 16, "gpu": 2} for cpu in (6, 4, 4, 4, 4, 6)]
    rows = [
        (176, 298, 1, 8, 0.25), (176, 294, 2, 5, 1), (182, 224, 3, 1, 2), (189, 73, 2, 3, 0), (212, 55, 1, 5, 0), (215, 236, 1, 1, 2),
        (219, 0, 2, 1, 0.75), (229, 22, 2, 1, 0), (230, 250, 1, 1, 0.5), (231, 255, 2, 5, 0), (263, 297, 3, 8, 0), (268, 176, 4, 8, 0),
    ]  # fmt: skip
    jobs = [dict(zip(("arrival", "duration", "cpu", "memory_gib", "gpu"), row, strict=True), owner="a") for row in rows]

    def starts_with(rank):
        queue = kubesim.BatchQueue(rank=rank, backfill="conservative", interval=70)
        return kubesim.replay(jobs, nodes, queue=queue, score=lambda pod, nodes: nodes.free("gpu"), tie_break="first").jobs["started"]

    assert starts_with("drf") == starts_with(None)
