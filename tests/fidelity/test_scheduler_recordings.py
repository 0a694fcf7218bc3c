"""Decisions of kube-scheduler v1.36 (recorded): rejections, scores, messages, preemption, volume bindings, queue order, to the letter."""

import gzip
import json
from collections.abc import Iterator
from typing import Any

import pytest

from kubesim.scheduler.scenarios.run import ScenarioRun
from tests.recordings import RECORDED
from tests.samples import sample_size

RECORDINGS = RECORDED / "scheduler"
FAMILIES = (
    "bestfit",
    "config",
    "gates",
    "hostports",
    "images",
    "interpod",
    "large",
    "mixed",
    "nodeaffinity",
    "nominated",
    "preemption",
    "preemptties",
    "resources",
    "spreaddefaults",
    "taints",
    "topospread",
    "volumes",
)
Object = dict[str, Any]


def cases(family: str, prefix: str = "public-") -> Iterator[tuple[Object, Object]]:
    with gzip.open(RECORDINGS / f"{prefix}{family}.jsonl.gz", "rt", encoding="utf-8") as file:
        lines = file.readlines()
    for line in lines[: sample_size(len(lines))]:
        case = json.loads(line)
        yield case["scenario"], case["expected"]


@pytest.mark.sampled(1 / 4)
@pytest.mark.parametrize("family", FAMILIES)
def test_decisions_are_those_of_the_real_scheduler(family: str) -> None:
    pods = 0
    for scenario, expected in cases(family):
        run = ScenarioRun(scenario)
        answer = run.run()
        for found, recorded in zip(answer["pods"], expected["pods"], strict=True):
            assert found == recorded, f"{scenario['id']} {recorded['pod']}"
            pods += 1
        if "queueOrder" in expected:
            assert answer["queueOrder"] == expected["queueOrder"], scenario["id"]
        run.engine.check()
    assert pods >= sample_size(150)


def test_unusual_profiles_and_nominations():
    recorded = list(cases("unusual", prefix=""))
    assert len(recorded) == 4
    for scenario, expected in recorded:
        assert ScenarioRun(scenario).run()["pods"] == expected["pods"], scenario["id"]
