"""What ``run``, ``replay`` and ``compare`` say about node sampling, and ``run`` about Jobs that have ended."""

import json
from unittest.mock import Mock

import pytest

from kubesim import Cluster, compare
from kubesim.cli.main import main
from kubesim.testing import builders

pytestmark = pytest.mark.slow

ALL = "scored all feasible nodes; for kube-scheduler's default sample, give a scheduler configuration with percentageOfNodesToScore: 0."
SAMPLE = "scored kube-scheduler's default sample of the nodes; to score all, set percentageOfNodesToScore: 100."
CONFIG = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
TRACE = "arrival,duration,cpu\n0,9,1\n1,9,2\n"
PER_PROFILE = {"profiles": [{"schedulerName": "default-scheduler"}, {"schedulerName": "batch", "percentageOfNodesToScore": 100}]}


@pytest.fixture
def answer(tmp_path, capsys):
    """Return a function that runs a command, and returns its output in one line. A dict or ``TRACE`` becomes a file."""

    def run(*arguments):
        words = []
        for index, argument in enumerate(arguments):
            if isinstance(argument, dict):
                path = tmp_path / f"{index}.json"
                path.write_text(json.dumps(argument))
                argument = path
            elif argument is TRACE:
                argument = tmp_path / "jobs.csv"
                argument.write_text(TRACE)
            words.append(str(argument))
        assert main(words) == 0
        return " ".join(capsys.readouterr().out.split())

    return run


def job(pod_count, parallelism):
    template = builders.deployment(cpu="1")["spec"]["template"]
    template["metadata"]["annotations"] = {"kubesim.dev/run-for": "5m"}
    template["spec"]["restartPolicy"] = "Never"
    spec = {"completions": pod_count, "parallelism": parallelism, "template": template}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "batch"}, "spec": spec}


@pytest.mark.parametrize("command", [("run", "--pods", 2), ("replay", TRACE)], ids=["run", "replay"])
@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        (None, ALL),
        ({}, SAMPLE),
        ({"percentageOfNodesToScore": 100}, ALL),
        ({"percentageOfNodesToScore": 30}, "scored a sample of 30 % of the nodes, and at least 100"),
        (PER_PROFILE, "default sample of the nodes; the profile batch scored all feasible nodes"),
    ],
)
def test_above_100_nodes_the_answer_says_which_were_scored(answer, command, settings, expected):
    options = () if settings is None else ("--scheduler-config", CONFIG | settings)
    assert expected in answer(*command, "--nodes", 101, *options)


@pytest.mark.parametrize("command", [("run", "--pods", 2), ("replay", TRACE)], ids=["run", "replay"])
def test_the_json_has_that_sentence_only_above_100_nodes(answer, command):
    assert "sampling" not in json.loads(answer(*command, "--nodes", 100, "--json"))
    assert ALL in json.loads(answer(*command, "--nodes", 101, "--json"))["sampling"]


def test_a_comparison_says_that_a_variant_makes_its_baseline_sample():
    trace = {"arrival": [0, 1], "duration": [9, 9], "cpu": [1, 2]}

    def compared(settings):
        variants = {"default": {}, "mine": {"scheduler_config": CONFIG | settings}}
        return compare(variants, trace=trace, nodes=120, seeds=2, progress=False)

    sampled = compared({})
    assert "default: The scheduler scored only a sample of the nodes here too, because the configuration of mine does" in sampled.answer()
    assert f"mine: The scheduler {SAMPLE}" in sampled.answer()
    assert not any("sample" in each for each in sampled.warnings)
    assert f"\nThe scheduler {ALL}" in compared({"percentageOfNodesToScore": 100}).answer()


@pytest.mark.parametrize(("parallelism", "room"), [(16, "cpu 0,"), (2, "cpu 6,")])
def test_the_least_room_is_that_beside_the_pods_that_ran_at_once(answer, parallelism, room):
    assert f"the least room left on a node: {room}" in answer("run", job(16, parallelism), "--nodes", 1)


def test_jobs_that_have_ended_get_a_makespan_and_a_utilisation(answer):
    metrics = json.loads(answer("run", job(16, 16), "--nodes", 1, "--json"))["metrics"]
    assert metrics["makespan_seconds"] == pytest.approx(600, abs=15)
    assert metrics["cpu_utilisation"] > 0.95
    assert "The Jobs have ended, with a makespan of 10" in answer("run", job(16, 16), "--nodes", 1)
    assert "makespan" not in answer("run", job(16, 16), "--nodes", 1, "--until", "6m")


def test_a_run_without_jobs_pays_for_no_recording(answer, monkeypatch):
    monkeypatch.setattr(Cluster, "_start_recording", start := Mock())
    answer("run", builders.deployment("web", 2), "--nodes", 1)
    assert not start.called


def test_a_higher_priority_is_advised_only_against_other_workloads(answer):
    node = builders.node(pods="3")
    assert "higher priority" not in answer("run", builders.deployment("web", 5), "--nodes-file", node)
    assert "higher priority" in answer("run", builders.pod("other"), builders.deployment("web", 3), "--nodes-file", node)
