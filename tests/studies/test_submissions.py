"""The rules of a replay that takes jobs. tests/property/test_submissions.py compares it with the ordinary replay."""

import math
import random

import numpy as np
import pytest

import kubesim
from kubesim.studies.replay.submissions import cells
from kubesim.studies.replay.submissions.levels import LEVEL_LIMIT, PriorityLevels
from kubesim.studies.replay.submissions.loops import LoopFactory

NODE = [{"cpu": 8, "memory": "32Gi"}]


def start(trace=(), nodes=NODE, **options):
    return kubesim.SteppedReplay(trace, nodes, decisions=None, **options)


def ends_of(run):
    ends = {}
    while ended := run.advance():
        ends |= dict.fromkeys(ended, run.time)
    return ends


def test_a_job_that_is_submitted_at_an_end_joins_that_decision():
    run = start(queue="sjf")
    run.submit(duration=10, cpu=8)
    long = run.submit(arrival=1, duration=100, cpu=8)
    assert run.advance() == [0]
    short = run.submit(duration=5, cpu=8)
    assert ends_of(run) == {short: 15, long: 115}


def test_a_job_arrives_a_nanosecond_after_an_instant_that_is_over():
    run = start(queue="fifo")
    run.submit(arrival=3, duration=0, cpu=1)
    assert run.advance() == [0]
    assert run.job(run.submit(duration=1, cpu=1))["arrival"] == 3.000000001


@pytest.mark.parametrize("unit", ["s", "ms", "ns"])
def test_a_timedelta_of_numpy_counts_in_its_unit(unit):
    span = np.timedelta64(5, "s").astype(f"timedelta64[{unit}]")
    run = start(queue="fifo")
    run.submit(arrival=span, duration=3 * span, time_limit=2 * span, cpu=1)
    assert (run.advance(2 * span), run.time) == ([], 10)
    assert ends_of(run) == {0: 15}
    with pytest.raises(ValueError, match="cpu"):
        run.submit(duration=1, cpu=span)


@pytest.mark.parametrize("empty", [None, math.nan, "0"])
def test_an_extended_resource_may_be_an_empty_cell(empty):
    run = start(queue="fifo")
    run.submit(duration=1, **{"example.com/link": empty})
    assert ends_of(run) == {0: 1}


def test_a_value_does_not_depend_on_an_equal_one_of_another_type():
    run = start()
    run.submit(duration=1, gpu=1, owner=1)
    for each in (run, start()):
        with pytest.raises(ValueError, match="gpu"):
            each.submit(duration=1, gpu=True)
    run.submit(duration=1, owner=True)
    assert run.trace.owners == ["1", "True"]


def test_numbers_bypass_the_reader_of_tables_and_mean_the_same(monkeypatch):
    def row_with(number):
        times = {"duration": 2e6 + number / 7, "time_limit": np.float32(number + 1.1)}
        return times | {"priority": np.int64(number), "gpu": number / 8, "example.com/link": number, "owner": np.int32(number)}

    run = start()
    run.submit(**row_with(1))
    with monkeypatch.context() as patch:
        patch.delattr(cells, "read_trace")
        run.submit(**row_with(3))
    rows = [row_with(number) | {"arrival": 0, "time_limit": number + 1.1} for number in (1, 3)]
    assert run.trace == kubesim.read_trace(rows, warn=lambda text: None)


def test_advance_stops_at_an_end_or_at_its_time():
    run = start(queue="fifo")
    assert (run.next_time, run.advance(5), run.time) == (math.inf, [], 5)
    run.submit(duration=10, cpu=1)
    assert (run.advance(12), run.next_time) == ([], 15)
    assert (run.advance(99), run.time) == ([0], 15)
    assert (run.advance(), run.time) == ([], 15)


def test_results_before_the_end_are_those_of_a_time_limit():
    run = start(queue="srtf")
    assert len(run.results().jobs) == 0
    for arrival in (0, 1, 2, 500):
        run.submit(arrival=arrival, duration=100 - arrival / 10, cpu=4, instances=2)
    run.advance(50)
    assert run.results().metrics == kubesim.replay(run.trace, NODE, queue="srtf", until="50s").metrics


def test_reset_forgets_the_submitted_jobs():
    run = start([{"arrival": 0, "duration": 7, "cpu": 1}], queue="fifo")
    run.submit(duration=1, cpu=1, name="a")
    run.advance()
    assert run.reset() is None
    assert run.submit(duration=2, cpu=1, name="a") == 1
    assert ends_of(run) == {1: 2, 0: 7}


@pytest.mark.parametrize("queue", ["kubernetes", "fifo", "backfill", "fairshare", "srtf"])
def test_a_run_after_a_reset_equals_a_new_one(queue):
    def play(run, job_count):
        for number in range(job_count):
            run.submit(duration=1 + number * job_count % 17, cpu=1 + number % 8, owner=f"user-{number % 3}", time_limit=job_count / 3)
        ends_of(run)
        return run.results()

    run = start(nodes=3, queue=queue)
    first = play(run, 40)
    run.reset(seed=5)
    assert play(run, 25) == play(start(nodes=3, queue=queue, seed=5), 25)
    assert first == play(start(nodes=3, queue=queue), 40)


@pytest.mark.parametrize("queue", ["kubernetes", "fifo", "backfill", "conservative", "srtf"])
def test_the_given_jobs_may_have_unequal_pods(queue):
    given = kubesim.read_trace([{"arrival": at, "duration": 10, "cpu": 2, "instances": 3, "gang": True} for at in range(6)])
    given.requests_PR = given.requests_PR.copy()
    given.requests_PR[given.first_pod_J, 0] = 7000
    run = start(given, NODE * 3, queue=queue)
    run.advance(2.5)
    run.submit(duration=4, cpu=1)
    ends_of(run)
    assert list(run.results().pods) == list(kubesim.replay(run.trace, NODE * 3, queue=queue).pods)


def test_names_follow_the_rules_of_a_table_and_stay_distinct():
    run = start()
    for name in ("Train_A", "pod-3", None):
        run.submit(duration=1, cpu=1, name=name)
    assert run.trace.job_names() == ["train-a", "pod-3", "pod-3-1"]
    with pytest.raises(ValueError, match="name is 'train-a'"):
        run.submit(duration=1, cpu=1, name="train-a")


def test_a_default_name_with_a_suffix_is_taken_too():
    run = start()
    run.submit(duration=1, cpu=1, name="pod-2")
    run.submit(duration=1, cpu=1)
    with pytest.raises(ValueError, match="name is 'pod-2-1', which another job has"):
        run.submit(duration=1, cpu=1, name="pod-2-1")
    run.submit(duration=1, cpu=1, name="pod-1-1")
    assert run.trace.job_names() == ["pod-2", "pod-2-1", "pod-1-1"]


@pytest.fixture
def layouts(monkeypatch):
    """Gets the layout of each loop that is started."""
    layouts = []
    start_loop = LoopFactory.start

    def counted_start(self, layout, *others, **options):
        layouts.append(layout)
        return start_loop(self, layout, *others, **options)

    monkeypatch.setattr(LoopFactory, "start", counted_start)
    return layouts


@pytest.mark.slow
def test_jobs_with_their_own_labels_and_selectors_need_few_loops(layouts):
    run = start(nodes=40, queue="fifo")
    for number in range(80):
        selector = {"kubernetes.io/hostname": f"node-{number + 1:02}"}  # half of them match no node
        run.submit(duration=1, cpu=np.int64(1), labels={"step": str(number)}, node_selector=selector)
    assert len(ends_of(run)) == 40
    assert all(pod["node"] == f"node-{pod['name'][4:]:0>2}" for pod in run.results().pods if pod["bound"] is not None)
    assert len(layouts) < 14


@pytest.mark.slow
@pytest.mark.parametrize("column", ["priority", "gpu"])
def test_jobs_with_their_own_priorities_or_shares_need_few_loops(layouts, column):
    nodes = [{"cpu": 8, "memory": "32Gi", "gpu": 2}]
    run = start(nodes=nodes, queue="backfill")
    for value in random.Random(0).sample(range(1, 1000), 100):
        run.submit(duration=1 + value % 7, cpu=1, **{column: value if column == "priority" else value / 1000})
        run.advance(run.time + 0.25)
    ends_of(run)
    assert len(layouts) < 12
    assert list(run.results().pods) == list(kubesim.replay(run.trace, nodes, queue="backfill").pods)


@pytest.mark.parametrize("step", [1, -1, 1000, -77_777, None])
def test_new_priorities_get_levels_in_their_order_and_rarely_run_out_of_them(step):
    rng = random.Random(0)
    level_by_priority = {0: None, 10**9: None}
    levels = PriorityLevels(level_by_priority)
    restart_count = 0
    for number in range(3000):
        priority = rng.randint(-(10**9), 10**9) if step is None else number * step + rng.randrange(50)
        level_by_priority.setdefault(priority, None)
        if levels.level_of(priority) is None:
            levels = PriorityLevels(level_by_priority)
            level_by_priority = dict.fromkeys(level_by_priority)
            restart_count += 1
        level_by_priority[priority] = levels.add(priority)
    in_order = [levels.level_of(priority) for priority in sorted(level_by_priority)]
    assert in_order == sorted(set(in_order))
    assert all(0 <= level < LEVEL_LIMIT for level in in_order)
    assert all(level in (None, levels.level_of(priority)) for priority, level in level_by_priority.items())
    assert restart_count <= 4


def test_the_extra_columns_of_the_given_jobs_stay_and_are_empty_for_later_ones():
    def heaviest_first(jobs, now):
        return -np.nan_to_num(jobs["weight"], nan=5)

    rows = [{"arrival": at, "duration": 10, "cpu": 8, "weight": at + 2, "note": f"n{at}"} for at in (0, 2, 4)]
    run = start(rows, queue=kubesim.BatchQueue(rank=heaviest_first))
    run.submit(arrival=1, duration=10, cpu=8)
    assert list(ends_of(run)) == [0, 2, 3, 1]
    run.submit(duration=1, gpu=1)  # needs a new loop
    assert np.array_equal(run.trace.column("weight"), [2, np.nan, 4, 6, np.nan], equal_nan=True)
    assert run.trace.column("note").tolist() == ["n0", "", "n2", "n4", ""]
    (ignored,) = [text for text in run.results().warnings if "'note'" in text]
    assert "weight" not in ignored


def test_what_a_rank_function_keeps_stays_current_in_a_new_loop():
    calls = []
    run = start(queue=kubesim.BatchQueue(rank=lambda jobs, now: calls.append(jobs) or jobs.arrival))
    run.submit(duration=10, cpu=1)
    run.advance(5)
    run.submit(duration=20, cpu=1, instances=2, gang=True)  # the first gang needs a new loop
    ends_of(run)
    first, *_, last = calls
    assert first.state is last.state
    assert first.state.ended.index.tolist() == [0, 1]
    assert first.ended.tolist() == [10]


def test_the_calls_of_a_rank_function_after_a_job_of_no_duration_depend_on_no_later_job():
    def first_calls(play, rows):
        calls = []
        queue = kubesim.BatchQueue(rank=lambda jobs, now: calls.append((now, jobs.index.tolist())) or jobs.arrival)
        play(rows, NODE * 2, queue=queue, tie_break="first")
        return [jobs for now, jobs in calls if now == 0]

    def play_open(rows, nodes, **options):
        ends_of(start(rows, nodes, **options))

    alike = [{"arrival": 0, "duration": duration, "cpu": 8} for duration in (0, 5, 5, 5)]
    expected = first_calls(kubesim.replay, alike)
    assert first_calls(play_open, alike) == expected
    assert first_calls(kubesim.replay, [*alike, {"arrival": 99, "duration": 1, "cpu": 1}]) == expected


@pytest.mark.parametrize("queue", ["drf", kubesim.BatchQueue(blocking=False)], ids=["drf", "not blocking"])
def test_the_starts_after_a_job_of_no_duration_depend_on_no_later_job(queue):
    jobs = [("a", 0, 1), ("b", 5, 1), ("b", 5, 2), ("a", 5, 1)]
    alike = [{"arrival": 0, "duration": time, "cpu": 8, "owner": owner, "instances": size, "gang": True} for owner, time, size in jobs]
    options = {"nodes": NODE * 3, "queue": queue, "tie_break": "first"}
    run = start(alike, **options)
    ends_of(run)
    expected = kubesim.replay(alike, **options).jobs["started"]
    assert run.results().jobs["started"] == expected
    assert kubesim.replay([*alike, {"arrival": 99, "duration": 1, "cpu": 1}], **options).jobs["started"][:4] == expected


def test_equal_shares_of_a_gpu_are_not_counted_as_slots():
    run = start(nodes=[{"count": 2, "cpu": 8, "memory": "32Gi", "gpu": 2}], queue="drf")
    for _ in range(8):
        run.submit(duration=10, cpu=1, gpu=0.6)
    ends_of(run)
    assert run.results().jobs["started"] == [0] * 4 + [10] * 4
    assert run.results().scheduler_routes.rejected == 0  # the queue has released no Pod too early


def test_a_rank_function_that_fails_names_the_job_and_needs_a_reset():
    run = start(queue=kubesim.BatchQueue(rank=lambda jobs, now: np.where(jobs.name == "bad-1", np.nan, 0)))
    run.submit(arrival=5, duration=1, cpu=1, name="bad-1")
    run.submit(duration=1, cpu=1)
    assert run.advance() == [1]
    with pytest.raises(kubesim.PluginError, match="<submitted>:1 is NaN"):
        run.advance()
    with pytest.raises(RuntimeError, match="call reset"):
        run.advance()


@pytest.mark.parametrize(
    "options",
    [
        {"faults": [{"fault": "fail-node", "node": "node-1", "at": "5s"}]},
        {"quotas": {"*": {"cpu": 1}}},
        {"borrowing": True, "quotas": {"*": {"cpu": 1}}, "queue": "fifo"},
        {"queue": lambda job: job.duration},
        {"restart_cost": lambda job, count: 1},
        {"until": "1h"},
        {"saturate": 50},
        {"warm_start": True},
        pytest.param({"mode": "cluster"}, marks=pytest.mark.slow),
        {"speed": lambda job, placement: 1},
    ],
    ids=lambda options: next(iter(options)),
)
def test_an_option_that_cannot_work_is_refused_by_name(options):
    with pytest.raises(ValueError, match=f"cannot have .*{next(iter(options))}"):
        start(**options)


@pytest.mark.parametrize(
    "columns", [{"arrival": 5}, {"arrival": math.nan}, {"duration": [1]}, {"memory": 2**46}, {"instances": 0}, {"gpus": 1}], ids=repr
)
def test_a_bad_job_is_refused_and_the_run_goes_on(columns):
    run = start(queue="fifo")
    run.advance(10)
    with pytest.raises(ValueError, match=next(iter(columns))):
        run.submit(**{"duration": 1, "cpu": 1} | columns)
    assert run.submit(duration=1, cpu=1) == 0
    assert ends_of(run) == {0: 11}


@pytest.mark.parametrize("columns", [{"duration": -1}, {"time_limit": -1}, {"priority": 1.5}, {"memory": 3}, {"labels": 3}], ids=repr)
def test_the_error_for_a_job_gives_no_advice_about_tables(columns):
    with pytest.raises(ValueError, match=f"^{next(iter(columns))}: .*; expected") as caught:
        start().submit(**columns)
    assert not any(word in str(caught.value) for word in ("table", "row", "header", "column"))


def test_a_method_of_the_other_kind_of_replay_is_refused():
    with pytest.raises(RuntimeError, match="decisions=None"):
        start().step(0)
    with pytest.raises(RuntimeError, match="decisions=None"):
        kubesim.SteppedReplay([{"arrival": 0, "duration": 1, "cpu": 1}], NODE).advance()
    with pytest.raises(IndexError, match="no job 0"):
        start().job(0)


def test_an_interrupted_run_needs_a_reset():
    run = start(nodes=2, score=lambda pod, nodes: run.advance())
    run.submit(duration=1, cpu=1)
    with pytest.raises(Exception, match="call reset"):
        run.advance()
    with pytest.raises(RuntimeError, match="call reset"):
        run.submit(duration=1, cpu=1)
    run.reset()
    assert run.submit(duration=1, cpu=1) == 0


def test_an_empty_trace_with_decisions_names_the_way_to_submit():
    with pytest.raises(ValueError, match="pass decisions=None"):
        kubesim.SteppedReplay([], nodes=2)
