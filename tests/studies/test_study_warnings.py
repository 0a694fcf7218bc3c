"""A study issues the warnings of its results, and goes on while a plugin waits for a time."""

import pickle

import pytest
import yaml

from kubesim import Allocator, BatchQueue, InputWarning, SteppedReplay, compare, read_trace, replay
from kubesim.scheduler import ScalarPlugin
from kubesim.testing import builders

pytestmark = pytest.mark.filterwarnings("error::kubesim.InputWarning")
DAY = 86_400
NODES = [{"cpu": 8, "memory": "8Gi", "gpu": 2, "gpu_model": "V100"}, {"cpu": 64, "memory": "8Gi", "labels": "pool=large"}]


def job(**cells):
    return {"arrival": 0, "duration": 100, "cpu": 1, **cells}


def deferring(seconds, *, gates=False):
    """Return a plugin that keeps the job "late" until a time, and requests no retry."""

    def refusal(self, pod, node=None):
        name = pod["metadata"]["name"] if node else pod.obj["metadata"]["name"]
        return "it is too early" if self.handle.virtual_seconds < seconds and name == "late" else None

    return type("Defers", (ScalarPlugin,), {"name": "Defers", "pre_enqueue" if gates else "filter_node": refusal})


@pytest.mark.parametrize(
    ("cells", "text"),
    [
        ({"cpu": 65}, "too large .* give larger nodes"),
        ({"gpu": 1, "gpu_model": "A100|H100"}, r"never runs .* no node has \S+ in \(A100,H100\)"),
        ({"node_selector": "pool=lagre"}, "never runs .* no node has pool=lagre"),
        ({"cpu": 9, "gpu_model": "V100"}, r"too large .* only nodes with \S+ in \(V100\)"),
    ],
)
def test_a_replay_names_a_job_that_never_runs(cells, text):
    with pytest.warns(InputWarning, match=text) as caught:
        replay([job(duration=10_000, gpu=1), job(**cells)], NODES)
    assert [each.filename for each in caught] == [__file__]


def test_a_job_that_only_waits_for_its_nodes_gets_no_warning():
    results = replay([job(cpu=64, node_selector="pool=large")] * 2, NODES, until="50s")
    assert results.jobs["state"] == ["Running", "Pending"]


def test_a_job_that_the_allocator_rejects_is_only_noted():
    def reject_late(decision):
        return ["reject" if name == "late" else 1 for name in decision.jobs.name]

    results = replay([job(cpu=4), job(name="late")], 1, queue=Allocator(reject_late))
    assert "job late was rejected by the allocator" in results.warnings[0]


def test_a_comparison_issues_the_warnings_of_its_runs_once():
    variants = {"fifo": {"queue": "fifo"}, "sjf": {"queue": "sjf"}}
    with pytest.warns(InputWarning, match="alcie") as caught:
        compare(variants, trace=[job(owner="alice")], nodes=1, quotas={"alcie": {"cpu": 1}, "*": {"cpu": 2}}, seeds=2, workers="serial")
    assert [each.filename for each in caught] == [__file__]


def test_a_stepped_replay_issues_each_cause_once():
    stepped = SteppedReplay([job(dedline=5), job(cpu=9, duration=1, dedline=5)], 1)
    with pytest.warns(InputWarning, match="dedline") as of_input:
        stepped.reset()
    assert stepped.step(0) is None
    with pytest.warns(InputWarning, match="too large") as of_run:
        stepped.results()
    assert [each.filename for each in (*of_input, *of_run)] == [__file__] * 2
    stepped.reset()
    stepped.step(0)
    assert len(stepped.results().warnings) == 2


def test_a_column_that_the_queue_reads_gets_no_warning():
    queue = BatchQueue(rank=lambda jobs, now: jobs["deadline"])
    stepped = SteppedReplay([job(cpu=8, arrival=second, deadline=5) for second in range(3)], 1, queue=queue)
    decision = stepped.reset()
    while decision is not None:
        decision = stepped.step(0)
    assert stepped.results().warnings == []


def test_the_assumptions_about_a_dump_are_stored_but_not_issued():
    dump = [builders.node("a", cpu="4", memory="8Gi", pods="110")]
    assert compare({"a": {}, "b": {"tie_break": "first"}}, snapshot=[dump], seeds=1, workers="serial").warnings


@pytest.mark.parametrize("trace", [[job()], read_trace([job()]), "jobs.csv", {"arrival": [0], "duration": [1]}])
def test_a_list_of_traces_is_not_read_as_rows(trace):
    with pytest.raises(ValueError, match="trace is a list of traces; expected one, or vary="):
        compare({"a": {}, "b": {}}, trace=[trace, trace], nodes=1)


@pytest.mark.slow
@pytest.mark.parametrize("gates", [False, True])
@pytest.mark.parametrize("options", [{}, {"queue": "fifo"}, {"queue": "srtf"}, {"queue": "fifo", "quotas": {"*": {"cpu": 4}}}])
def test_a_deferred_job_starts_at_the_same_time_whatever_follows(options, gates):
    options = {"nodes": 1, "scheduler_plugins": [deferring(1000, gates=gates)], **options}
    late = job(name="late", owner="a")
    (start,) = replay([late], **options).jobs["started"]
    assert 1000 <= start <= 1340
    assert replay([late], until="1h", **options).jobs["started"] == [start]
    assert replay([late, job(name="next", owner="a", arrival=3600)], **options).jobs["started"][0] == start
    assert replay([late], mode="cluster", **options).jobs["started"] == [start]


@pytest.mark.slow
def test_a_replay_waits_for_eight_idle_days_and_leaves_them_out_of_its_results():
    jobs = [job(name="late"), job(name="long", duration=2 * DAY)]
    assert replay(jobs, 1, scheduler_plugins=[deferring(9 * DAY)]).jobs["state"] == ["Completed", "Completed"]
    with pytest.warns(InputWarning, match="job late did not start: the plugin Defers has rejected it for 8 days"):
        results = replay(jobs, 1, scheduler_plugins=[deferring(11 * DAY)])
    assert results.series["time"][-1] == pytest.approx(2 * DAY, abs=1)


def test_a_stepped_replay_issues_one_warning_for_each_cause_whatever_the_jobs():
    def play(trace):
        stepped.reset(trace=trace)
        while stepped.decision is not None:
            stepped.step()
        return stepped.results().warnings

    stepped = SteppedReplay([job()], 1, quotas={"*": {"cpu": 100}})
    with pytest.warns(InputWarning, match="job first .* too large"):
        play([job(), job(name="first", cpu=9, duration=1)])
    other_words = play([job(), job(name="second", cpu=10, duration=1), job(name="third", cpu=11, duration=1)])
    assert "job second" in other_words[0]
    with pytest.warns(InputWarning, match="never run within the quota"):
        play([job(), job(name="fourth", cpu=101, duration=1)])


def test_a_warning_keeps_its_code_in_another_process():
    with pytest.warns(InputWarning):
        (warning,) = replay([job(), job(cpu=9)], 1)._coded_warnings
    copied = pickle.loads(pickle.dumps(warning))
    assert (copied, copied.code) == (warning, "oversized-jobs")


def test_stored_warnings_are_plain_strings_that_yaml_can_write():
    jobs = [job(arrival=second, colour="red") for second in range(20)] + [job(cpu=9)]
    with pytest.warns(InputWarning):
        results = replay(jobs, 1)
        comparison = compare({"a": {}, "b": {"queue": "fifo"}}, trace=jobs, nodes=1, slice="20jobs", seeds=2, workers="serial")
    for warnings in (results.warnings, comparison.warnings):
        assert len(warnings) > 1 and yaml.safe_load(yaml.safe_dump(warnings)) == warnings
