"""``kubesim bench scheduling``: the table, the JSON, the names, and what it says about bad options."""

import json

import pytest

from kubesim.cli.main import main


def test_a_workload_as_a_table_and_as_json(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["bench", "scheduling", "SchedulingBasic/500Nodes", "--scale", "0.02"]) == 0
    answer, _, head, row = capsys.readouterr().out.splitlines()
    assert answer == "Scheduled 200 Pods in 1 workload. Kubernetes 1.36."
    assert head.split()[:5] == ["workload", "nodes", "Pods", "Pods/s", "µs/Pod"]
    assert row.split()[:3] == ["SchedulingBasic/500Nodes", "10", "200"]
    assert main(["bench", "scheduling", "SchedulingBasic/500Nodes", "--scale", "0.02", "--json"]) == 0
    (figures,) = json.loads(capsys.readouterr().out)
    assert (figures["scheduled"], figures["unschedulable"]) == (200, 0)
    assert figures["digest"].startswith(row.split()[-1])
    assert set(figures["latency_microseconds"]) == {"p50", "p90", "p95", "p99", "max"}


@pytest.mark.slow
def test_several_workloads_run_in_processes_of_their_own(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["bench", "scheduling", "--list"]) == 0
    assert "TopologySpreading/5000Nodes_5000Pods" in capsys.readouterr().out.splitlines()
    assert main(["bench", "scheduling", "SchedulingBasic", "--scale", "0.001", "--json"]) == 0
    assert [row["nodes"] for row in json.loads(capsys.readouterr().out)] == [1, 5, 15, 50, 15]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["Nope"], 'there is no workload "Nope"; expected one of SchedulingNodeAffinity/'),
        (["--scale", "0"], "--scale is 0.0; expected a number above 0"),
        (["--batch", "0"], "--batch is 0; expected 1 or more"),
        (["--file", "/nowhere/x.yaml"], "/nowhere/x.yaml: cannot be read: No such file or directory"),
    ],
)
def test_bad_options(options: list[str], message: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["bench", "scheduling", *options]) == 2
    assert message in capsys.readouterr().err


@pytest.mark.slow
def test_feature_gates_reach_the_process_of_each_workload(tmp_path, capsys) -> None:
    (tmp_path / "policy.yaml").write_text("apiVersion: admissionregistration.k8s.io/v1\nkind: MutatingAdmissionPolicy\nmetadata: {name: t}")
    operation = "{opcode: createAny, templatePath: policy.yaml}"
    (tmp_path / "perf.yaml").write_text(f"- {{name: P, workloadTemplate: [{operation}], workloads: [{{name: a}}, {{name: b}}]}}")
    assert main(["bench", "scheduling", "--file", str(tmp_path / "perf.yaml"), "--feature-gates", "MutatingAdmissionPolicy=false"]) == 2
    assert capsys.readouterr().err.count("does not have this kind") == 2


@pytest.mark.slow
def test_a_case_that_cannot_run_is_named_and_the_others_run(tmp_path, capsys) -> None:
    (tmp_path / "new.yaml").write_text("apiVersion: scheduling.k8s.io/v9\nkind: PodGroup")
    operations = {"Odd": "jump", "New": "createAny, templatePath: new.yaml", "Good": "createNodes, count: 2"}
    cases = [f"- {{name: {name}, workloadTemplate: [{{opcode: {each}}}], workloads: [{{name: w}}]}}" for name, each in operations.items()]
    (tmp_path / "perf.yaml").write_text("\n".join(cases))
    command = ["bench", "scheduling", "--json", "--file", str(tmp_path / "perf.yaml")]
    assert main(command) == 0
    out, err = capsys.readouterr()
    assert [row["workload"] for row in json.loads(out)] == ["Good/w"]
    assert "skipped Odd: " in err and '"jump"' in err and "skipped New/w: " in err and "scheduling.k8s.io/v9" in err
    assert [main([*command, name]) for name in ("Odd/w", "New", "Good")] == [2, 2, 0]


PLUGIN = """
from kubesim.scheduler import ScalarPlugin

class Fullest(ScalarPlugin):
    weight = 100

    def score_node(self, pod, node):
        return len(node.pods)
"""


@pytest.mark.slow
def test_a_plugin_runs_whether_or_not_the_configuration_names_it(tmp_path, capsys) -> None:
    (tmp_path / "mine.py").write_text(PLUGIN)
    profile = {"plugins": {"multiPoint": {"enabled": [{"name": "Fullest"}]}}}
    config = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration", "profiles": [profile]}
    (tmp_path / "config.yaml").write_text(json.dumps(config))
    operations = [{"opcode": "createNodes", "count": 4}, {"opcode": "createPods", "count": 8, "collectMetrics": True}]
    case = {"workloadTemplate": operations, "workloads": [{"name": "w"}]}
    (tmp_path / "perf.yaml").write_text(
        json.dumps([case | {"name": "Plain"}, case | {"name": "Named", "schedulerConfigPath": "config.yaml"}])
    )
    command, option = ["bench", "scheduling", "--file", str(tmp_path / "perf.yaml")], f"--plugin={tmp_path / 'mine.py'}:Fullest"
    assert main([*command, "Plain", "--json"]) == 0
    (default,) = json.loads(capsys.readouterr().out)
    assert main([*command, option, "--json"]) == 0
    plain, named = json.loads(capsys.readouterr().out)
    assert plain["digest"] == named["digest"] != default["digest"]
    assert plain["plugins"]["Fullest"]["scored_nodes"] >= 1
    assert main([*command, "Named", option]) == 0
    assert "nodes per attempt" in capsys.readouterr().out
    assert main([*command, "--plugin", "absent.py:Fullest"]) == 2


AVOID = """
from kubesim.scheduler import ScalarPlugin

class Avoid(ScalarPlugin):
    def __init__(self, arguments, handle):
        super().__init__(arguments, handle)
        self.reason = arguments.get("reason")

    def filter_node(self, pod, node):
        return self.reason
"""


@pytest.mark.slow
def test_a_scheduler_configuration_gives_a_plugin_its_arguments(tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "avoid.py").write_text(AVOID)
    config = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
    (tmp_path / "own.yaml").write_text(json.dumps(config))
    arguments = [{"name": "Avoid", "args": {"reason": "closed today"}}, {"name": "NodeName", "args": {"a": 1}}]
    profile = {"plugins": {"multiPoint": {"enabled": [{"name": "Avoid"}]}}, "pluginConfig": arguments}
    (tmp_path / "given.yaml").write_text(json.dumps(config | {"profiles": [profile]}))
    operations = [{"opcode": "createNodes", "count": 2}, {"opcode": "createPods", "count": 1, "collectMetrics": True}]
    case = {"workloadTemplate": operations, "workloads": [{"name": "w"}]}
    (tmp_path / "perf.yaml").write_text(json.dumps([case | {"name": "Plain"}, case | {"name": "Own", "schedulerConfigPath": "own.yaml"}]))
    command = ["bench", "scheduling", "--file=perf.yaml", "--plugin=avoid.py:Avoid", "--json"]
    assert main([*command, "Plain"]) == 0
    capsys.readouterr()
    assert main([*command, "--scheduler-config=given.yaml"]) == 1
    out, err = capsys.readouterr()
    assert ["2 closed today" in row["problems"][0] for row in json.loads(out)] == [True, True]
    assert "Own: --scheduler-config replaces its schedulerConfigPath" in err
    assert "plugin NodeName: takes no arguments" in err
    assert main([*command, "--scheduler-config=absent.yaml"]) == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("api_version", "advice"), [("v1beta1", "use --kubernetes-version 1.37 or 1.38"), ("v9", "no --kubernetes-version has it")]
)
def test_an_api_of_another_version_names_the_option(api_version, advice, tmp_path, capsys) -> None:
    (tmp_path / "object.yaml").write_text(f"apiVersion: scheduling.k8s.io/{api_version}\nkind: Workload")
    operation = "{opcode: createAny, templatePath: object.yaml}"
    (tmp_path / "perf.yaml").write_text(f"- {{name: P, workloadTemplate: [{operation}], workloads: [{{name: a}}]}}")
    assert main(["bench", "scheduling", "--file", str(tmp_path / "perf.yaml")]) == 2
    assert capsys.readouterr().err.endswith(f"Kubernetes v1.36.2 has scheduling.k8s.io/v1alpha2; {advice}\n")
