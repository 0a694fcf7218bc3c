"""Readers count each row and hour once, and say what they leave out."""

import pyarrow as pa
import pytest
from pyarrow import dataset, parquet

import kubesim

NODES = [{"count": 4, "cpu": 64, "memory": "512Gi", "gpu": 8}]
JOB = {"arrival": 0, "duration": 60, "cpu": 1}
START = "2025-03-01T00:00:00|01:00:00"


@pytest.fixture
def replayed(tmp_path):
    def run(*lines, nodes=NODES, **options):
        (tmp_path / "trace").write_text("\n".join(lines) + "\n", encoding="utf-8")
        return kubesim.replay(tmp_path / "trace", nodes, **options)

    return run


def swf(number, submit, run, given, status=1, wait=0, memory=-1):
    return f"{number} {submit} {wait} {run} {given} -1 -1 2 -1 {memory} {status} 7 1 -1 1 -1 -1 -1"


def parts(results):
    return [(row["reason"] or row["part"], row["rows"], row["core_hours"]) for row in results.accounting]


@pytest.mark.parametrize(
    ("columns", "cells", "expected"),
    [
        ("AllocCPUS|NNodes|AllocGRES", "8|2|gpu:8", (8, 2, 8)),
        ("AllocCPUS|NNodes|ReqGRES", "8|2|gpu:v100:4", (8, 2, 8)),
        ("ReqCPUS|ReqNodes|AllocTRES", "1|1|cpu=64,gres/gpu=2,node=2", (64, 2, 2)),
        ("ReqCPUS|ReqNodes|ReqTRES|AllocTRES", "6|3|gres/gpu=3|", (6, 3, 3)),
    ],
)
def test_sacct_gives_what_a_job_held(replayed, columns, cells, expected):
    job = replayed(f"JobID|Submit|Elapsed|{columns}", f"1|{START}|{cells}").jobs[0]
    assert (job["cpu"], job["pods"], job["gpu"]) == expected


def test_sacct_names_resources_that_are_not_modelled(replayed):
    (warning,) = replayed("JobID|Submit|Elapsed|AllocTRES", f"1|{START}|billing=4,cpu=4,gres/shard=2,node=1").warnings
    assert "requests of gres/shard are not modelled" in warning


def test_extra_bars_go_to_the_column_that_the_other_cells_leave(replayed):
    header = "JobID|JobName|Submit|Elapsed|AllocCPUS|Account|Constraints"
    assert replayed(header, f"1|a|b|{START}|4|lab|x", f"2|a|{START}|4|lab|x|y", f"3|a|b|{START}|4|lab|x|y").jobs["owner"] == ["lab"] * 3
    with pytest.raises(ValueError, match=":2: the row has bars"):
        replayed("JobID|Submit|Elapsed|AllocCPUS|JobName|Account|Constraints", f"1|{START}|4|a|lab|x|y")


def test_a_time_that_is_not_read_shows_where_a_command_ends(replayed):
    header = "JobID|Submit|Elapsed|AllocCPUS|SubmitLine|Suspended|SystemComment|User|WorkDir"
    assert replayed(header, f"1|{START}|4|sbatch --wrap=env | sort|00:00:00||ann|/home").jobs["owner"] == ["ann"]


def test_steps_count_as_rows_and_not_as_hours(replayed):
    results = replayed("JobID|Submit|Elapsed|AllocCPUS", f"1|{START}|4", f"1.batch|{START}|4")
    assert parts(results) == [("read", 2, 4), ("steps, whose JobID has a point", 1, 0), ("replayed", 1, 4)]


def test_the_parts_of_a_preempted_swf_job_count_once(replayed):
    split = swf(1, 0, 60, 2, status=2), swf(1, -1, 40, 2, status=3)
    doubled = swf(2, 5, 30, 2), swf(2, 5, 10, 2, status=2), swf(2, -1, 20, 2, status=3)
    assert replayed("; MaxProcs: 8", *split, *doubled, nodes=None).jobs["duration"] == [100, 30]


def test_each_row_and_hour_is_replayed_or_left_out_for_a_reason(replayed):
    lines = [swf(1, -1, 3600, 4), swf(2, 5, 0, -1, status=5), *(swf(number, 100 * number, 1800, 2) for number in range(3, 8))]
    results = replayed("; MaxProcs: 8", *lines, nodes=None, window="350..", limit=5, until="200s")
    assert parts(results) == [
        ("read", 7, 9),
        ("jobs that never started", 1, 0),
        ("jobs without a submit time, a run time or processors", 1, 4),
        ("jobs outside the window", 1, 1),
        ("jobs past the limit", 1, 1),
        ("jobs that arrive after the end of the run", 1, 1),
        ("replayed", 2, 2),
    ]
    assert "jobs past the limit" in results.report().render("md")


def test_the_nodes_of_an_swf_log_have_enough_memory_in_any_unit(replayed):
    assert replayed("; MaxProcs: 8", swf(1, 0, 60, 2, memory=2048), nodes=None, columns={"memory": "10:MiB"}).jobs["state"] == ["Completed"]


def test_a_warm_start_has_the_running_jobs_first_and_then_the_waiting_ones(replayed, tmp_path):
    lines = swf(1, 0, 50, 2), swf(2, 10, 60, 2, wait=200), swf(3, 20, 100, 2, wait=30), swf(4, 150, 10, 2)
    results = replayed("; MaxProcs: 2", *lines, nodes=None, window="100..", warm_start=True, queue="fifo")
    assert (results.jobs["name"], results.jobs["ended"]) == (["3", "2", "4"], [50, 110, 120])
    again = kubesim.replay(kubesim.read_trace(tmp_path / "trace"), window="100..", warm_start=True, queue="fifo")
    assert (again, again.accounting) == (results, results.accounting)


WARM = {"window": "50..", "warm_start": True}
RECORDED = [  # at 50 s the first runs, and the second waits
    {"arrival": 0, "start": 0, "end": 100, "cpu": 8},
    {"arrival": 10, "start": 100, "end": 120, "cpu": 8},
    {"arrival": 55, "start": 120, "end": 150, "cpu": 8},
]


@pytest.mark.parametrize("mode", ["direct", "cluster"])
@pytest.mark.parametrize("queue", ["sjf", lambda job: job.duration, kubesim.BatchQueue(rank=lambda jobs, _: jobs.remaining, backfill=True)])
def test_no_order_puts_a_job_before_those_that_ran_at_a_warm_start(queue, mode):
    assert kubesim.replay(RECORDED, 1, queue=queue, mode=mode, **WARM).jobs["started"] == [0, 50, 70]


def test_a_job_that_ran_at_a_warm_start_is_not_offered():
    stepped = kubesim.SteppedReplay(RECORDED, 1, decisions="job", **WARM)
    assert stepped.reset().jobs.index.tolist() == [1, 2]


def test_a_job_that_ran_at_a_warm_start_pays_for_its_suspension():
    jobs = kubesim.replay(RECORDED, 1, queue=kubesim.BatchQueue(rank="srtf", suspend=True), restart_cost="3s", **WARM).jobs
    assert (jobs["ended"], jobs["suspensions"]) == ([103, 20, 50], [1, 0, 0])


def test_the_time_run_before_a_warm_start_counts_as_attained_service():
    assert kubesim.replay(RECORDED, 1, queue="las", **WARM).jobs["ended"] == [100, 50, 35]


def test_jobs_start_although_no_job_of_a_warm_start_fits():
    rows = [{**RECORDED[0], "cpu": 9}, *RECORDED[1:]]
    assert kubesim.replay(rows, 1, queue="fifo", **WARM).jobs["started"] == [None, 0, 20]


CHAIN = [{"name": name, "arrival": 0, "duration": 100, "cpu": 1, "after": after} for name, after in (("c", "a b"), ("b", "a"), ("a", ""))]


@pytest.mark.parametrize("is_read", [False, True])
@pytest.mark.parametrize("from_seconds", [50, 100, 150, 250])
def test_a_warm_start_continues_a_chain_of_jobs(from_seconds, is_read):
    rows = [*CHAIN, {"name": "d", "arrival": 260, "duration": 100, "cpu": 1, "after": "c"}]
    results = kubesim.replay(kubesim.read_trace(rows) if is_read else rows, 1, queue="fifo", window=f"{from_seconds}..", warm_start=True)
    ends = {"a": 100, "b": 200, "c": 300, "d": 400}
    expected = {name: end - from_seconds for name, end in ends.items() if end > from_seconds}
    assert {job["name"]: job["ended"] for job in results.jobs} == expected


def test_a_recorded_start_outweighs_after_at_a_warm_start():
    rows = [{**RECORDED[0], "name": "a", "cpu": 1, "after": ""}, {**RECORDED[1], "name": "b", "start": 20, "cpu": 1, "after": "a"}]
    rows.append({**RECORDED[2], "name": "c", "cpu": 1, "after": ""})
    assert kubesim.replay(rows, 1, queue="fifo", **WARM).jobs["ended"] == [50, 70, 35]


def test_jobs_after_an_endless_one_still_wait_at_a_warm_start():
    rows = [*CHAIN[:2], {**CHAIN[2], "duration": None}, {**CHAIN[2], "name": "d", "arrival": 500}]
    results = kubesim.replay(rows, 1, queue="fifo", window="400..", warm_start=True)
    assert {job["name"]: job["state"] for job in results.jobs} == {"a": "Running", "b": "Pending", "c": "Pending", "d": "Completed"}


def test_sacct_output_without_a_header_is_told_so(replayed):
    with pytest.raises(ValueError, match=r":1: there is no header; .*--noheader.*arrival=POSITION$"):
        replayed(f"1|4|{START}", f"2|4|{START}")


def test_overcommitted_nodes_take_more():
    results = kubesim.replay([{**JOB, "cpu": 3}] * 2, [{"cpu": 4, "memory": "8Gi"}], overcommit={"cpu": 1.5}, queue="fifo")
    assert (results.jobs["started"], results.nodes["cpu"], results.nodes["memory"]) == ([0, 0], [6], [8 * 2**30])


def test_names_in_other_scripts_become_valid_and_stay_apart(replayed):
    results = replayed("name,arrival,duration,cpu", *(f"{name},0,60,1" for name in ("Обучение", "", "Тест 7", "学习 7")))
    assert results.jobs["name"] == ["pod-1", "pod-2", "7", "7-4"]


@pytest.mark.parametrize("partitions", [None, ["owner"]])
def test_a_folder_of_parquet_files_is_one_table(tmp_path, partitions):
    for owner in (b"ana", b"ben"):
        table = pa.Table.from_pylist([{**JOB, "owner": owner.decode() if partitions else owner}])
        parquet.write_to_dataset(table, tmp_path / "jobs", partition_cols=partitions)
    (tmp_path / "jobs/_SUCCESS").touch()
    assert sorted(kubesim.replay(tmp_path / "jobs", NODES).jobs["owner"]) == ["ana", "ben"]


def test_the_parquet_tables_of_two_runs_have_the_same_types(tmp_path):
    for name, node in (("a", {"cpu": 0.5}), ("b", {"cpu": 4, "price": 0.5})):
        kubesim.replay([JOB], [{**node, "memory": "8Gi"}]).save(tmp_path / name, "parquet")
    for table in ("nodes", "pods", "jobs", "accounting"):
        first, second = (dataset.dataset(tmp_path / name / f"{table}.parquet").schema for name in "ab")
        assert first == second


def test_a_bare_number_for_until_is_seconds():
    assert kubesim.replay([JOB], NODES, until=30).metrics == kubesim.replay([JOB], NODES, until="30s").metrics
