"""The options that run and explain share, and users' text on the terminal."""

import json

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
