"""Runs of the real kube-controller-manager v1.36 (recorded), replayed: end state, counts, order and events as recorded.

The folder is a parameter, KUBESIM_RECORDINGS; every ``*-<group>.jsonl.gz`` in it is replayed. At the end of a test run stands
"controllers: N passed, M failed".
"""

import gzip
import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.fidelity.controller_compare import differences
from tests.fidelity.controller_replay import FIRST_HURRIED_SEED, Replay
from tests.recordings import RECORDED

FOLDER = Path(os.environ.get("KUBESIM_RECORDINGS") or RECORDED / "controllers")
FILES = sorted(FOLDER.glob("*.jsonl.gz"))
# Every scenario must match at seed 0, except those whose outcome is a race on the real system too. For them the recorded outcome must be
# among those of the first RACE_SEEDS seeds.
RACES = {
    "dep_rolling_percent": "the number of scaling steps depends on which Pods become ready together",
    "dep_min_ready_seconds": "the recording ends within a second of a Pod becoming available",
    "pdb_eviction": "the budget gets a NoPods Event only if it is created before the Deployment's first Pod",
    "rs_adopt_release": "of two Pods of equal rank, the one with the lower uid is deleted",
}
RACE_SEEDS = FIRST_HURRIED_SEED + 1
Object = dict[str, Any]


def scenarios(path: Path) -> Iterator[tuple[Object, list[Object]]]:
    """(scenario, its recorded runs)."""
    scenario: Object = {}
    runs: list[Object] = []
    with gzip.open(path, "rt", encoding="utf-8") as lines:
        for line in map(json.loads, lines):
            if line["t"] == "scenario":
                if scenario:
                    yield scenario, runs
                scenario, runs = line, []
            elif line["t"] == "run":
                runs.append(line)
    if scenario:
        yield scenario, runs


def first_minute_seconds(runs: list[Object]) -> float | None:
    """When the first full minute began on the recorded system, counted from the first operation, as its CronJobs show."""
    for run in runs:
        for change in run["timeline"]:
            if change["type"] == "ADDED" and "<minute:" in change["ref"]:
                return float(change["t"] - run["steps"][0]["t"])
    return None


def replay(scenario: Object, runs: list[Object]) -> list[str]:
    """The differences between the recording and its replay."""
    wrong: list[list[str]] = []
    for seed in range(RACE_SEEDS if scenario["scenario"] in RACES else 1):
        wrong.append(differences(scenario, runs, Replay(scenario, first_minute_seconds(runs), seed, runs[0]).run().normalized()))
        if not wrong[-1]:
            return []
    return min(wrong, key=len)


def recorded_cases() -> list[Any]:
    return [
        pytest.param(scenario, runs, id=f"{path.name.removesuffix('.jsonl.gz')}-{scenario['scenario']}")
        for path in FILES
        for scenario, runs in scenarios(path)
    ]


@pytest.mark.parametrize(("scenario", "runs"), recorded_cases())
def test_a_recorded_run_happens_again(scenario: Object, runs: list[Object], record_property: Any) -> None:
    record_property("fidelity", "controllers")
    wrong = replay(scenario, runs)
    assert not wrong, "\n".join(wrong[:30])
