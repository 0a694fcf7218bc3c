"""``tools/record_versions`` draws the cases that were recorded, and sees ties in the scheduler's log."""

import pytest

from tests.scheduler.test_versions import CASES
from tools.record_versions.families import draw_case
from tools.record_versions.recorder import attempts_in, is_tied


@pytest.mark.parametrize("name", CASES)
def test_a_recorded_case_is_drawn_again_from_its_seed(name):
    recorded = CASES[name]
    drawn = draw_case(recorded["family"], seed=int(name.rpartition("-")[2]))
    assert drawn.nodes == recorded["nodes"]
    for step in recorded["steps"]:
        assert step["create"] in drawn.steps


def test_a_second_attempt_of_a_pod_has_its_own_scores():
    line = """schedule_one.go:890] "Calculated node's final score for pod" pod="default/p0" node="{}" score={}\n"""
    log = "".join(line.format(*each) for each in [("n0", 470), ("n1", 470), ("n1", 468), ("n0", 470)])
    assert [is_tied(scores) for scores in attempts_in(log)] == [True, False]
