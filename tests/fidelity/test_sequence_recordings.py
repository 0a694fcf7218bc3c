"""After each step of a drawn sequence, kubesim is in the state on which the runs of real Kubernetes agree."""

import gzip
import json
from functools import cache
from typing import NamedTuple

import pytest
from click.testing import CliRunner

from kubesim.controllers import replicaset
from kubesim.controllers.statefulset import claims
from tests.recordings import RECORDED
from tools.record_sequences.__main__ import main
from tools.record_sequences.comparison import compare, read_recordings
from tools.record_sequences.families import FAMILIES
from tools.record_sequences.pinned_seeds import read_seeds, write_seeds

pytestmark = pytest.mark.slow
ROOT = RECORDED.parents[1]
SEEDS = {"rollouts": range(120), "competition": range(100)}
CLUSTER_SEEDS = read_seeds(RECORDED / "sequences")
ADVICE = "If your change only decides ties differently, run: python -m tools.record_sequences pin tests/recordings/sequences/*.gz"


class Deviation(NamedTuple):
    row: str  # the first cell of its row in a table of deviations
    fields: str  # those that may differ


DAEMON_COUNTS = Deviation(
    "A DaemonSet's status, after a node with its Pod gets a NoSchedule taint",
    "currentNumberScheduled desiredNumberScheduled updatedNumberScheduled numberAvailable numberUnavailable numberMisscheduled numberReady",
)
JOB_BACK_OFF = Deviation("A Job's status while it waits to replace a failed Pod", "active ready finalizers")
PAUSED_RECREATE = Deviation(
    "A Deployment with `revisionHistoryLimit: 0` is paused while all its ReplicaSets are old and empty",
    "count replicas availableReplicas readyReplicas unavailableReplicas used",
)
LATE_DEPENDENT = Deviation("A dependent that is created during its owner's foreground deletion", "count")
EDITED_REVISION = Deviation("ControllerRevisions that were edited by hand", "owners")
QUEUE_ORDER = Deviation("The order in which waiting Pods of equal priority are retried", "nominated")
BUDGET_SCALE = Deviation("A PodDisruptionBudget, after a scaling that has not yet created or deleted a Pod", "expectedPods desiredHealthy")
TERMINATING_VICTIM = Deviation("A victim of a preemption that is already terminating", "disrupted nominated")
# The first step that differs, and why. Later steps start from another state, and are not compared.
EXPECTED = {
    "rollouts-2": (5, DAEMON_COUNTS),
    "rollouts-12": (12, DAEMON_COUNTS),
    "rollouts-23": (12, JOB_BACK_OFF),
    "rollouts-24": (6, PAUSED_RECREATE),
    "rollouts-31": (11, LATE_DEPENDENT),
    "rollouts-67": (6, DAEMON_COUNTS),
    "rollouts-77": (2, EDITED_REVISION),
    "rollouts-87": (1, DAEMON_COUNTS),
    "competition-50": (13, QUEUE_ORDER),
    "competition-80": (13, BUDGET_SCALE),
    "competition-85": (7, TERMINATING_VICTIM),
    "competition-90": (6, BUDGET_SCALE),
}
NAMES = [f"{family}-{seed}" for family, seeds in SEEDS.items() for seed in seeds]


@cache
def recordings():
    paths = [RECORDED / "sequences" / f"{family}.jsonl.gz" for family in SEEDS]
    return {recording.name: recording for path in paths for recording in read_recordings(path)}


def compare_pinned(name):
    return compare(recordings()[name], CLUSTER_SEEDS[name])


@pytest.mark.parametrize("name", [name for name in NAMES if name not in EXPECTED])
def test_a_sequence_gives_the_recorded_states(name, record_property):
    record_property("fidelity", "sequences")
    mismatch = compare_pinned(name)
    assert mismatch is None, f"{mismatch}\n{ADVICE}"


@pytest.mark.parametrize("name", EXPECTED)
def test_a_sequence_first_differs_in_its_known_deviation(name):
    step, deviation = EXPECTED[name]
    mismatch = compare_pinned(name)
    assert mismatch is not None, "it no longer differs; remove it from EXPECTED"
    assert mismatch.step == step, f"{mismatch}\n{ADVICE}"
    assert {difference.field for difference in mismatch.differences} <= set(deviation.fields.split()), f"{mismatch}\n{ADVICE}"


def test_each_known_deviation_has_its_row():
    tables = "".join((ROOT / page).read_text() for page in ("docs/reference/deviations.md", "tests/fidelity/README.md"))
    for _, deviation in EXPECTED.values():
        assert f"\n| {deviation.row} |" in tables


def test_the_recorder_draws_the_recorded_steps():
    assert list(recordings()) == NAMES
    for recording in recordings().values():
        assert FAMILIES[recording.family].draw(recording.seed) == recording.steps


def test_a_planted_bug_is_noticed(monkeypatch):
    monkeypatch.setattr(claims, "wanted_owner", lambda stateful_set, pod: stateful_set)
    mismatch = compare_pinned("competition-1")
    assert {difference.field for difference in mismatch.differences} == {"owners"}


def test_a_planted_bug_that_another_seed_would_hide_is_noticed(monkeypatch):
    """A scale-down ignores which nodes are crowded."""
    monkeypatch.setattr(replicaset, "_pods_per_node", lambda uids, view: {})
    assert any(compare_pinned(name) for name in reversed(NAMES) if name not in EXPECTED)


def test_a_state_counts_only_while_all_real_runs_agree():
    recording = recordings()["rollouts-0"]
    seed = CLUSTER_SEEDS[recording.name]
    states = recording.runs[0]
    altered = [*states[:2], {**states[2], "Pod extra": [{}]}, *states[3:]]
    assert compare(recording._replace(runs=[altered, states]), seed) is None
    assert compare(recording._replace(runs=[altered, altered]), seed) == (2, [("Pod extra", "count", 1, 0)])


def test_the_tool_replaces_only_a_seed_that_no_longer_matches(tmp_path):
    moved = next(name for name in NAMES if name not in EXPECTED and CLUSTER_SEEDS[name] and compare(recordings()[name], 0))
    lines = [json.dumps(recordings()[name]._asdict()) for name in ("rollouts-0", moved)]
    path = tmp_path / "new.jsonl.gz"
    path.write_bytes(gzip.compress("\n".join(lines).encode()))
    write_seeds(tmp_path, {"rollouts-0": 3, moved: 0})
    result = CliRunner().invoke(main, ["pin", str(path)])
    seeds = read_seeds(tmp_path)
    assert result.output == f"{moved} moves from seed 0 to {seeds[moved]}\n"
    assert compare(recordings()[moved], seeds[moved]) is None
    assert seeds["rollouts-0"] == 3


def test_the_empty_output_of_a_failed_recording_does_not_pass(tmp_path):
    path = tmp_path / "new.jsonl.gz"
    path.write_bytes(gzip.compress(b""))
    result = CliRunner().invoke(main, ["compare", str(path)])
    assert result.exit_code == 2
    assert "it has no sequences" in result.output
