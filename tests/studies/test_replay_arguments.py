"""Arguments of the wrong type are refused by name, before a run starts."""

import re

import pytest

import kubesim
from kubesim.cli.main import main
from kubesim.kubelet.config import KubeletConfig
from kubesim.kubelet.models.default import DefaultModel
from kubesim.studies.demand import _resolve_workload
from kubesim.studies.plugins import load_plugin

JOBS = [{"arrival": 0, "duration": 10, "cpu": 1}]
WRONG = [
    ("model", {"model": "text"}),
    ("model", {"model": DefaultModel}),
    ("kubelet", {"kubelet": {"version": "v1.36.2"}}),
    ("kubelet.model", {"kubelet": KubeletConfig(model="text")}),
    ("election", {"election": "15s"}),
]


@pytest.mark.parametrize(("name", "options"), WRONG)
def test_an_option_that_takes_an_object_refuses_other_values(name, options):
    with pytest.raises(ValueError, match=f"^{name} is .*; expected an instance of"):
        kubesim.replay(JOBS, 1, **options)
    with pytest.raises(ValueError, match=f"^{name} is .*; expected an instance of"):
        kubesim.Cluster(1, **options)


def test_progress_is_a_truth_value_or_a_function():
    with pytest.raises(ValueError, match=r"^progress is 1; expected True, False or a function"):
        kubesim.replay(JOBS, 1, progress=1)


def test_a_demand_can_name_the_namespace_of_its_workload():
    texts = ("shop/Deployment/web", "Deployment/web")
    assert [_resolve_workload(kubesim.Cluster(nodes=0), text)[1:] for text in texts] == [("web", "shop"), ("web", "default")]


def test_an_error_in_a_plugin_file_names_its_line(tmp_path):
    path = tmp_path / "mine.py"
    path.write_text("\n\nint('x')\n")
    with pytest.raises(ValueError, match=r"mine\.py:3"):
        load_plugin(f"{path}:Mine")


@pytest.mark.slow
@pytest.mark.parametrize("command", [["replay"], ["compare", "--seeds", "1", "--workers", "1"]])
def test_generated_jobs_select_no_labels_of_the_users_nodes(command, tmp_path, capsys):
    (tmp_path / "nodes.csv").write_text("count,cpu,memory_gib\n4,64,256\n")
    main([*command, "--generate", "40", "--nodes-file", str(tmp_path / "nodes.csv"), "--json"])
    assert set(re.findall(r'"jobs_unscheduled": ?(\d+)', capsys.readouterr().out)) == {"0"}
