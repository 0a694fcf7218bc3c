"""Search for faults under which a controller misbehaves: each single fault, then combinations; shrink what fails."""

import inspect
from collections.abc import Callable, Iterable
from typing import Any

from kubesim.api.memo import clear_memos
from kubesim.cluster.config import Nodes, configure
from kubesim.kernel.rng import Stream
from kubesim.testing.exploration.candidates import candidates
from kubesim.testing.exploration.fields import Ignore
from kubesim.testing.exploration.judge import Judge
from kubesim.testing.exploration.plan import Plan, decode
from kubesim.testing.exploration.report import Coverage, Violation
from kubesim.testing.exploration.run import Invariant, Run, Scenario, Setup
from kubesim.testing.exploration.state import VOLATILE

FAULTS_MAX = 4  # a plan of this size is not extended
EXTENSIONS = 8  # drawn from each run
POOL_MAX = 2_000
CLEAR_RUNS = 50  # after so many, the objects of finished runs are dropped from the process-wide caches
REPEATS = 3  # of the fault-free run, before a violation is blamed on its faults


def explore(
    scenario: Scenario,
    invariants: Iterable[Invariant] = (),
    seed: int = 0,
    *,
    ignore: Iterable[str] = (),
    replay: str | None = None,
    budget: int | None = None,
    max_runs: int = 2_000,
    max_writes: int = 1_000,
    nodes: Nodes = 3,
    progress: Callable[[int, int], object] | None = None,
    **options: Any,
) -> Coverage:
    """Run a scenario without faults, then with a fault at each write and watch event of its controllers, then with combinations.

    Every run has to converge to the fault-free end state, with nothing stuck terminating or leaked.

    Args:
        scenario: A function of a new ``Cluster`` that adds a controller or an operator and gives it work.
        invariants: Functions of the cluster, called after each write. One fails by returning False or raising; a 404 skips it.
        seed: Seeds the cluster and the choice of combinations.
        ignore: What the oracles leave out: ``"status.attempts"``, ``"Secret:data"``, ``"Job"``, ``"ConfigMap/audit-*"``.
        replay: The ``replay`` of a Violation, to repeat only that run.
        budget: The number of combinations. By default 50 for a reconcile function, 10 for kopf and 2 for a process.
        max_runs: The most systematic runs. If there are more, a seeded sample is run.
        max_writes: So many writes of the controllers without a second's pause are a hot loop.
        nodes: As for ``Cluster``.
        progress: Called after each run with the numbers of finished and of planned runs.
        **options: Further arguments of ``Cluster``.

    Returns:
        What was covered.

    Raises:
        Violation: A run failed. If its ``faults`` are empty, the scenario fails or is not deterministic without faults.
        OperatorError: An operator does not start, exits or hangs without faults.
        ValueError: An argument is wrong, or the scenario adds no controller.
    """
    __tracebackhide__ = True  # for pytest
    checks = (invariants,) if callable(invariants) else tuple(invariants)
    _check_arguments((scenario, *checks), budget=budget or 0, max_runs=max_runs, max_writes=max_writes)
    seed, plan = (seed, ()) if replay is None else decode(replay)
    config = configure(nodes, seed, **options)
    if config.is_spread:
        raise ValueError("explore needs a control plane in one process; use ClusterMachine for faults of hosts and quorum")
    ignored = Ignore([*VOLATILE, *([ignore] if isinstance(ignore, str) else ignore)])
    try:
        search = _Search(Judge(Setup(scenario, checks, config, ignored, max_writes)), progress)
        return search.everything(max_runs, budget) if replay is None else search.only(plan)
    except Violation as violation:
        raise violation.with_traceback(None) from violation.__cause__


def _check_arguments(functions: Iterable[Any], **numbers: Any) -> None:
    for function in functions:
        if not callable(function) or inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function):
            raise ValueError(f"a scenario or invariant is {function!r}; expected a plain function of the cluster")
    for name, value in numbers.items():
        if isinstance(value, bool) or not isinstance(value, int) or value < 0:
            raise ValueError(f"{name} is {value!r}; expected a whole number of 0 or more")


class _Search:
    """A combination extends a passing run by a fault from that run's own trace, so it also reaches the writes of recovery."""

    def __init__(self, judge: Judge, progress: Callable[[int, int], object] | None) -> None:
        judge.check_determinism()
        if not judge.controllers:
            raise ValueError("the scenario has no controller to test; expected a call of cluster.add_controller or cluster.add_operator")
        self._judge = judge
        self._progress = progress
        self._random = Stream(judge.setup.config.seed, "explore")
        self._pool: list[Plan] = []
        self._total = 1
        points = judge.reference.trace.points
        events = sum(point.attempt.verb == "event" for point in points)
        self._coverage = Coverage(len(points) - events, events)

    def only(self, plan: Plan) -> Coverage:
        self._try(plan)
        return self._coverage

    def everything(self, max_runs: int, budget: int | None) -> Coverage:
        plans = candidates(self._judge.reference.trace, self._judge.controllers)
        if len(plans) > max_runs:
            self._coverage.skipped = len(plans) - max_runs
            self._random.shuffle(plans)
            del plans[max_runs:]
        if budget is None:
            budget = min(each.combinations for each in self._judge.controllers.values())
        self._total = len(plans) + budget
        for plan in plans:
            self._try(plan)
        while self._pool and self._coverage.combinations < budget:
            self._coverage.combinations += 1
            self._try(self._draw(self._pool))
        return self._coverage

    def _draw(self, plans: list[Plan]) -> Plan:
        return plans.pop(self._random.below(len(plans)))

    def _try(self, plan: Plan) -> None:
        run, violation = self._judge.attempt(plan)
        if violation is not None:
            for _ in range(REPEATS if self._judge.is_deterministic else 0):
                self._judge.check_determinism()
            raise self._shrunk(violation)
        self._coverage.runs += 1
        if self._coverage.runs % CLEAR_RUNS == 0:
            clear_memos()
        self._coverage.faults.update(each.kind for each in plan)
        if run.trace.hit_count < len(plan):
            self._coverage.unreached += 1
        elif not self._judge.is_comparable(run):
            self._coverage.inconclusive += 1
        elif len(plan) < FAULTS_MAX and not any(each.through for each in plan):
            self._extend(run)
        if self._progress is not None:
            self._progress(self._coverage.runs, self._total)

    def _extend(self, run: Run) -> None:
        more = candidates(run.trace, self._judge.controllers)
        self._pool += [run.plan + self._draw(more) for _ in range(min(EXTENSIONS, len(more)))]
        while len(self._pool) > POOL_MAX:
            self._draw(self._pool)

    def _shrunk(self, violation: Violation) -> Violation:
        """Leave out faults for as long as the run still fails."""
        plan = violation.faults
        for index in range(len(plan) if len(plan) > 1 else 0):
            rest = plan[index + 1 :]
            earlier = tuple(each._replace(after=max(each.after - 1, 0)) if each[1:4] == plan[index][1:4] else each for each in rest)
            for tail in dict.fromkeys((rest, earlier)):  # without the fault its retry is gone too, and later requests move up
                if (smaller := self._judge.attempt(plan[:index] + tail)[1]) is not None:
                    return self._shrunk(smaller)
        return violation
