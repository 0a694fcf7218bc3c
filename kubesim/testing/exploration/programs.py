"""The parts of ``explore`` that apply only to a controller under test that runs as an external process.

This module calls only such a controller a *program*, as ``Run.programs`` does. The class ``Program`` stands for any controller under test.

A program can hold ports, and its requests can differ between runs. Its timers may also outlast the scenario, which gives a warning.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace

from kubesim.api.problems import WEBHOOKS_NOT_CALLED
from kubesim.cluster.cluster import Cluster, NotConverged
from kubesim.hosting.contract import AWAITED_TIMER_NS_MAX, SILENT_WEBHOOK, Capability, Program
from kubesim.kernel.durations import Nanoseconds
from kubesim.kernel.time import HOUR, MINUTE, format_duration
from kubesim.testing.exploration.run import Run, Setup, played
from kubesim.testing.exploration.side_runs import note_failure
from kubesim.testing.exploration.trace import Trace, Write, display_name

EXTRA_RUN_NS = 25 * HOUR  # how long to wait for a late write; long enough for a daily timer to fire


def caveats(run: Run) -> dict[str, str]:
    """Return a warning for each thing that could not be checked in a run, keyed by the warning's name."""
    warnings = {name: text for program in run.controllers for name, text in program.caveats().items()}
    if run.programs:
        for warning in run.cluster.warnings:
            if warning.code == "date":
                warnings["date"] = f"{warning.source} runs on the real clock, and start_time gives the cluster another date"
            if warning.code == WEBHOOKS_NOT_CALLED:
                warnings[f"webhooks-not-called/{warning.subject}"] = f"{warning.source} is not served by the operator"
    return warnings


def silent_webhooks(run: Run) -> list[str]:
    """Return a message for each webhook on whose port an operator has never listened."""
    return [each.message for program in run.controllers for each in program.problems() if each.code == SILENT_WEBHOOK]


def ports(run: Run) -> set[int]:
    """The ports on which the programs of a run have listened."""
    return {port for program in run.controllers for port in program.listening_ports()}


def has_virtual_clock(controllers: Iterable[Program]) -> bool:
    """Return whether there is at least one program, and all programs use the cluster's virtual clock."""
    processes = [each for each in controllers if Capability.OS_PROCESS in each.capabilities]
    return bool(processes) and all(Capability.VIRTUAL_CLOCK in each.capabilities for each in processes)


def is_fault_misplaced(run: Run, reference: Trace) -> bool:
    """Whether the first fault hit at another step or time than planned, or not at all, because the program's request count varied.

    A fault is planned as the n-th request of its kind in ``reference``, the record of the run without faults. If that run had no such
    request, there is nothing to compare with, and the result is False.
    """
    planned = reference.point_of(run.plan[0]) if run.plan else None  # None for a fault at a step, too
    if planned is None:
        return False
    if run.trace.first_request_fault is None:
        return True
    step, time_ns = run.trace.first_request_fault
    # Tolerate one minute, plus 1 % of the time since the start of the run.
    return step != planned.step or abs(time_ns - planned.time_ns) > MINUTE + planned.time_ns // 100


def late_timer_warnings(setup: Setup, trace: Trace) -> Iterator[tuple[str, str]]:
    """Yield a warning if a program on the virtual clock acts on a timer that the scenario does not wait for.

    This repeats the scenario several times. Each run stops at a step after which the scenario would write an object, or at the last step.
    The cluster then runs for another day without faults, to see whether the program writes anything.
    """
    steps = sorted({each.step for each in trace.scenario_writes} - {0} | {trace.step})
    for step_count in steps:
        with played(replace(setup, step_limit=step_count)) as run:
            found = None if run.finding else _find_late_write(run)
            note_failure(run)
        if found is not None:
            write, delay_ns = found
            delay = format_duration(round(delay_ns / MINUTE) * MINUTE)
            moment = f"step {step_count}" if step_count < trace.step else "the last step"
            description = f"{write.user} would {write.verb} {display_name(write.obj)} about {delay} after {moment}"
            yield "late-timer", f"{description}, but the scenario does not wait so long, and no fault is tried there; add a step that waits"
            return


def _find_late_write(run: Run) -> tuple[Write, int] | None:
    """Run on until the next write. Return it and the delay of its timer, unless the scenario has waited long enough for such a timer.

    The timer itself cannot be seen. Its delay is taken to be the time from the cluster's previous change to that write.
    """
    cluster = run.cluster
    trace = run.trace
    waited_ns = cluster.kernel.now_ns - max((write.time_ns for write in trace.scenario_writes), default=cluster.start_ns)
    change_ns = cluster.supervisor.progress.time_ns  # when an object last changed, not counting Events and Leases
    write_count = len(trace.writes)
    with suppress(NotConverged):
        # Call the base class's method, because the cluster's own ``run_until`` would count as a step of the scenario.
        Cluster.run_until(cluster, lambda _: len(trace.writes) > write_count, Nanoseconds(EXTRA_RUN_NS), catch_up=False)
    if len(trace.writes) == write_count:
        return None
    delay_ns = trace.writes[write_count].time_ns - change_ns
    # The scenario covers timers of up to AWAITED_TIMER_NS_MAX, because convergence waits for those. It also covers a longer timer if it
    # has waited for that timer's delay plus AWAITED_TIMER_NS_MAX.
    covered_delay_ns = max(waited_ns - AWAITED_TIMER_NS_MAX, AWAITED_TIMER_NS_MAX)
    return (trace.writes[write_count], delay_ns) if delay_ns > covered_delay_ns else None
