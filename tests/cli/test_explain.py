"""``kubesim explain``: reasons and points, for a pending and for a bound Pod."""

import json
from pathlib import Path

import pytest

from kubesim.cli.main import main
from kubesim.testing import builders

MANIFEST = """
apiVersion: v1
kind: Pod
metadata: {name: big}
spec: {containers: [{name: c, image: i, resources: {requests: {cpu: "99"}}}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: c, image: i, resources: {requests: {cpu: "1"}}}]}
"""


@pytest.fixture
def manifest(tmp_path: Path) -> str:
    path = tmp_path / "m.yaml"
    path.write_text(MANIFEST)
    return str(path)


def test_a_pending_pod_is_told_why_nowhere(manifest: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["explain", "big", manifest, "--nodes", "3"]) == 0
    assert capsys.readouterr().out.splitlines() == [
        "Pod default/big is pending. 0 of 3 nodes can take it.",
        "It requests 99 cpu; the most that any node has free is 8.",
        "Change spec.containers[].resources.requests: lower the request for cpu, or add a node with 99 cpu",
        "free.",
        "0/3 nodes are available: 3 Insufficient cpu.",
        "This assumes that the nodes have 8 CPUs and 32Gi, and run no system Pods (the least room left on a",
        "node: cpu 7, memory 32Gi).",
        "",
        "Rejected:",
        "nodes  plugin            reason",
        "    3  NodeResourcesFit  Insufficient cpu",
        "",
        "What the nodes lack:",
        "node    resource  the Pod requests  free  allocatable",
        "node-1  cpu                     99     8            8",
        "node-2  cpu                     99     7            8",
        "node-3  cpu                     99     7            8",
        "Free is what the requests of the node's Pods leave, whatever those Pods use.",
        "",
        "Kubernetes 1.36.",
    ]


def test_a_bound_pod_is_seen_without_itself(manifest: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["explain", "default/web", manifest, "--nodes", "3", "--json"]) == 0
    found = json.loads(capsys.readouterr().out)
    assert found["pod"].startswith("default/web-") and found["node"] in found["best"]
    assert found["rejected"] == {} and set(found["totals"]) == {"node-1", "node-2", "node-3"}
    others = [name for name, total in found["totals"].items() if total < max(found["totals"].values())]
    assert len(others) == 1  # where the other Pod is
    assert main(["explain", "web", manifest, "--nodes", "3", "--node", others[0], "--versus", found["best"][0]]) == 0
    out = capsys.readouterr().out
    assert f"{others[0]} loses to {found['best'][0]}, " in out and "NodeResourcesFit -" in out
    assert main(["explain", "web", manifest, "--nodes", "3", "--top", "0"]) == 0
    assert len([line for line in capsys.readouterr().out.partition("Scores")[2].splitlines() if line.startswith("node-")]) == 3


def test_the_chosen_node_is_shown_among_many_equal_ones(manifest, capsys):
    assert main(["explain", "web", manifest, "--nodes", "40", "--top", "1", "--json"]) == 0
    node = json.loads(capsys.readouterr().out)["node"]
    assert main(["explain", "web", manifest, "--nodes", "40", "--top", "1"]) == 0
    assert f"\n{node} (chosen)" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["nope"], 'there is no Pod "nope"; expected one of default/big, default/web-'),
        (["big", "--node", "node-9", "--versus", "node-1"], "there is no node 'node-9'; expected one of 3 nodes"),
        (["big", "--top", "-1"], "--top is -1; expected 0 or more"),
        (["big", "--until", "soon"], "soon"),
    ],
)
def test_bad_input(manifest: str, arguments: list[str], message: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["explain", arguments[0], manifest, "--nodes", "3", *arguments[1:]]) == 2
    assert message in capsys.readouterr().err


def job(name, completions):
    container = {"name": "main", "image": "i", "command": ["sleep", "30"], "resources": {"requests": {"cpu": "5"}}}
    spec = {"parallelism": completions, "template": {"spec": {"restartPolicy": "Never", "containers": [container]}}}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec | {"completions": completions}}


@pytest.mark.slow
def test_the_decision_is_that_of_its_time_and_has_all_nodes(tmp_path, capsys):
    path = tmp_path / "jobs.json"
    path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": [job("early", 49), job("late", 1)]}))
    assert main(["explain", "late", str(path), "--nodes", "50", "--json"]) == 0
    found = json.loads(capsys.readouterr().out)
    assert found["as_of"] == "decision"
    assert len(found["rejected"]) + len(found["totals"]) == 50
    assert found["rejection_counts"] == [{"plugin": "NodeResourcesFit", "reasons": ["Insufficient cpu"], "nodes": len(found["rejected"])}]


@pytest.mark.slow
def test_a_prefix_gets_a_decision_although_an_earlier_pod_has_that_prefix_too(tmp_path, capsys):
    """The Job's Pod comes first by name, and so takes the one place. But it has ended, so the prefix means the Deployment's Pod."""
    path = tmp_path / "both.json"
    path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": [job("web-a", 1), builders.deployment("web-z")]}))
    assert main(["explain", "web", str(path), "--nodes", "2", "--json"]) == 0
    found = json.loads(capsys.readouterr().out)
    assert found["pod"].startswith("default/web-z-")
    assert found["as_of"] == "decision"


@pytest.mark.slow
def test_a_score_that_keeps_state_is_not_run_twice(tmp_path, capsys):
    path, rule = tmp_path / "both.json", tmp_path / "in_turn.py"
    path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": [job("web-a", 1), builders.pod("web-z")]}))
    rule.write_text("turns = iter(range(9))\ndef score(pod, nodes):\n    turn = next(turns)\n    return [i == turn for i in range(9)]\n")
    assert main(["explain", "web", str(path), "--nodes", "9", "--score", f"{rule}:score", "--json"]) == 0
    found = json.loads(capsys.readouterr().out)
    assert found["node"] in ("node-1", "node-2")
    assert found["as_of"] == "now"


@pytest.mark.slow
def test_a_node_that_came_after_the_decision_is_compared_as_of_now(tmp_path, capsys):
    path = tmp_path / "pods.json"
    path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": [builders.pod(name, cpu="5") for name in "ab"]}))
    command = ["explain", "a", str(path), "--nodes", "1", "--autoscaler", "cluster-autoscaler", "--json", "--versus"]
    assert main([*command, "8cpu-32gi-00001"]) == 0
    found = json.loads(capsys.readouterr().out)
    assert found["why"].startswith("8cpu-32gi-00001 is rejected by NodeResourcesFit")
    assert found["note"].startswith("The node 8cpu-32gi-00001 came after the decision")
    assert main([*command, "mistyped"]) == 2
