"""kubesim explore, with an operator in a process of its own."""

import json
import sys
from pathlib import Path

import pytest

from kubesim import Cluster
from kubesim.cli.main import main
from kubesim.testing.exploration.scenario_file import read_scenario_file
from tests.testing.controllers.kit import IS_FULL

pytest.importorskip("uvicorn")
EXAMPLE = Path(__file__).parents[2] / "examples/operator"
HEAD = "apiVersion: kubesim.dev/v1alpha1\nkind: Exploration\n"
MAP = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {x: '%s'}}"


def explore(*arguments, scenario=EXAMPLE / "scenario.yaml"):
    return main(["explore", str(scenario), *map(str, arguments)])


def test_a_bug_on_the_official_client_is_found_and_replayed_and_its_fix_passes(capfd):
    pytest.importorskip("kubernetes")
    command = ["--json", "--patience", "0.5", "--", sys.executable, EXAMPLE / "key_operator.py"]
    assert explore(*([] if IS_FULL else ["--fault", "lost-answer"]), *command, "--bug") == 1
    found = json.loads(capfd.readouterr().out)["violation"]
    assert [each["kind"] for each in found["faults"]] == ["lost-answer"]
    assert len(found["differences"][0]["found"]) == 2 and "Error" in found["last_error"]
    if IS_FULL:  # each start of the operator imports the client, which takes a second or two
        assert explore("--replay", found["replay"], *command, "--bug") == 1
        assert json.loads(capfd.readouterr().out)["violation"]["replay"] == found["replay"]
    assert explore(*([] if IS_FULL else ["--replay", "v1:0+crash-after,operator,create,secrets"]), *command) == 0
    covered = json.loads(capfd.readouterr().out)["coverage"]
    assert covered["faults"]["crash-after"] and not covered["unreached"]


@pytest.mark.parametrize(("end", "message"), [("exit 3", "exited with status 3"), ("wait", "did not start, or hangs")])
def test_an_operator_that_does_not_start_shows_its_output_and_leaves_no_process(capsys, end, message):
    assert explore("--timeout", "1", "--", "sh", "-c", f"sleep 100 & echo child $!; {end}") == 2
    error = capsys.readouterr().err
    assert message in error
    command_line = Path(f"/proc/{int(error.rpartition('child')[2])}/cmdline")
    assert not command_line.exists() or not command_line.read_bytes()


def test_a_missing_program(capsys):
    assert explore("--", "./absent") == 2
    assert "./absent: No such file" in capsys.readouterr().err


@pytest.mark.parametrize(
    "text",
    [
        f"{MAP % 1}\n---\n{MAP % 2}",
        f"{HEAD}setup: {MAP % 0}\nsteps:\n- delete: {{kind: cm, name: a}}\n- runFor: 5s\n- apply: {MAP % 1}\n"
        "- waitFor: ConfigMap a exists\n- patch: {kind: cm, name: a, body: {data: {x: '2'}}}",
    ],
)
def test_steps_are_played_in_order(tmp_path, text):
    (tmp_path / "s.yaml").write_text(f"---\n{text}")
    cluster = Cluster(nodes=1)
    read_scenario_file(str(tmp_path / "s.yaml")).play(bool, cluster)
    assert cluster.get("ConfigMap", "a")["data"] == {"x": "2"}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "expected"), (HEAD + "step: []", "step: unknown field"), (HEAD + "steps: [{aply: x}]", "steps[0].aply: unknown field"),
        (HEAD + "steps: [{apply: x.yaml}]", "x.yaml does not exist"), (HEAD + "steps: [{runFor: soon}]", "duration"),
        (HEAD + "steps: [{delete: blog}]", "mapping of kind, name"), (HEAD + "setup: {kind: X}\nsteps: [{runFor: 1s}]", "without faults"),
    ],
)  # fmt: skip
def test_a_bad_scenario(tmp_path, capsys, text, message):
    (tmp_path / "s.yaml").write_text(text)
    assert explore("--", "true", scenario=tmp_path / "s.yaml") == 2
    assert message in capsys.readouterr().err
