"""A replay ends, and names the error, if the scheduler's attempts keep failing."""

from dataclasses import replace

import pytest

import kubesim
from kubesim.scheduler import Plugin, Rejection, configure_scheduler
from kubesim.scheduler.framework.contract import ERROR
from kubesim.scheduler.loop import error_streak

pytestmark = pytest.mark.slow

JOBS = [{"arrival": 0, "duration": 60, "cpu": 1}] * 2


@pytest.fixture(autouse=True)
def short_streaks(monkeypatch):
    monkeypatch.setattr(error_streak, "ERRORS_MAX", 20)


def without(point):
    return {"profiles": [{"plugins": {point: {"disabled": [{"name": "*"}]}}}]}


def warnings_of(trace=JOBS, **options):
    return "\n".join(kubesim.replay(trace, 2, **options).warnings)


@pytest.mark.parametrize("point", ["preFilter", "preScore"])
@pytest.mark.parametrize(
    "options",
    [
        {},
        {"until": "10m"},
        {"mode": "cluster"},
        {"backlog": "upstream"},
        {"queue": "fifo"},
        {"queue": "las"},
        {"policy": lambda decision: None},
        {"trace": [JOBS[0] | {"instances": 2, "gang": True}]},
        {"trace": [*JOBS, JOBS[0] | {"arrival": 10**8}]},
    ],
)
def test_a_profile_whose_cycles_fail_is_named(point, options):
    assert "cycleState: not found" in warnings_of(scheduler_config=without(point), **options)


def test_only_a_run_without_a_length_stops_early():
    assert "the run stopped after" in warnings_of(scheduler_config=without("preScore"))
    assert "the run stopped after" not in warnings_of(scheduler_config=without("preScore"), until="10m")


def test_a_single_node_needs_no_scores():
    assert kubesim.replay(JOBS, 1, scheduler_config=without("preScore")).metrics["pods_unscheduled"] == 0


def test_errors_without_a_back_off_are_a_standstill():
    config = replace(configure_scheduler(without("preScore"), ()), backoff_initial_ns=0)
    with pytest.raises(kubesim.Standstill, match="PreScore"):
        warnings_of(scheduler_config=config, until="1m")


def plugin_with_errors(count):
    errors = iter([Rejection(ERROR, ("no licence server",))] * count)

    class Licence(Plugin):
        name = "Licence"
        extends = frozenset({"reserve"})

        def reserve(self, pod, row):
            return next(errors, None)

    return Licence


def test_a_plugin_that_fails_for_hours_gets_one_warning_and_can_recover():
    with pytest.warns(UserWarning, match="no licence server.*may never end") as caught:
        results = kubesim.replay(JOBS, 2, scheduler_plugins=[plugin_with_errors(2000)])
    assert len(caught) == 1
    assert results.metrics["pods_unscheduled"] == 0


def test_errors_that_clear_neither_stop_the_run_nor_warn():
    assert "error" not in warnings_of(scheduler_plugins=[plugin_with_errors(100)])


def test_a_plugins_errors_are_not_blamed_on_the_profile():
    results = kubesim.replay(JOBS, 1, scheduler_config=without("preScore"), scheduler_plugins=[plugin_with_errors(100)])
    assert results.metrics["pods_unscheduled"] == 0
