"""Every program in examples/ runs."""

from pathlib import Path
from runpy import run_path

import pytest

import kubesim

pytestmark = pytest.mark.filterwarnings("error::kubesim.InputWarning")  # a correct program is quiet
NEED_A_TRACE = {"openb.py"}
SMALLER = {
    "learn_placement.py": {"round_count": 2, "env_count": 4, "test_batches": 1},
    "tune_weights.py": {"candidate_count": 3, "training_count": 3, "test_count": 5},
    "search_score.py": {"candidate_count": 2, "training_count": 2, "test_count": 3},
    "availability.py": {"seeds": 20},
    "checkpoints.py": {"work": 200 * 3600},
    "segments.py": {"job_count": 40},
    "devices.py": {"job_count": 60, "node_count": 3},
    "router.py": {"jobs": 200},
}  # make soak and the test below run them in full
EXAMPLES = sorted((Path(__file__).parents[2] / "examples").glob("*.py"))
PROGRAMS = [path for path in EXAMPLES if "def main(" in path.read_text() and path.name not in NEED_A_TRACE]


@pytest.mark.parametrize("path", PROGRAMS, ids=lambda path: path.name)
def test_an_example_runs_and_prints_something(path, capsys):
    run_path(str(path), run_name="example")["main"](**SMALLER.get(path.name, {}))
    assert capsys.readouterr().out.strip()


@pytest.mark.slow
def test_the_best_checkpoint_interval_is_that_of_young_and_daly():
    best, daly, ratios = run_path(str(EXAMPLES[0].with_name("checkpoints.py")), run_name="example")["main"]()
    assert best == pytest.approx(daly, rel=0.05)
    assert ratios == pytest.approx(1, rel=0.01)


def test_a_simpy_process_resumes_when_its_job_ends():
    example = run_path(str(EXAMPLES[0].with_name("simpy_model.py")), run_name="example")
    run, end_times = example["main"]()
    assert len(end_times) == 2000
    assert end_times == pytest.approx({number: run.job(number)["ended"] for number in end_times}, rel=0, abs=1e-6)
    assert run.results().metrics["job_wait_mean_seconds"] > 10  # so the users' jobs meet
    assert run.results().jobs == kubesim.replay(run.trace, example["NODES"], queue=example["QUEUE"]).jobs
