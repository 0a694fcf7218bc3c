"""Judge runs against the run without faults. What only a suspicious run needs is computed at its first use."""

from dataclasses import replace
from functools import cached_property
from itertools import zip_longest

from kubesim.api import meta
from kubesim.cluster.custom.contract import OperatorError
from kubesim.cluster.custom.reconciler import Reconciler
from kubesim.testing.exploration import oracles
from kubesim.testing.exploration.plan import Plan
from kubesim.testing.exploration.report import Finding, Violation
from kubesim.testing.exploration.run import Run, Setup
from kubesim.testing.exploration.state import Difference, Mask, State

VARIATIONS = 4
ORDERS = 24


class Judge:
    """Runs the scenario without faults when it is made. Raises Violation if that fails."""

    def __init__(self, setup: Setup) -> None:
        self.setup = setup
        run = Run(setup)
        with run.cluster:
            run.play()
            self.controllers = dict(run.cluster.supervisor.controllers)
            self.reference = run.state()
            finding = run.finding or oracles.stuck(self.reference) or oracles.leaked(self.reference)
            if finding is not None and run.finding is None:
                run.linger()
                self.reference = run.state()
                finding = run.finding or oracles.stuck(self.reference) or oracles.leaked(self.reference)
            if finding is not None:
                raise self._violation(run, finding)
            self._check_that_it_tests(run)
        self.is_deterministic = all(each.is_deterministic for each in self.controllers.values())

    def _check_that_it_tests(self, run: Run) -> None:
        for error in filter(None, run.unchecked.values()):
            raise self._violation(run, Finding("invariant", f"an invariant never found its object: {error}", cause=error))
        if self.controllers and not run.trace.reactions and not any(isinstance(each, Reconciler) for each in self.controllers.values()):
            raise OperatorError(f"the operator wrote nothing: it hangs, or the scenario gives it no work{run.cluster.supervisor.errors()}")

    def check_determinism(self) -> None:
        """Run the scenario without faults again. Raises Violation if it goes another way."""
        run = Run(self.setup)
        with run.cluster:
            run.play()
            differences = self.reference.differences(run.state()) if self.is_deterministic else self._differences(run)
            writes = ([f"{each.verb} {each.resource}" for each in trace.writes] for trace in (self.reference.trace, run.trace))
            parting = next((pair for pair in zip_longest(*writes, fillvalue="nothing") if pair[0] != pair[1]), None)
            if run.finding is not None:
                reason = f"only a later run failed: {run.finding.summary}"
            elif differences:
                reason = "two runs ended in different states"
            elif parting and self.is_deterministic:
                reason = f"one run did {parting[0]} where another did {parting[1]}"
            else:
                return
            hint = "Look for random values (ignore their fields), the wall clock, or state that outlives a run."
            summary = f"the scenario is not deterministic without faults: {reason}\n{hint}"
            raise self._violation(run, Finding("determinism", summary, differences))

    def attempt(self, plan: Plan) -> tuple[Run, Violation | None]:
        """Run the scenario with faults and judge the result."""
        run = Run(self.setup, plan)
        with run.cluster:
            run.play()
            finding = run.finding or (self._judge_end(run) if self.is_comparable(run) else None)
            if finding is not None:
                return run, self._violation(run, finding)
        return run, self._attempt_patiently(plan) if run.is_interrupted and not run.unseen_steps and self._can_wait else None

    def _attempt_patiently(self, plan: Plan) -> Violation | None:
        """Find out whether an assertion of the scenario fails even if the controller has time to recover."""
        run = Run(replace(self.setup, is_patient=True), plan)
        with run.cluster:
            run.play()
            return None if run.finding is None else self._violation(run, run.finding)

    def is_comparable(self, run: Run) -> bool:
        """Whether the scenario did the same as without faults, or had no excuse not to."""
        ours, theirs = ([(each.verb, each.resource) for each in trace.actions] for trace in (self.reference.trace, run.trace))
        return not run.is_overtaken or ours == theirs

    def _judge_end(self, run: Run) -> Finding | None:
        state = run.state()
        differences = self._differences(run, state)
        if run.finding is not None or not differences:
            return run.finding or oracles.lost_data(self.reference, state)
        state = run.state()
        finding = oracles.stuck(state) or Finding("end-state", "the end state differs from that of the run without faults")
        return finding._replace(differences=differences)

    def _differences(self, run: Run, state: State | None = None) -> list[Difference]:
        """What no fault-free run explains, and what does not heal with time."""
        state = state or run.state()
        if not self.reference.differences(state) or not self._unexplained(run, self.reference, state):
            return []
        if any(not self._unexplained(run, other, state) for other in self._other_orders):
            return []
        run.linger()
        state = run.state()
        return self._unexplained(run, self.reference, state) and self._unexplained(run, self._later, state)

    def _unexplained(self, run: Run, reference: State, state: State) -> list[Difference]:
        differences = reference.differences(state, self._generated)
        return [each for each in differences if not (run.is_overtaken and _was_never_due(run, reference, each))]

    def _fault_free(self, setup: Setup, lingers: bool = False) -> State | None:
        run = Run(setup)
        with run.cluster:
            run.play()
            if lingers and run.finding is None:
                run.linger()
            return run.state() if run.finding is None else None

    @cached_property
    def _generated(self) -> Mask:
        """The fields that change with the cluster's seed, clock and revisions alone, such as a copied node name."""
        numbers = range(1, 1 + (VARIATIONS if self.is_deterministic else 1))
        states = filter(None, (self._fault_free(replace(self.setup, variation=number)) for number in numbers))
        differences = (each for state in states for each in self.reference.differences(state))
        changes = {(each.name, path, bool(old and new)) for each in differences for path, old, new in each.fields}
        return {(name, path): (name, path, False) not in changes for name, path, is_set in changes if is_set}

    @cached_property
    def _other_orders(self) -> list[State]:
        """The end states when objects that are queued together are reconciled in other orders."""
        numbers = range(ORDERS if any(isinstance(each, Reconciler) and each.had_choice for each in self.controllers.values()) else 0)
        return [*filter(None, (self._fault_free(replace(self.setup, variation=number, shuffles_work=True)) for number in numbers))]

    @cached_property
    def _later(self) -> State:
        return self._fault_free(self.setup, lingers=True) or self.reference

    @cached_property
    def _can_wait(self) -> bool:
        return self._fault_free(replace(self.setup, is_patient=True)) is not None

    def _violation(self, run: Run, finding: Finding) -> Violation:
        return Violation(finding, self.setup.config.seed, run.plan, run.trace.timeline(), run.cluster.supervisor.errors())


def _was_never_due(run: Run, reference: State, difference: Difference) -> bool:
    """Whether objects are missing only because the scenario went on before any controller could have made them."""
    missing = len(difference.expected) - len(difference.found)
    births = filter(None, (reference.trace.births.get(meta.uid_of(obj)) for obj in difference.expected))
    actions = zip(reference.trace.actions, run.trace.actions)
    unfinalized = [ours.step for ours, theirs in actions if meta.is_terminating(ours.obj) and not meta.is_terminating(theirs.obj)]
    return 0 < missing <= sum(birth.step in run.unseen_steps or birth.step <= max(unfinalized, default=-1) for birth in births)
