"""Batch queues against textbook definitions, quotas, and equal results in both modes."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import kubesim
from kubesim.cli.main import main
from kubesim.scheduler import ScalarPlugin
from kubesim.studies.replay.batch import backfill
from tests.studies.modes import assert_equal_results

PROCESSORS = 6
NODES = [{"count": PROCESSORS // 2, "cpu": 2, "memory": "8Gi"}]


def job(arrival, duration, pods=1, **more):
    return {"arrival": arrival, "duration": duration, "cpu": 1, "instances": pods, "gang": True, **more}


def starts(jobs, nodes=NODES, **options):
    table = kubesim.replay(jobs, nodes, **options).jobs
    return [None if wait is None else round(row["arrival"] + wait) for row, wait in zip(jobs, table["wait"], strict=True)]


def textbook(jobs, backfills, key=lambda row: 0):
    """The start of each job on a pool of equal processors."""
    started, running, waiting = {}, [], []
    times = {row["arrival"] for row in jobs}
    while times:
        times.remove(now := min(times))
        running = [each for each in running if each["end"] > now]
        waiting += [{**row, "index": index} for index, row in enumerate(jobs) if row["arrival"] == now]
        waiting.sort(key=lambda row: (key(row), row["index"]))
        for row in list(waiting):
            free = PROCESSORS - sum(each["instances"] for each in running)
            may_start = row["instances"] <= free
            if row is not waiting[0]:
                ends = sorted({each["expected"] for each in running})
                spare = {end: free + sum(e["instances"] for e in running if e["expected"] <= end) - waiting[0]["instances"] for end in ends}
                shadow = next(end for end in ends if spare[end] >= 0)
                may_start &= backfills and (now + row["time_limit"] <= shadow or row["instances"] <= spare[shadow])
            if may_start:
                waiting.remove(row)
                started[row["index"]] = now
                times.add(now + row["duration"])
                running.append({**row, "end": now + row["duration"], "expected": now + row["time_limit"]})
    return [started[index] for index in range(len(jobs))]


@st.composite
def traces(draw):
    """No two ends or arrivals coincide, so that the milliseconds of a replay cannot change an order."""
    rows, now = [], 0
    for index in range(draw(st.integers(3, 6))):
        now += 64 * draw(st.integers(1, 2))
        duration = 64 * draw(st.integers(1, 12)) + 2**index
        rows.append(job(now, duration, draw(st.integers(1, PROCESSORS)), time_limit=duration + draw(st.sampled_from([0, 64, 640]))))
    return rows


@settings(max_examples=60, deadline=None, derandomize=True)
@given(traces(), st.booleans(), st.booleans())
def test_queues_start_jobs_as_their_definitions_say(jobs, backfills, shortest_first):
    queue = kubesim.BatchQueue((lambda each: each.duration) if shortest_first else None, backfills)
    assert starts(jobs, queue=queue) == textbook(jobs, backfills, lambda row: row["duration"] * shortest_first)


def test_backfill_starts_only_what_cannot_delay_the_first_job():
    jobs = [job(0, 100, 4), job(1, 100, 5), job(2, 500, 2), job(3, 50, 1), job(4, 500, 1)]
    assert starts(jobs, queue="fifo") == [0, 100, 200, 200, 200]
    assert starts(jobs, queue="backfill") == [0, 100, 200, 3, 4]


@pytest.mark.parametrize("block_cells", [1, 2**15])
def test_backfill_tells_jobs_of_one_shape_apart_by_time_and_others_by_selector(block_cells, monkeypatch):
    monkeypatch.setattr(backfill, "BLOCK_CELLS", block_cells)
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


@settings(max_examples=60, deadline=None, derandomize=True)
@given(traces(), st.permutations("aaabbb"), st.booleans(), st.sampled_from(["kubernetes", "fifo"]))
def test_quotas_start_jobs_as_their_definition_says(jobs, owners, borrowing, queue):
    jobs = [{**row, "owner": owner} for row, owner in zip(jobs, owners, strict=False)]
    quotas, nodes = {owner: {"cpu": PROCESSORS} for owner in "ab"}, [{"cpu": 64, "memory": "8Gi"}]
    expected = within_quotas(jobs, PROCESSORS, borrowing, is_strict=queue == "fifo")
    assert starts(jobs, nodes, queue=queue, quotas=quotas, borrowing=borrowing) == expected


def test_what_quotas_leave_out_is_named():
    results = kubesim.replay(OWNED, NODES, quotas={"a": {"cpu": 1, "tpu": 1}, "c": {}})
    text = " ".join(results.warnings)
    assert all(part in text for part in ("no job requests tpu", "no jobs of c", "such as b", "2 jobs can never run"))
    assert results.metrics["pods_unscheduled"] == 4


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"queue": "lifo"}, "expected kubernetes, fifo, backfill"),
        ({"queue": lambda each: each.time_limit}, "cannot be sorted"),
        ({"borrowing": True}, "quotas to borrow from"),
        ({"quotas": {"a": {"cpu": "many"}}}, "a.cpu"),
    ],
)
def test_bad_options_are_named(options, message):
    with pytest.raises(ValueError, match=message):
        kubesim.replay(OWNED, NODES, **options)


ROWS = st.builds(
    job,
    st.integers(0, 30),
    st.integers(1, 40),
    st.integers(1, 7),
    gang=st.booleans(),
    owner=st.sampled_from("ab"),
    priority=st.sampled_from([0, 0, 0, 9]),
)


@settings(max_examples=15, deadline=None, derandomize=True)
@given(st.lists(ROWS, min_size=3, max_size=7), st.sampled_from(["kubernetes", "fifo", "backfill"]), st.booleans())
def test_both_modes_agree(jobs, queue, has_quotas):
    options = {"queue": queue, **({"quotas": {"*": {"cpu": 4}}, "borrowing": True} if has_quotas else {})}
    assert_equal_results(*(kubesim.replay(jobs, NODES, mode=mode, **options) for mode in ("direct", "cluster")))


def test_the_command_compares_queues(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "jobs.csv").write_text("arrival,duration,cpu,owner\n0,100,8,a\n1,100,8,a\n2,1,8,a\n")
    (tmp_path / "mine.py").write_text("def shortest(job):\n    return job.duration\n")
    (tmp_path / "quotas.yaml").write_text("a: {cpu: 8}\n")
    flags = ["--nodes", "2", "--quotas", "quotas.yaml", "--seeds", "1", "--workers", "1", "--json"]
    assert main(["compare", "jobs.csv", "--queue", "fifo", "--queue", "mine.py:shortest", *flags]) == 0
    assert [round(run["job_wait_mean_seconds"]) for run in json.loads(capsys.readouterr().out)["runs"]] == [99, 66]
