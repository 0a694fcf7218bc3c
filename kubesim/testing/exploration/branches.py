"""Speed up ``explore`` by not repeating the steps of the scenario that come before a run's first fault.

All runs are equal up to their first fault. If the steps before it build a large cluster, forking is faster than repeating them.

One run without faults, the *trunk*, forks the process for each plan, at the start of the last suitable step before the plan's first fault
hits. The forked copy, a *branch*, takes on that plan and runs to the end. ``Detour`` is the class of such a child process, which sends one
result back.

Only a branch that passes is trusted. A run that fails, or whose check needs further runs, is made again in this process, so that reports,
tracebacks and cached results are those of an ordinary run.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial

from kubesim.drive.deadline import Deadline
from kubesim.forking.child_process import Detour, finish_detour, is_in_detour
from kubesim.hosting.contract import Capability
from kubesim.testing.exploration.run import Run
from kubesim.testing.exploration.run_checker import RunChecker
from kubesim.testing.exploration.trace import Trace
from kubesim.testing.search.plan import Plan
from kubesim.testing.search.trial import Outcome, Trials, outcome_of

REVISIONS_MIN = 1_000  # with fewer writes before a step, repeating them is faster than forking
BATCH_MIN, BATCH_MAX = 8, 64  # the number of plans for each trunk; it starts small, so that a first finding is reported early


class BranchingRunner:
    """Tries plans from branches where that pays, and the others from the start.

    ``_steps`` are the steps at which a fork is possible and worthwhile. ``_trials`` runs one plan from the start, in this process.
    """

    def __init__(self, checker: RunChecker) -> None:
        self._checker = checker
        self._trials = Trials(checker)
        # A run can be forked only if all controllers are plain reconcile functions.
        can_fork = all(Capability.CALLED_DIRECTLY in each.capabilities for each in checker.reference.controllers.values())
        revisions = checker.fault_free.revisions_at_forkable_steps if can_fork else {}
        self._steps = {step for step, revision in revisions.items() if revision >= REVISIONS_MIN}

    def __call__(self, plans: Sequence[Plan]) -> Iterator[Outcome]:
        """Yield the outcome of each plan."""
        start = 0
        size = BATCH_MIN
        while batch := plans[start : start + size]:
            passed = self._try_in_branches(batch)
            yield from (passed.get(plan) or self._trials(plan) for plan in batch)
            start += size
            size = min(2 * size, BATCH_MAX)

    def _branching_step(self, plan: Plan) -> int | None:
        """Return the last step from which a plan can branch, if any."""
        if not plan or plan[0].is_by_other_actor:  # ``actors`` makes runs of its own
            return None
        # With a watch that stays stalled into a later step (``through``), the steps before that one wait differently from the trunk's.
        if any(each.verb == "watch" and each.through for each in plan):
            return None
        first_fault = plan[0]
        if first_fault.is_at_step:
            fault_step = first_fault.after
        elif point := self._checker.trace.point_of(first_fault):  # its request or event in the run without faults
            fault_step = point.step
        else:
            return None
        return max((step for step in self._steps if step <= fault_step), default=None)

    def _try_in_branches(self, plans: Sequence[Plan]) -> dict[Plan, Outcome]:
        """Run one trunk for these plans, and return the outcomes of the branches that have passed."""
        steps = {plan: step for plan in plans if (step := self._branching_step(plan)) is not None}
        if len(steps) < 2:  # the trunk is a whole run, so a single branch would save nothing
            return {}
        passed: dict[Plan, Outcome] = {}
        # The thread that enforces a deadline does not survive a fork, so each branch starts its own.
        setup = replace(self._checker.setup, deadline=Deadline(None))
        trunk = Run(setup, before_step=partial(_branch, steps, passed, self._checker.setup.deadline, ExitStack()))
        outcome = None
        try:
            evidence = self._checker.check(trunk)  # this returns in each branch too
            if evidence.violation is None:
                outcome = outcome_of(trunk.plan, evidence)
        finally:
            if is_in_detour():
                finish_detour(outcome)  # a branch sends its outcome and exits here, so only the trunk goes on
        # The trunk must equal the first run without faults. If not, the branches have changed something that the processes share, such as
        # a file. Their results are then void, and no more branches are made.
        if outcome is None or _requests(trunk.trace) != _requests(self._checker.trace):
            self._steps = set()
            return {}
        return passed


def _branch(steps: dict[Plan, int], passed: dict[Plan, Outcome], deadline: Deadline, until_exit: ExitStack, run: Run) -> None:
    """Fork for each plan that begins in this step. The trunk calls this at the start of each of its steps.

    The child returns with the plan adopted, and so plays the rest of the scenario with those faults. The parent waits for the child, and
    adds its outcome to ``passed``. ``steps`` has the step at which each plan branches. ``until_exit`` is never closed: it keeps the child's
    deadline in force until the child exits.
    """
    for plan, step in steps.items():
        if step == run.trace.step and not is_in_detour() and run.injector.can_adopt(plan) and not deadline.has_passed:
            # This forks. From here on there are two processes: ``is_in_detour`` is true in the child, and false in the parent.
            detour = Detour()
            if is_in_detour():
                until_exit.enter_context(deadline.interrupting())
                run.injector.adopt(plan)
            elif isinstance(outcome := detour.result(), Outcome):
                passed[plan] = outcome


def _requests(trace: Trace) -> list[tuple[str, str]]:
    """Return the verb and the resource of each request and watch event of a run, by which two runs are compared."""
    return [(each.request.verb, each.request.resource) for each in trace.points]
