"""``compare`` with varied options, replicates that draw their input, and the figures of both."""

import json
from inspect import signature
from pathlib import Path

import pytest
from pytest import approx

from kubesim import Comparison, compare, replay
from kubesim.cli.main import main
from kubesim.studies.compare.preparation import WORKLOAD_OPTIONS
from kubesim.studies.replay.dispatch import OPTIONS

JOBS = [{"name": f"j{index}", "arrival": 20 * index, "duration": 10 + index * 37 % 90, "cpu": 8} for index in range(40)]
QUEUES = {name: {"queue": name} for name in ("fifo", "sjf")}
QUICK = {"workers": "serial", "progress": False}
COMPLETION = "job_completion_mean_seconds"


def rows(comparison, metric=COMPLETION):
    return {row["variant"]: row for row in comparison.table if row["metric"] == metric}


def test_every_option_of_replay_has_a_place_in_a_variant():
    assert signature(replay).parameters.keys() - WORKLOAD_OPTIONS - set(OPTIONS) == {"nodes", "seed", "progress", "options"}


@pytest.mark.slow
def test_a_variant_runs_as_replay_does_with_its_options(tmp_path):
    (tmp_path / "faults.yaml").write_text("{fault: fail-node, node: node-1, at: 15s, duration: 10m}")
    variants = {
        "shared": {}, "load": {"load": 3}, "window": {"window": "100..300", "limit": None}, "until": {"until": "1m"},
        "faults": {"faults": tmp_path / "faults.yaml"}, "trace": {"trace": JOBS[::3]}, "speed": {"speed": lambda job, placement: 2},
    }  # fmt: skip
    shared = {"trace": JOBS, "nodes": 2, "limit": 8}
    runs = compare(variants, **shared, seeds=1, **QUICK).runs
    for run, options in zip(runs, variants.values(), strict=True):
        metrics = replay(**shared | options).metrics
        assert {name: run[name] for name in metrics} == approx(metrics)
    assert len(set(zip(runs[COMPLETION], runs["makespan_seconds"]))) == len(variants)


@pytest.mark.slow
@pytest.mark.parametrize(("length", "count"), [("10jobs", 10), ("100s", 5)])
def test_a_seed_draws_the_same_slice_for_all_variants(length, count):
    first = {"first": lambda results: int(results.jobs["name"][0][1:]), "start": lambda results: results.jobs["arrival"][0]}
    comparison = compare(QUEUES, vary={"load": [1, 3]}, trace=JOBS, nodes=1, slice=length, metrics=first, seeds=9, **QUICK)
    runs = comparison.runs
    assert runs["first"] == runs["first"][:9] * 4 and len(set(runs["first"])) > 4
    assert set(runs["jobs"]) == {count} and set(runs["start"]) == {0}
    assert all(row["varies"] and row["mean_low"] < row["mean"] < row["mean_high"] for row in rows(comparison).values())
    assert rows(comparison)["sjf at load=3"]["baseline"] == "fifo at load=3"
    assert "so they overlap" in comparison.warnings[0]


@pytest.mark.slow
@pytest.mark.parametrize("days", [-200, 200])
def test_each_seed_draws_its_own_slice_beside_a_long_gap(days):
    jobs = [job | {"arrival": job["arrival"] + 300 * 86_400} for job in [*JOBS, {**JOBS[0], "name": "j99", "arrival": days * 86_400}]]
    first = {"first": lambda results: int(results.jobs["name"][0][1:])}
    comparison = compare(QUEUES, trace=jobs, nodes=1, slice="100s", metrics=first, seeds=12, **QUICK)
    assert len(set(comparison.runs["first"])) > 6
    assert any("so they overlap" in each for each in comparison.warnings)


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["direct", "cluster"])
def test_a_seed_draws_the_order_of_the_nodes(mode):
    node = {"node": lambda results: int(results.pods["node"][0][-1])}
    options = {"trace": JOBS[:1], "nodes": 5, "tie_break": "first", "metrics": node, "mode": mode, "seeds": 4, **QUICK}
    shuffled = compare(QUEUES, shuffle_nodes=True, **options).runs["node"]
    assert shuffled[:4] == shuffled[4:] and len(set(shuffled)) > 1
    assert set(compare(QUEUES, **options).runs["node"]) == {1}


def test_a_metric_that_no_seed_varies_says_so_and_the_headline_leads_with_completion_time():
    jobs = [{"arrival": second, "duration": 20_000, "cpu": 8} for second in range(3)]
    comparison = compare({"fifo": {"queue": "fifo"}, "las": {"queue": "las"}}, trace=jobs, nodes=1, seeds=2, **QUICK)
    assert comparison.answer().startswith("Against fifo, las is the same in mean job completion time")
    assert "wait" not in comparison.answer(), "las starts every job at once, but the jobs wait as long in all"
    text = str(comparison.report())
    assert rows(comparison)["las"]["varies"] is False and "no spread" in " ".join(text.split()) and "±" not in text
    assert "and, for a trace, --slice" in " ".join(text.split())  # manifests refuse that option


@pytest.mark.slow
def test_the_figures_show_the_runs_and_survive_saving(tmp_path):
    compare(QUEUES, vary={"load": [2, 1]}, trace=JOBS, nodes=1, slice="20jobs", seeds=3, output=tmp_path / "study", **QUICK)
    comparison = Comparison.load(tmp_path / "study")
    report = comparison.report()
    assert dict(report.figures) == {"Kubernetes": "1.36", "variants": "4", "seeds": "3"}
    sweep = report.to_plotly("Mean job completion time by load")
    expected = [rows(comparison)[f"sjf at load={load}"] for load in (1, 2)]
    assert (sweep.data[1].name, sweep.data[1].x, sweep.layout.yaxis.title.text) == ("sjf", (1, 2), "mean job completion time (min)")
    assert sweep.data[1].y == approx([row["mean"] / 60 for row in expected])
    assert sweep.data[1].error_y.array == approx([(row["mean_high"] - row["mean"]) / 60 for row in expected])
    for line in report.to_plotly("Distribution of job completion time at load=2").data:
        mean = sum(x * (y - below) / 100 for x, y, below in zip(line.x[1:], line.y[1:], line.y))
        assert mean == approx(rows(comparison)[f"{line.name} at load=2"]["mean"], rel=0.01)
    for figure in (chart.to_plotly() for chart in report.charts if chart.data[0].get("type") != "heatmap"):
        assert figure.layout.xaxis.title.text and figure.layout.yaxis.title.text
    with pytest.raises(ValueError, match="expected one of 'Mean job completion time by load'"):
        report.to_plotly("other")


@pytest.mark.slow
def test_every_chart_of_a_replay_is_a_valid_plotly_figure():
    assert all(chart.to_plotly().data for chart in replay(JOBS, nodes=2).report().charts)


@pytest.fixture
def command(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("jobs.csv").write_text("arrival,duration,cpu\n" + "".join(f"{job['arrival']},{job['duration']},8\n" for job in JOBS))
    Path("faults.yaml").write_text("{fault: fail-node, node: node-1, at: 15s, duration: 10m}")
    return lambda *arguments: main(["compare", "jobs.csv", "--nodes=2", "--limit=9", "--seeds=1", "--workers=1", *arguments])


@pytest.mark.slow
def test_the_terminal_names_the_version_and_no_other_figure_of_the_report(command, capsys):
    assert command("--vary=load=1,2") == 0
    text = capsys.readouterr().out
    assert "Kubernetes 1.36." in text
    assert "variants 2." not in text


@pytest.mark.slow
def test_the_command_varies_options_of_replay(command, capsys):
    assert command("--vary=load=1,2", "--vary=faults=none,faults.yaml", "--json") == 0
    runs = json.loads(capsys.readouterr().out)["runs"]
    assert [run["variant"] for run in runs] == [f"load={load}, faults={name}" for load in (1, 2) for name in ("none", "faults.yaml")]
    assert runs[3][COMPLETION] == approx(replay("jobs.csv", nodes=2, limit=9, load=2, faults="faults.yaml").metrics[COMPLETION])


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--vary=load"], "expected an option and its values"),
        (["--vary=lode=1,2"], "--vary has lode; expected one of"),
        (["--vary=load=1,x"], "--vary load=x"),
        (["--vary=load=1,0"], "variant load=0: load is 0"),
        (["--vary=load=1,1"], "twice"),
        (["--vary=load=1,2", "--load=3"], "--load is also varied"),
        (["--vary=tie-break=first,seeded", "--tie-break=first"], "--tie-break is also varied"),
        (["--vary=queue=fifo,sjf", "--queue=las"], "queue is varied too"),
        (["--vary=load=1,2", "--slice=5"], 'a number of jobs such as "1000jobs"'),
        (["--vary=load=1,2", "--slice=1d"], "as long as the trace"),
        (["--vary=load=1,2", "--slice=2jobs", "--saturate=90"], "no saturate"),
    ],
)
def test_bad_variation_is_refused_by_name(command, arguments, message, capsys):
    assert command(*arguments) == 2
    assert message in capsys.readouterr().err
