"""Check the run without faults, with which ``explore`` compares all its runs with faults.

That run is useful only if the controllers under test work in it (``check``), and if a second such run ends in the same way
(``check_repetition``).
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import zip_longest

from kubesim._base.spelling import spell_option
from kubesim.hosting.contract import AWAITED_TIMER_NS_MAX, Capability, OperatorError
from kubesim.kernel.time import HOUR
from kubesim.testing.exploration import causes, oracles, programs
from kubesim.testing.exploration.health import reported_trouble
from kubesim.testing.exploration.reference import Reference
from kubesim.testing.exploration.run import Run, played
from kubesim.testing.exploration.side_runs import play_side_run
from kubesim.testing.exploration.trace import Write
from kubesim.testing.search.difference import Difference
from kubesim.testing.search.report import Finding

PERIODIC_HINT = "If the controller works periodically, end the scenario with a step that suspends the work and keeps its objects."


def check(run: Run, warnings: dict[str, str]) -> list[Finding]:
    """Return the findings that do not prevent a search. Raises Violation if the run is no usable reference.

    ``run.health`` lists the requests, commands and handlers that have failed and never succeeded afterwards. The serious ones, such as a
    write that is refused again and again, are findings. The others are added to ``warnings``, which maps a name to a message.
    """
    await_cleanup(run)
    serious = [finding for finding, is_serious in run.health.findings() if is_serious]
    warnings |= run.health.warnings()
    stuck_pods = oracles.find_stuck_pods([run.step_states[step] for step in sorted(run.steady_steps)], run.trace)
    warnings |= {each.warning_name: each.summary for each in (*run.warnings, *stuck_pods)}
    if run.finding is not None:
        # If the cluster did not converge, a controller that keeps failing is the more useful thing to report.
        may_be_caused_by_failures = run.finding.oracle == "convergence"
        raise run.violation(serious[0] if serious and may_be_caused_by_failures else _with_hints(run, run.finding))
    # An invariant that has raised a 404 at each call has checked nothing, and would let every run pass.
    if error := next(filter(None, run.invariants.unevaluated.values()), None):
        raise run.violation(Finding("invariant", f"an invariant never found its object: {error}", cause=error))
    failures = serious or _check_controllers_did_work(run, warnings)
    return [*failures, *run.health.wrong_owners(), *_stuck_or_leaked(run)]


def await_cleanup(run: Run) -> None:
    """If objects are stuck or leaked, run for another hour, in which a periodic resync may still remove them."""
    if run.finding is None and _stuck_or_leaked(run):
        run.run_extra_hour()


def check_repetition(reference: Reference, run: Run, differences: Sequence[Difference]) -> None:
    """Raise Violation if a second run without faults has failed, has ended with ``differences``, or has made other writes."""
    # The writes of the first and of this run, such as "create pods", and the first pair of them that differs.
    first_writes, writes = ([f"{each.verb} {each.resource}" for each in trace.writes] for trace in (reference.state.trace, run.trace))
    first_mismatch = next((pair for pair in zip_longest(first_writes, writes, fillvalue="nothing") if pair[0] != pair[1]), None)
    if run.finding is not None:
        reason = f"only a later run failed: {run.finding.summary}"
    elif differences:
        reason = "two runs ended in different states"
    elif first_mismatch and reference.is_deterministic:  # the writes of an external program may vary with its timing
        reason = f"one run did {first_mismatch[0]} where another did {first_mismatch[1]}"
    else:
        return
    is_reordered = first_mismatch is not None and sorted(first_writes) == sorted(writes)
    cause, advice = causes.likely_cause(differences, reference.is_deterministic, is_reordered)
    summary = f"the scenario is not deterministic without faults: {reason}\nlikely cause: {advice}"
    raise run.violation(Finding("determinism", summary, differences, symptom=cause))


def hidden_leaks(run: Run) -> list[Finding]:
    """After ``run`` is closed, find the leaks of a parent that has the name of one of its inputs, which remains."""

    def is_made_for(creation: Write, parent: Write) -> bool:
        """Whether the object is not created in a run without the parent's kind."""
        kind = parent.obj["kind"]
        setup = replace(run.setup, step_limit=creation.step + 1, substitute=lambda item: None if item.object["kind"] == kind else item)
        # The scenario may well fail without one of its inputs, so that is not reported.
        with played(setup) as probe:
            probe.run_extra_hour()
        trace = probe.trace
        return trace.step > creation.step and all(each.resource != creation.resource for each in trace.controller_creations)

    reported = _stuck_or_leaked(run)
    if all(each in reported for each in oracles.find_leaked(run.state(), lambda *_: True)):
        return []
    later = play_side_run(run.setup, runs_extra_hour=True).state()
    return [each for each in oracles.find_leaked(later, is_made_for) if each not in reported]


def repeated_deletes(run: Run) -> Iterator[tuple[str, str]]:
    """Yield the name and the text of a warning for each delete that a controller still repeats an hour after the object has gone."""
    for step in sorted({step for step, _ in run.health.needless_deletes.values()}):
        longer = play_side_run(replace(run.setup, step_limit=step + 1), runs_extra_hour=True)
        for request, (_, time_ns) in longer.health.needless_deletes.items():
            if longer.cluster.kernel.now_ns - time_ns < HOUR // 2:
                target = f"{request.resource}/{request.name}"
                yield f"repeated-delete/{target}", f"{request.user} keeps deleting {target}, which is gone; it would delete a new one too"


def _stuck_or_leaked(run: Run) -> list[Finding]:
    """Return a finding for each object that is stuck terminating, or that outlives the object for which it was created."""
    state = run.state()
    return [*oracles.find_stuck(state), *oracles.find_leaked(state)]


def _check_controllers_did_work(run: Run, warnings: dict[str, str]) -> list[Finding]:
    """Return a finding if the controllers changed nothing. Raises OperatorError if, unexpectedly, an operator wrote nothing."""
    if not run.controllers:
        return []
    # A reconcile function, which kubesim calls itself, cannot have failed to start. A separate process can.
    is_called = any(Capability.CALLED_DIRECTLY in each.capabilities for each in run.controllers)
    if not run.trace.controller_writes and not run.trace.commands and not is_called and not run.setup.accepts_idle:
        patience = max(each.patience for each in run.controllers)
        sleeps = f"it sleeps for longer than {spell_option('--patience')}, which is {patience:g} s, " if patience else ""
        details = run.cluster.supervisor.errors() + "".join(each.hints() for each in run.controllers)
        details += "".join(f"\nhint: {each}" for each in programs.silent_webhooks(run))
        raise OperatorError(f"the operator wrote nothing: {sleeps}it hangs, or the scenario gives it no work{details}")
    if not run.trace.writes:
        warnings["idle"] = "neither the scenario nor the controller writes anything, so next to nothing is tested"
        return []
    return list(run.health.idle_findings())


def _with_hints(run: Run, finding: Finding) -> Finding:
    """If a wait has timed out, add the likely causes: a refused sample, a webhook that never listened, a wrong owner, or periodic work."""
    if finding.oracle != "convergence":
        return finding
    hints = [f"{name} reports: {trouble}" for name, trouble in reported_trouble(run.state()).items()]
    hints += programs.silent_webhooks(run)
    writes = run.trace.controller_writes
    if invalid_owners := run.trace.collected.invalid_owners:
        hints += invalid_owners.values()
    elif writes and run.cluster.kernel.now_ns - writes[-1].time_ns <= AWAITED_TIMER_NS_MAX:
        hints.append(PERIODIC_HINT)
    headline, *details = finding.summary.split("\n")
    return finding._replace(summary="\n".join([headline, *(f"hint: {each}" for each in hints), *details]))
