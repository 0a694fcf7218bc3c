"""The options that run and explain share, and users' text on the terminal."""

import json

import pytest

from kubesim.cli.main import main
from kubesim.testing import builders

MARKUP = "[/bold] \x1b[2J :smile:"


def test_subfolders_namespaces_and_zones(tmp_path, capsys):
    (tmp_path / "apps").mkdir()
    pod = builders.pod(namespace="shop", nodeSelector={"topology.kubernetes.io/zone": "zone-2"})
    (tmp_path / "apps/pod.json").write_text(json.dumps(pod))
    options = [str(tmp_path), "--nodes", "2", "--zones", "2", "--json"]
    for missing in ("-R", "--create-namespaces"):
        assert main(["run", *options]) == 2
        assert missing in capsys.readouterr().err
        options.append(missing)
    assert main(["explain", "alone", *options]) == 0
    assert json.loads(capsys.readouterr().out)["node"] == "node-2"


def test_explain_says_why_a_workload_has_no_pod(tmp_path, capsys):
    (tmp_path / "web.json").write_text(json.dumps(builders.deployment(pod={"serviceAccountName": "robot"})))
    assert main(["explain", "web", str(tmp_path)]) == 2
    assert 'serviceaccount "robot" not found' in capsys.readouterr().err


def test_text_from_a_manifest_does_not_act_on_the_terminal(tmp_path, capsys):
    for pod, status in ((builders.pod(image=MARKUP), 0), (builders.pod(MARKUP), 2)):
        (tmp_path / "pod.json").write_text(json.dumps(pod))
        assert main(["run", str(tmp_path)]) == status
        text = "".join(capsys.readouterr())
        assert "[/bold] \\x1b[2J :smile:" in text
        assert "\x1b" not in text


def test_a_warning_that_many_objects_share_is_printed_once(tmp_path, capsys):
    pods = [builders.pod(f"web-{number}", nodeSelector={"beta.kubernetes.io/os": "linux"}) for number in range(5)]
    (tmp_path / "pods.json").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": pods}))
    assert main(["run", str(tmp_path), "--nodes", "1"]) == 0
    [line] = capsys.readouterr().err.splitlines()
    assert "web-0" in line and line.endswith("(and 4 more like it)")


def test_a_file_after_nodes_names_the_right_option(capsys):
    assert main(["run", "--nodes", "nodes.csv"]) == 2
    assert "--nodes-file" in capsys.readouterr().err


@pytest.mark.parametrize("command", ["run", "replay"])
def test_faults_that_hit_nothing_are_named(command, tmp_path, capsys):
    (tmp_path / "pod.json").write_text(json.dumps(builders.pod(labels={"app": "web"})))
    (tmp_path / "pods.csv").write_text("arrival,duration,cpu,memory\n0,100,1,1Gi\n")
    faults = [{"fault": kind, "selector": "app=nope", "at": 20} for kind in ("oom", "kill-pods", "crash-loop")]
    (tmp_path / "faults").write_text(json.dumps([*faults, {"fault": "slow"}, {"fault": "fail-node", "node": "node-1", "at": "2h"}]))
    workload = tmp_path / ("pod.json" if command == "run" else "pods.csv")
    assert main([command, str(workload), "--nodes", "1", "--faults", str(tmp_path / "faults"), "--until", "60"]) == 0
    text = capsys.readouterr().err
    assert text.count("its selector matched no Pod on a node in namespace default") == 3
    assert "slow hit no request" in text and "the run ended before 1 of them began: fail-node" in text


def test_faults_that_hit_are_no_warning(tmp_path, capsys):
    (tmp_path / "pod.json").write_text(json.dumps(builders.pod(labels={"app": "web"})))
    faults = [{"fault": kind, "selector": "app=web", "at": at} for kind, at in (("crash-loop", 0), ("oom", 20), ("kill-pods", 30))]
    (tmp_path / "faults").write_text(json.dumps(faults))
    main(["run", str(tmp_path / "pod.json"), "--nodes", "1", "--faults", str(tmp_path / "faults"), "--until", "60"])
    assert not capsys.readouterr().err


def test_an_autoscaler_option_alone_is_named_as_the_flag(capsys):
    assert main(["run", "--nodes", "1", "--pods", "1", "--autoscaler-option", "expander=price"]) == 0
    assert capsys.readouterr().err == "kubesim: warning: --autoscaler-option has no effect without --autoscaler\n"
