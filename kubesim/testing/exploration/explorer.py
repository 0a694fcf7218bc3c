"""The entry point ``explore``, which searches for faults under which a controller misbehaves.

It tries each single fault and then combinations of faults, and reduces a failing combination to the fewest faults that still fail.
"""

import inspect
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Unpack

from kubesim.cluster.config import Nodes, configure
from kubesim.cluster.options import ClusterSettings
from kubesim.drive.deadline import deadline_after
from kubesim.kernel.durations import Duration
from kubesim.testing.exploration.fields import Ignore
from kubesim.testing.exploration.plan import decode
from kubesim.testing.exploration.report import Coverage, Violation
from kubesim.testing.exploration.run import Invariant, Scenario, Setup
from kubesim.testing.exploration.run_checker import RunChecker
from kubesim.testing.exploration.search import Search
from kubesim.testing.exploration.selection import Selection, as_string_tuple, matches_finding
from kubesim.testing.exploration.state import VOLATILE_FIELDS
from kubesim.testing.exploration.workers import open_runner

if TYPE_CHECKING:
    from kubesim.studies.sweep.executors import ExecutorSpec
else:
    ExecutorSpec = Any  # so that typing.get_type_hints resolves the arguments


def explore(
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
    branch: bool = True,
    budget: int | None = None,
    max_runs: int = 2_000,
    time_limit: Duration | None = None,
    max_writes: int = 1_000,
    nodes: Nodes = 3,
    progress: Callable[[int, int], object] | None = None,
    on_finding: Callable[[Violation], object] | None = None,
    **options: Unpack[ClusterSettings],
) -> Coverage:
    """Run a scenario without faults, then with a fault at each request and watch event of its controllers, then with combinations.

    After each step, every run has to converge to the fault-free state, with nothing stuck terminating, leaked or recreated.

    Args:
        scenario: A function of a new ``Cluster`` that adds a controller or an operator and gives it work.
        invariants: Functions of the cluster, called after each write. One fails by returning False or raising; a 404 skips it.
        seed: Seeds the cluster and the choice of combinations.
        ignore: What the checks leave out: ``"status.attempts"``, ``"Secret:data"``, ``"Job"``, ``"ConfigMap/audit-*"``.
        replay: The ``replay`` of a Violation, to repeat only that run.
        keep_going: Go on after a violation, and raise one whose ``findings`` has a shrunk example of each cause.
        accept: The ``name`` of each known finding, which is then counted and not raised. ``*`` is a wildcard.
        faults: Try only these: ``"crash-*"``, ``"lost-answer:create"``, ``"*:*:secrets"`` (kind, verb and resource).
        skip_faults: Do not try these.
        workers: A number of processes, or any other ``executor`` of ``sweep``. The result does not depend on it. The scenario is
            serialized and sent to the workers, as in ``sweep``, so any files that it reads must exist on their machines.
        branch: With one worker and only reconcile functions, start a run from a forked copy if the steps before its first fault are
            long. What such a run changes in your program's memory is lost.
        budget: The number of combinations. By default 50 for a reconcile function, 10 for kopf and 2 for a process.
        max_runs: The limit on the systematic runs, which precede the combinations. The likeliest to find a bug are run.
        time_limit: Real time, such as ``"5m"``, after which no further run is started. The result then says what is left to try.
        max_writes: This many controller writes without a pause of one second count as a hot loop.
        nodes: As for ``Cluster``.
        progress: Called after each run with the numbers of finished and of planned runs.
        on_finding: With ``keep_going``, called with each new finding as soon as it is confirmed.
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
    deadline = deadline_after("time_limit", time_limit)
    seed, plan = (seed, ()) if replay is None else decode(replay)
    config = configure(nodes, seed, **options)
    if config.is_spread:  # a highly available control plane on several hosts
        raise ValueError("explore needs a control plane in one process; use ClusterMachine for faults of hosts and quorum")
    ignored = Ignore([ignore] if isinstance(ignore, str) else ignore, VOLATILE_FIELDS)
    selection, accepted = Selection(faults, skip_faults), as_string_tuple("accept", accept)
    if isinstance(workers, int) and workers < 1:
        raise ValueError(f"workers is {workers}; expected 1 or more")
    try:
        accepts_idle = any(matches_finding(pattern, "idle") for pattern in accepted)
        checker = RunChecker(Setup(scenario, checks, config, ignored, max_writes, selection, accepts_idle=accepts_idle))
        search = Search(checker, accepted, keep_going, progress, on_finding, deadline)
        with open_runner(checker, search.usable_workers(workers) if replay is None else 1, branch) as runner:
            if replay is None:
                search.try_all_plans(runner, max_runs, budget)
            else:
                search.try_one_plan(runner, plan)
        return search.result()
    except Violation as violation:
        raise violation.with_traceback(None) from violation.__cause__


def _check_arguments(functions: Iterable[Any], **numbers: Any) -> None:
    for function in functions:
        if not callable(function) or inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function):
            raise ValueError(f"a scenario or invariant is {function!r}; expected a plain function of the cluster")
    for name, value in numbers.items():
        if isinstance(value, bool) or not isinstance(value, int) or value < 0:
            raise ValueError(f"{name} is {value!r}; expected a whole number of 0 or more")
