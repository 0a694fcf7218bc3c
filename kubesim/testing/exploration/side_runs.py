"""Make the *side runs* of ``explore``: runs without faults, but with another seed, another order of work, or an extra hour.

They serve only as comparisons, so their failures decide no verdict. But the verdict has to show them: a hot loop that begins after half
an hour may appear in no other run.
"""

from kubesim.hosting.failures import failed_assertion
from kubesim.testing.exploration.run import Run, Setup, played
from kubesim.testing.search.report import Finding

CERTAIN_FAILURES = ("hot-loop", "invariant")  # unlike a timeout, these do not follow from the way in which a scenario is written


def play_side_run(setup: Setup, runs_extra_hour: bool = False) -> Run:
    """Return a finished run. If it has failed, add that to ``setup.side_failures``."""
    with played(setup) as run:
        if runs_extra_hour and run.finding is None:
            run.run_extra_hour()
        note_failure(run)
    return run


def note_failure(run: Run) -> None:
    """Add the failure of a side run, if any, to the setup's ``side_failures``."""
    if run.finding is None:
        return
    oracle = "invariant" if failed_assertion(run.cluster.supervisor.last_failure) else run.finding.oracle
    summary = f"{_describe(run)} fails without faults: {run.finding.summary.splitlines()[0]:.300}"
    failure = Finding(oracle, summary, symptom="without-faults")
    run.setup.side_failures.setdefault(failure.warning_name, failure)


def side_warnings(setup: Setup) -> list[Finding]:
    """Return the failures of the controllers in the side runs so far."""
    return [each for each in setup.side_failures.values() if each.oracle in CERTAIN_FAILURES]


def side_unchecked(setup: Setup) -> dict[str, str]:
    """Return the other failures, such as an assertion that holds only for one seed, as entries of ``Coverage.unchecked``."""
    return {name: f"why {each.summary}" for name, each in setup.side_failures.items() if each.oracle not in CERTAIN_FAILURES}


def _describe(run: Run) -> str:
    setup = run.setup
    if setup.shuffles_work or setup.handler_order:
        return "a run that handles the objects in another order"
    if setup.variation:
        return "a run with another seed"
    return f"a run that waits longer after step {setup.step_limit}" if setup.step_limit else "a run that waits longer at its end"
