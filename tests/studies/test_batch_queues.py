"""Batch queues and quotas on worked examples. tests/property/studies/test_batch_queues.py compares them with plain loops."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import kubesim
from kubesim import BatchQueue
from kubesim.cli.main import main
from kubesim.scheduler import ScalarPlugin
from kubesim.studies.replay.batch.assembly import _has_complex_constraints

PROCESSORS = 6
NODES = [{"count": PROCESSORS // 2, "cpu": 2, "memory": "8Gi"}]


def job(arrival, duration, pods=1, **more):
    return {"arrival": arrival, "duration": duration, "cpu": 1, "instances": pods, "gang": True, **more}


def starts(jobs, nodes=NODES, **options):
    table = kubesim.replay(jobs, nodes, **options).jobs
    return [None if wait is None else round(row["arrival"] + wait) for row, wait in zip(jobs, table["wait"], strict=True)]


@st.composite
def traces(draw):
    """No two ends or arrivals coincide, so that the milliseconds of a replay without a batch queue cannot change an order."""
    rows, now = [], 0
    for index in range(draw(st.integers(3, 6))):
        now += 64 * draw(st.integers(1, 2))
        duration = 64 * draw(st.integers(1, 12)) + 2**index
        rows.append(job(now, duration, draw(st.integers(1, PROCESSORS)), time_limit=duration + draw(st.sampled_from([0, 64, 640]))))
    return rows


def test_backfill_starts_only_what_cannot_delay_the_first_job():
    jobs = [job(0, 100, 4), job(1, 100, 5), job(2, 500, 2), job(3, 50, 1), job(4, 500, 1)]
    assert starts(jobs, queue="fifo") == [0, 100, 200, 200, 200]
    assert starts(jobs, queue="backfill") == [0, 100, 200, 3, 4]


def test_backfill_tells_jobs_of_one_shape_apart_by_time_and_others_by_selector():
    nodes = [{"cpu": 4, "memory": "8Gi", "labels": "disk=ssd"}, {"cpu": 2, "memory": "8Gi"}]
    running = [job(0, 100, 4, node_selector="disk=ssd"), job(0, 10, 2)]
    waiting = [job(1, 100, 6), job(2, 5, node_selector="disk=ssd"), job(3, 500), job(4, 50), job(5, 500), job(6, 20, 2)]
    assert starts(running + waiting, nodes, queue="backfill") == [0, 0, 100, 200, 200, 10, 200, 60]


def test_the_time_in_the_queue_is_part_of_a_pods_wait():
    pods = kubesim.replay([job(0, 100, 6), job(10, 5)], NODES, queue="fifo").pods
    assert (round(pods["wait"][-1]), pods["wait_reason"][-1]) == (90, "held by a batch queue or a quota")


class Nowhere(ScalarPlugin):
    name = "Nowhere"

    def filter_node(self, pod, node):
        return "refused" if pod["metadata"]["labels"].get("bad") else None


@pytest.mark.parametrize("queue", ["fifo", "backfill"])
def test_a_job_that_cannot_run_is_counted_and_blocks_nothing_for_good(queue):
    jobs = [job(0, 10, 7), job(0, 10, node_selector="a=b"), job(1, None, 2), job(2, 10, 5), job(3, 10, labels="bad=yes"), job(4, 10, 4)]
    results = kubesim.replay(jobs, NODES, queue=queue, scheduler_plugins=[Nowhere])
    assert results.jobs["state"] == ["Pending", "Pending", "Running", "Pending", "Pending", "Completed"]
    assert results.metrics["pods_unscheduled"] == 14


def test_a_job_of_higher_priority_goes_first_and_may_preempt():
    assert starts([job(0, 100, 6), job(1, 10, 6), job(2, 10, 6, priority=5)], queue="fifo") == [0, 112, 2]


OWNED = [job(0, 100, 2, owner="a"), job(1, 100, 2, owner="a"), job(2, 100, 1, owner="b"), job(3, 100, 2, owner="b")]
QUOTAS = {"a": {"cpu": 2}, "b": {"cpu": "3000m"}}


def test_a_quota_holds_only_its_owners_jobs():
    assert starts(OWNED, quotas=QUOTAS) == [0, 100, 2, 3]


def test_idle_quota_can_be_borrowed_and_returns_when_the_borrower_ends():
    assert starts(OWNED, quotas=QUOTAS, borrowing=True) == [0, 1, 2, 100]


def within_quotas(jobs, quota, borrowing, is_strict):
    """The start of each job on nodes that are large enough, if the owners a and b each have this many processors."""
    started, times = {}, {row["arrival"] for row in jobs}
    while times:
        times.remove(now := min(times))
        for may_borrow in (False, True)[: 1 + borrowing]:
            blocked = set()
            for index, row in enumerate(jobs):
                if index in started or row["arrival"] > now or row["owner"] in blocked:
                    continue
                running = [row, *(jobs[each] for each, start in started.items() if start + jobs[each]["duration"] > now)]
                own = sum(each["instances"] for each in running if each["owner"] == row["owner"])
                if sum(each["instances"] for each in running) <= 2 * quota and (may_borrow or own <= quota):
                    started[index] = now
                    times.add(now + row["duration"])
                elif is_strict:
                    blocked.add(row["owner"])
    return [started[index] for index in range(len(jobs))]


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(traces(), st.permutations("aaabbb"), st.booleans(), st.sampled_from(["kubernetes", "fifo"]))
def test_quotas_start_jobs_as_their_definition_says(jobs, owners, borrowing, queue):
    jobs = [{**row, "owner": owner} for row, owner in zip(jobs, owners, strict=False)]
    quotas, nodes = {owner: {"cpu": PROCESSORS} for owner in "ab"}, [{"cpu": 64, "memory": "8Gi"}]
    expected = within_quotas(jobs, PROCESSORS, borrowing, is_strict=queue == "fifo")
    assert starts(jobs, nodes, queue=queue, quotas=quotas, borrowing=borrowing) == expected


def test_what_quotas_leave_out_is_named():
    results = kubesim.replay(OWNED, NODES, quotas={"a": {"cpu": 1, "example.com/tpu": 1}, "c": {}})
    text = " ".join(results.warnings)
    assert all(part in text for part in ("no job requests example.com/tpu", "no jobs of c", "such as b", "2 jobs can never run"))
    assert results.metrics["pods_unscheduled"] == 4


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"queue": "lifo"}, "expected kubernetes, fifo, backfill"),
        ({"queue": lambda each: each.time_limit}, "cannot be sorted"),
        ({"queue": lambda jobs, now: now}, r"BatchQueue\(rank="),
        ({"queue": BatchQueue(backfill="no")}, "backfill is 'no'"),
        ({"queue": BatchQueue(rank="lifo")}, "rank is 'lifo'"),
        ({"queue": BatchQueue(len, rank="sjf")}, "both order and rank"),
        ({"queue": BatchQueue(rank=lambda jobs, now: 1)}, "a key for each of 1 jobs"),
        ({"queue": BatchQueue(rank=lambda jobs, now: jobs.duration * float("nan"))}, "<rows>:1 is NaN"),
        ({"queue": BatchQueue(rank=lambda jobs, now: jobs["size"])}, "no other column 'size'"),
        ({"queue": BatchQueue(rank=lambda jobs, now: jobs.request("cores"))}, "no resource 'cores'"),
        ({"queue": BatchQueue(suspend=True, backfill=True)}, "suspend and backfill"),
        ({"queue": BatchQueue(interval="0s")}, "interval is"),
        ({"overcommit": {"gpu": 2}}, "overcommit is"),
        ({"warm_start": True}, "with a window"),
        ({"borrowing": True}, "quotas to borrow from"),
        ({"quotas": {"a": {"cpu": "many"}}}, "a.cpu"),
    ],
)
def test_bad_options_are_named(options, message):
    with pytest.raises(ValueError, match=message):
        kubesim.replay(OWNED, NODES, **options)


def single(arrival, duration, cpu, **more):
    return {"arrival": arrival, "duration": duration, "cpu": cpu, **more}


def machines(count, cpu, **more):
    return [{"count": count, "cpu": cpu, "memory": "64Gi", **more}]


def test_a_huge_quota_holds_nothing_back():
    assert starts(OWNED, machines(1, 8), quotas={"*": {"cpu": 9e15}}, borrowing=True) == [0, 1, 2, 3]


def test_backfilling_keeps_a_long_job_off_the_reserved_node():
    """The scheduler would prefer the emptier node, which the job of 8 cores is waiting for."""
    jobs = [single(0, 1000, 6), single(0, 100, 4), single(1, 100, 8), single(2, 500, 2)]
    assert starts(jobs, machines(2, 8), queue="backfill") == [0, 0, 100, 2]


def test_backfilling_counts_the_shares_of_each_gpu():
    running = [single(0, 100, 1, gpu=0.6), single(0, 500, 1, gpu=0.7)]
    waiting = [single(1, 100, 1, gpu=0.9), single(2, 500, 1, gpu=0.4), single(3, 500, 1, gpu=0.3), single(4, 10, 1, gpu=0.4)]
    assert starts(running + waiting, machines(1, 8, gpu=2), queue="backfill") == [0, 0, 100, 200, 3, 4]


class Apart(ScalarPlugin):
    name = "Apart"

    def filter_node(self, pod, node):
        is_alone = pod["metadata"]["labels"].get("alone")
        return "taken" if is_alone and any(other["metadata"]["labels"].get("alone") for other in node.pods) else None


def test_a_reservation_follows_a_custom_filter():
    """By amounts the second job fits at once, and the third would not delay it."""
    jobs = [single(0, 100, 1, labels="alone=1"), single(1, 10, 6, labels="alone=1"), single(2, 500, 3), single(3, 50, 7)]
    assert starts(jobs, machines(1, 8), queue="backfill", scheduler_plugins=[Apart]) == [0, 100, 110, 3]


def test_a_gang_of_unequal_pods_waits_until_all_fit():
    jobs = [single(0, 100, 2), single(0, 100, 2), single(1, 10, 5, split_over_nodes=2), single(2, 10, 1)]
    results = kubesim.replay(jobs, machines(2, 4), queue="backfill")
    assert (results.jobs["started"], results.metrics["attempts"]) == ([0, 0, 100, 2], 5)


def test_priorities_keep_their_order_while_a_job_of_lower_priority_runs():
    jobs = [single(0, 100, 3, priority=9), single(0, 500, 1), single(1, 100, 4, priority=1), single(2, 100, 3, priority=5)]
    assert starts(jobs, machines(1, 4), queue="fifo") == [0, 0, 200, 100]


def test_a_victim_waits_behind_jobs_of_higher_priority():
    jobs = [single(0, 100, 4), single(1, 10, 4, priority=9), single(2, 10, 4, priority=5)]
    results = kubesim.replay(jobs, machines(1, 4), queue="fifo")
    assert (results.jobs["ended"], results.pods["wait"]) == ([121, 11, 21], [0, 0, 9, 20])


def test_a_rank_reads_the_other_columns_and_sorts_by_several_keys():
    jobs = [single(0, 10, 4, guess=guess, tier=tier, note="x") for guess, tier in ((5, "b"), (9, "a"), (1, "b"), (7, "a"))]
    results = kubesim.replay(jobs, machines(1, 4), queue=BatchQueue(rank=lambda jobs, now: (jobs["tier"], jobs["guess"])))
    assert (results.jobs["started"], results.warnings) == ([30, 10, 20, 0], ["<rows>:0: ignoring unknown columns: 'note'"])


def test_a_rank_is_called_once_for_all_events_of_an_instant():
    calls = []

    def rank(jobs, now):
        calls.append((now, jobs.index.tolist()))
        return jobs.arrival

    kubesim.replay([single(0, 10, 2), single(0, 10, 2), single(5, 10, 4), single(10, 1, 1)], machines(1, 4), queue=BatchQueue(rank=rank))
    assert calls == [(0, [0, 1]), (5, [2]), (10, [2, 3]), (20, [3])]


def test_a_suspension_is_counted_and_is_no_lost_work():
    queue = BatchQueue(rank="srtf", suspend=True)
    results = kubesim.replay([job(0, 100, 6), job(10, 20, 3)], NODES, queue=queue, restart_cost="5s")
    assert (results.jobs["ended"], results.jobs["suspensions"]) == ([125, 30], [1, 0])
    assert [results.metrics[name] for name in ("suspensions", "evictions", "preemptions", "work_lost_cpu_seconds")] == [1, 0, 0, 0]


def test_a_time_limit_counts_only_the_time_run():
    results = kubesim.replay([job(0, 100, 6, time_limit=50), job(10, 20, 3)], NODES, queue="srtf")
    assert (results.jobs["ended"], results.jobs["state"]) == ([70, 30], ["TimedOut", "Completed"])


def test_only_the_job_on_the_node_that_is_needed_is_suspended():
    jobs = [single(0, 900, 8), single(0, 500, 4), single(0, 100, 4), single(10, 20, 8)]
    assert kubesim.replay(jobs, machines(3, 8), queue="srtf", tie_break="first").jobs["suspensions"] == [1, 0, 0, 0]


@pytest.mark.slow
def test_a_queue_that_lets_no_job_progress_is_named():
    queue = BatchQueue(rank=lambda jobs, now: jobs.running, suspend=True, interval="1s")
    with pytest.raises(ValueError, match="interval above the restart cost"):
        kubesim.replay([single(0, 100, 4)] * 2, machines(1, 4), queue=queue, restart_cost="2s")


def test_a_queue_starts_a_job_when_a_node_returns(tmp_path):
    fault = {"apiVersion": "kubesim.dev/v1alpha1", "kind": "FaultScenario"}
    fault["faults"] = [{"fault": "fail-node", "node": "n", "at": "1s", "duration": "200s"}]
    (tmp_path / "faults.json").write_text(json.dumps(fault))
    results = kubesim.replay([single(100, 10, 4)], [{"name": "n", "cpu": 4, "memory": "8Gi"}], queue="sjf", faults=tmp_path / "faults.json")
    assert 200 < results.jobs["started"][0] < 220


def test_a_run_that_reaches_the_end_of_time_says_so():
    in_seconds = {"arrival": "arrival:s", "duration": "duration:s"}  # such values would otherwise make the unit doubtful
    results = kubesim.replay([single(0, 3e8, 4)] * 12, machines(1, 4), queue="fifo", columns=in_seconds)
    assert results.warnings == ["the run stopped at its limit of 100 years, and 2 jobs had not ended"]


@pytest.mark.slow
def test_the_command_compares_queues(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "jobs.csv").write_text("arrival,duration,cpu,owner\n0,100,8,a\n1,100,8,a\n2,1,8,a\n")
    (tmp_path / "mine.py").write_text("def shortest(job):\n    return job.duration\n")
    (tmp_path / "quotas.yaml").write_text("a: {cpu: 8}\n")
    flags = ["--nodes", "2", "--quotas", "quotas.yaml", "--seeds", "1", "--workers", "1", "--json"]
    assert main(["compare", "jobs.csv", "--queue", "fifo", "--queue", "mine.py:shortest", *flags]) == 0
    assert [round(run["job_wait_mean_seconds"]) for run in json.loads(capsys.readouterr().out)["runs"]] == [99, 66]


@pytest.mark.parametrize("blocking", [False, True])
def test_time_slices_go_on_when_no_job_will_end(blocking):
    services = [{"arrival": 0, "cpu": 8, "duration": None}] * 2
    queue = BatchQueue(rank="las", suspend=True, blocking=blocking, interval="60s")
    assert kubesim.replay(services, 1, queue=queue, until="1h").jobs["running"] == pytest.approx([1800, 1800], abs=61)
    assert kubesim.replay(services, 1, queue=queue).metrics["duration_seconds"] <= 60


TWO_POOLS = [{"cpu": cpu, "memory": "8Gi", "labels": {"pool": pool}} for pool, cpu in (("small", 2), ("large", 4))]


def test_a_replay_on_the_nodes_of_the_last_one_follows_its_own_selectors_and_requests():
    def three(pool, **more):
        return [job(0, 10, cpu=2, node_selector=f"pool={pool}", **more)] * 3

    assert starts(three("small"), TWO_POOLS, queue="fifo") == [0, 10, 20]
    assert starts(three("large", memory_gib=8), TWO_POOLS, queue="fifo") == [0, 10, 20]
    assert starts(three("large"), TWO_POOLS, queue="fifo") == [0, 0, 10]
    assert starts(three("large"), TWO_POOLS, queue="fifo") == [0, 0, 10]


def test_a_borrowing_job_delays_no_conservative_reservation_in_its_pool():
    """The last job is within its quota, so its reservation comes before the job that borrows, although that is earlier in the queue."""
    nodes = [{"cpu": 4, "memory": "8Gi", "labels": {"pool": pool}} for pool in ("busy", "idle")]
    rows = [job(0, 100, cpu=3), job(1, 100, cpu=2), job(1, 500, owner="guest"), job(1, 100, cpu=4)]
    jobs = [{"owner": "host", "node_selector": "pool=busy"} | row for row in rows]
    jobs.append(job(900, 1, owner="host", node_selector="pool=idle"))
    quotas = {"host": {"cpu": 20}, "guest": {"cpu": 0}}
    assert starts(jobs, nodes, queue="conservative", quotas=quotas, borrowing=True) == [0, 100, 300, 200, 900]


@pytest.mark.parametrize(
    ("fields", "is_complex"),
    [
        ({"affinity": {"nodeAffinity": {}}}, False),
        ({"affinity": {"podAntiAffinity": {}}}, True),
        ({"containers": [{"ports": [{"hostPort": 80}]}]}, True),
        ({"volumes": [{}]}, True),
    ],
)
def test_which_constraints_a_queue_cannot_model(fields, is_complex):
    assert _has_complex_constraints({"spec": fields}) == is_complex
