"""A few narrow cases pass, and their search finds and shrinks a planted bug. ``make seeds`` runs the search itself."""

import re

import pytest

from tests.property.controllers.test_planted_bugs import plant
from tests.property.narrow.cases import draw_case
from tests.property.narrow.running import run_case
from tests.property.seeded import check_steps, for_seeds
from tools import narrow_search

pytestmark = pytest.mark.slow


@for_seeds(count=20)
def test_a_narrow_case_passes(seed):
    case = draw_case(seed)
    check_steps(lambda steps: run_case(case._replace(steps=steps)), case.steps)


def test_the_cases_have_every_workload_on_one_and_on_three_control_planes():
    cases = map(draw_case, range(200))
    drawn = {(case.objects[0]["kind"], case.options["control_planes"]) for case in cases}
    assert drawn == {(kind, count) for kind in ("Deployment", "StatefulSet", "DaemonSet", "Job") for count in (1, 3)}


def test_the_search_names_a_failing_case_and_shrinks_it(monkeypatch, capsys):
    seed = next(each for each in range(100) if draw_case(each).objects[0]["kind"] == "Job")
    search = ["--seconds", "0.001", "--first", str(seed)]
    assert narrow_search.main(search) == 0

    plant(monkeypatch, "job.sync:Sync.scale", 'self.spec.get("parallelism", 1)', "3")
    assert narrow_search.main(search) == 1
    advice = re.search(r"narrow_search (--shrink \d+)", capsys.readouterr().out)[1]
    assert narrow_search.main(advice.split()) == 1
    explanation = capsys.readouterr().out
    assert "where 2 are wanted" in explanation
    assert "Step(" not in explanation
