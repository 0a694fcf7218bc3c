"""Every option of a replay is crossed with tiny inputs: 1 to 9 jobs on 1 to 4 nodes, often endless or without requests.

The claims: the run ends, no internal error escapes, the invariants of replay_checks.py hold, and both modes and both loops agree.
``tools/tiny_search.py`` runs the cases in other processes, so a crash or a hang is reported with its shrunk case, and the search goes on.
"""

from inspect import signature
from random import Random

import pytest

import kubesim
from kubesim import Allocator, BatchQueue
from kubesim.cluster.options import ClusterSettings
from tests.property.studies.replay_cases import FPGA, OPTIONS, draw_case, given_fields
from tests.property.studies.replay_checks import unless_refused
from tests.property.tiny_searches import assert_search_passes, search

PARAMETERS = signature(kubesim.replay).parameters
FIXED_CASES = 150  # in ``make test``
NEW_CASES = 8000  # for each seed of ``make seeds``
NEVER_DRAWN = {
    "external_scheduler",  # it is another program, which runs in real time; see tests/studies/test_external_scheduler.py
    # A replay refuses several control planes, and a cluster that records nothing. Tiny clusters run these.
    *("control_planes", "etcd_members", "local_apiserver", "election", "record"),
}
JOBS = [{"arrival": arrival, "duration": 10, "cpu": 1} for arrival in (0, 9, 15)]
NODES = [{"name": "n0", "cpu": 4, "memory_gib": 8}]


def test_tiny_replays_end_and_keep_the_invariants(pytestconfig):
    assert_search_passes(pytestconfig, FIXED_CASES, NEW_CASES)


def drawn_names(options):
    """Yield the name of each option, and of each field of the queue, that is not at its default."""
    for name, value in options.items():
        if name not in PARAMETERS or value != PARAMETERS[name].default:
            yield name
    queue = options.get("queue")
    if isinstance(queue, BatchQueue | Allocator):
        yield from (f"{type(queue).__name__}.{name}" for name in given_fields(queue))


def has_result(options):
    return unless_refused(kubesim.replay, JOBS, NODES, **options) is not None


@pytest.mark.slow
def test_every_option_runs():
    """If this fails for an option that you have added, give it a place in ``OPTIONS`` of replay_cases.py. A refusal does not count."""
    expected = {*PARAMETERS, *ClusterSettings.__annotations__} - {"trace", "nodes", "options"}
    expected |= {f"{kind.__name__}.{name}" for kind in (BatchQueue, Allocator) for name in signature(kind).parameters}
    drawn = [{name: draw_case(seed).options[name] for name in ("seed", "queue")} for seed in range(300)]
    rng = Random(0)
    for entry, (weight, draw) in OPTIONS.items():
        assert weight > 0
        drawn += [draw(rng, NODES) for _ in range(100)]
        assert any(map(has_result, drawn[-100:])), f"every replay with {entry} is refused"
    drawn_in_all = set()
    have_run = set()
    for options in drawn:
        names = set(drawn_names(options))
        drawn_in_all |= names
        if names - have_run and has_result(options):
            have_run |= names
    assert have_run == drawn_in_all
    assert expected - have_run == NEVER_DRAWN


def test_the_cases_have_the_combinations_that_no_other_property_draws():
    def cases():
        return map(draw_case, range(NEW_CASES))

    queues = (case.options["queue"] for case in cases())
    assert any(isinstance(queue, BatchQueue) and queue.order and queue.suspend for queue in queues)
    assert any(job.get(FPGA) for case in cases() for job in case.jobs)
    assert any(case.options.get("watch_latency") == "1s" for case in cases())


PLANTED_FAULTS = """
import os, signal, sys
from tools import tiny_search

def check_case(case):
    if len(case.jobs) > 1 and "faults" in case.options:
        os.kill(os.getpid(), signal.SIGSEGV)
    while "quotas" in case.options:
        pass
    assert "speed" not in case.options, "too fast"

tiny_search.check_case = check_case
tiny_search.HANG_CPU_SECONDS = tiny_search.SHRINKING_HANG_CPU_SECONDS = 0.2
sys.exit(tiny_search.main(["--first=0", "--cases=40"]))
"""


@pytest.mark.slow
def test_the_search_goes_on_after_a_crash_or_a_hang_and_shrinks_each():
    done = search("-c", PLANTED_FAULTS)
    assert done.returncode == 1
    assert "tiny: 40 cases" in done.stdout
    reports = {report.split(": ")[1].split()[0]: report for report in done.stdout.split("\nseed ")[1:]}
    for kind, option, job_count in (("SIGSEGV", "faults", 2), ("hang", "quotas", 1), ("AssertionError", "speed", 1)):
        assert reports[kind].count("'arrival'") == job_count
        assert f"{option}=" in reports[kind]
        assert "queue=" not in reports[kind]
