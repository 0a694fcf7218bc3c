"""The entry point ``explore_quorum``, and its choice of runs: each single fault, likeliest first, and then combinations."""

import inspect
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any

from kubesim.drive.deadline import Deadline, deadline_after
from kubesim.kernel.durations import Duration, duration_ns
from kubesim.kernel.rng import Stream
from kubesim.quorum.aimed_faults import KINDS, REQUEST_VERBS
from kubesim.quorum.traffic import EVENT, READ_VERBS
from kubesim.testing.exploration.plan import Plan, decode, encode
from kubesim.testing.exploration.report import Coverage, Violation
from kubesim.testing.exploration.selection import Selection, as_string_tuple, matches_finding
from kubesim.testing.exploration.trial import Outcome
from kubesim.testing.quorum_exploration.run import Invariant, Scenario, Setup
from kubesim.testing.quorum_exploration.trial import Trials

if TYPE_CHECKING:
    from kubesim.studies.sweep.executors import ExecutorSpec
else:
    ExecutorSpec = Any  # so that typing.get_type_hints resolves the arguments

BATCH_SIZE = 25  # plans that go to the workers together
Runner = Callable[[Sequence[Plan]], Iterable[Outcome]]


def explore_quorum(
    scenario: Scenario,
    invariants: Iterable[Invariant] = (),
    seed: int = 0,
    *,
    ignore: Iterable[str] = (),
    replay: str | None = None,
    keep_going: bool = False,
    accept: Iterable[str] = (),
    faults: Iterable[str] = (),
    skip_faults: Iterable[str] = (),
    workers: ExecutorSpec = 1,
    budget: int | None = None,
    max_runs: int = 500,
    time_limit: Duration | None = None,
    settle_time: Duration | None = None,
    progress: Callable[[int, int], object] | None = None,
    **options: Any,
) -> Coverage:
    """Run a scenario on a ``Quorum`` without faults, then with a fault at each request and watch event of its programs, then with several.

    A run fails if a program or the scenario raises, an invariant is false, ``quorum.check()`` fails, a program no longer ends, or the keys
    without a lease end differently than without faults. ``replay``, ``keep_going``, ``accept``, ``workers``, ``budget``, ``max_runs``,
    ``time_limit`` and ``progress`` are as for ``explore``.

    Args:
        scenario: A function of a new ``Quorum`` that spawns programs, lets time pass, and may assert. Its ``run_for`` also waits until the
            programs have recovered from a fault, unless a ``spawn`` follows at once. To start one program after another, use ``join``.
        invariants: Functions of a dict of all keys and values, called for each revision. One fails by returning False or raising.
        seed: Seeds the quorum and the choice of combinations.
        ignore: Keys that may end differently, with ``*`` as a wildcard.
        faults: Try only these: ``"crash-*"``, ``"lost-answer:txn"``, ``"*:*:locks/*"`` (kind, verb and key, with ``N`` for its numbers).
        skip_faults: Do not try these.
        settle_time: How long the programs run on after a fault and after the scenario; the default is that of ``QuorumMachine``.
        **options: Further arguments of ``Quorum``.

    Raises:
        Violation: A run failed. If its ``faults`` are empty, the scenario fails or is not deterministic without faults.
        ValueError: An argument is wrong, or no program sends a request.
    """
    __tracebackhide__ = True  # for pytest
    checks = (invariants,) if callable(invariants) else tuple(invariants)
    _check_arguments((scenario, *checks), settle_time, options, budget=budget or 0, max_runs=max_runs)
    seed, plan = (seed, ()) if replay is None else decode(replay, KINDS)
    selection, deadline = Selection(faults, skip_faults, tuple(KINDS), (*REQUEST_VERBS, EVENT)), deadline_after("time_limit", time_limit)
    try:
        trials = Trials(Setup(scenario, checks, seed, as_string_tuple("ignore", ignore), settle_time, options))
        trials.check_determinism()
        search = _Search(trials, selection, as_string_tuple("accept", accept), keep_going, deadline, progress)
        with _open_runner(trials, workers if replay is None else 1) as runner:
            if replay is None:
                search.try_all(runner, max_runs, trials.combinations if budget is None else budget)
            else:
                search.run(runner, [plan])
        return search.result()
    except Violation as violation:
        raise violation.with_traceback(None) from violation.__cause__


def _check_arguments(functions: Iterable[object], settle_time: Duration | None, options: dict[str, Any], **numbers: object) -> None:
    for function in functions:
        if not callable(function) or inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function):
            raise ValueError(f"a scenario or invariant is {function!r}; expected a plain function")
    for name, value in numbers.items():
        if type(value) is not int or value < 0:
            raise ValueError(f"{name} is {value!r}; expected a whole number of 0 or more")
    if isinstance(settle_time, int | float):
        raise ValueError(f'settle_time is {settle_time!r}; expected a duration with its unit, such as "30s"')
    if settle_time is not None:
        duration_ns("settle_time", settle_time)
    if not options.get("record", True):
        raise ValueError("record=False leaves nothing to check")


@contextmanager
def _open_runner(trials: Trials, workers: ExecutorSpec) -> Iterator[Runner]:
    if workers in (1, "serial"):
        yield partial(map, trials)
        return
    from kubesim.studies.sweep.executors import open_executor
    from kubesim.studies.sweep.packing import pack

    with open_executor(workers) as executor:
        yield partial(executor.map, partial(_try_in_worker, pack(trials.setup)))


def _try_in_worker(packed_setup: bytes, plan: Plan) -> Outcome:
    return _worker_trials(packed_setup)(plan)


@lru_cache(maxsize=1)
def _worker_trials(packed_setup: bytes) -> Trials:
    from kubesim.studies.sweep.packing import unpack

    return Trials(unpack(packed_setup))


class _Search:
    def __init__(
        self,
        trials: Trials,
        selection: Selection,
        accepted: Sequence[str],
        keep_going: bool,
        deadline: Deadline,
        progress: Callable[[int, int], object] | None,
    ) -> None:
        self._trials = trials
        self._selection = selection
        self._accepted = accepted
        self._keep_going = keep_going
        self._deadline = deadline
        self._progress = progress
        self._planned_count = 1
        self._extensions: list[Plan] = []
        self._findings: dict[str, Violation] = {}
        verbs = Counter(place.verb for place in trials.places)
        reads = sum(verbs[verb] for verb in READ_VERBS)
        self._coverage = Coverage(writes=verbs.total() - reads - verbs[EVENT], reads=reads, events=verbs[EVENT], warnings=trials.warnings)

    def try_all(self, runner: Runner, max_runs: int, budget: int) -> None:
        """Try at most ``max_runs`` single faults, and then ``budget`` combinations."""
        coverage, possible = self._coverage, [(fault,) for fault in self._trials.candidates(self._trials.places)]
        plans = [*filter(self._selection.allows, possible)]
        if not plans:
            places = sorted({f"{place.verb}:{place.resource}" for place in self._trials.places})
            raise ValueError(f"faults and skip_faults leave nothing to try; this scenario has the verbs and keys {', '.join(places)}")
        coverage.excluded, self._planned_count = len(possible) - len(plans), min(len(plans), max_runs) + budget
        for start in range(0, min(len(plans), max_runs), BATCH_SIZE):
            self.run(runner, plans[start : min(start + BATCH_SIZE, max_runs)])
        if left := plans[coverage.runs :]:
            coverage.skipped, coverage.left = len(left), Counter(fault.kind for (fault,) in left)
        stream = Stream(self._trials.setup.seed, "explore")
        while (count := min(budget - coverage.combinations, len(self._extensions), BATCH_SIZE)) and not self._deadline.has_passed:
            runs_before = coverage.runs
            self.run(runner, [self._extensions.pop(stream.below(len(self._extensions))) for _ in range(count)])
            coverage.combinations += coverage.runs - runs_before
        if self._deadline.has_passed:
            coverage.left += Counter(combinations=budget - coverage.combinations)
            coverage.warnings["time-limit"] = f"the time was up after {coverage.runs} of {self._planned_count} runs"

    def run(self, runner: Runner, plans: Sequence[Plan]) -> None:
        """Try plans until the deadline. Raises Violation unless the search keeps going."""
        for outcome in () if self._deadline.has_passed else runner(plans):
            self._count(outcome)
            self._extensions += filter(self._selection.allows, outcome.extensions)
            if outcome.violation is not None:
                self._report(outcome.violation)
            if self._progress is not None:
                self._progress(self._coverage.runs, self._planned_count)
            if self._deadline.has_passed:
                return

    def _count(self, outcome: Outcome) -> None:
        coverage = self._coverage
        coverage.runs += 1
        coverage.faults.update(each.kind for each in outcome.plan)
        coverage.unreached += outcome.no_verdict_reason == "unreached"
        coverage.inconclusive += outcome.no_verdict_reason in ("inconclusive", "unrepeated")
        for warning in outcome.warning_findings:
            replay = encode(self._trials.setup.seed, outcome.plan)
            coverage.warnings.setdefault(f"{warning.oracle}/{warning.symptom}", f"{warning.summary} (replay: {replay})")

    def _report(self, violation: Violation) -> None:
        name = violation.name
        if any(matches_finding(pattern, name) for pattern in self._accepted):
            self._coverage.accepted[name] += 1
        elif not self._keep_going:
            raise violation
        else:
            self._coverage.failed[name] += 1
            self._findings.setdefault(name, violation)

    def result(self) -> Coverage:
        """Return the coverage. Raises Violation if there are findings."""
        if self._findings:
            raise Violation.of_all(list(self._findings.values()), self._coverage)
        return self._coverage
