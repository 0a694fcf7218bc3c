"""``SteppedReplay``: replay a trace (a recorded list of batch jobs), and pause at each scheduling decision so that the caller can make it.

It works like the function ``kubesim.replay``, but has the ``reset`` and ``step`` methods of a reinforcement learning environment.
It holds one run at a time: a ``DecisionRun``, or with ``decisions=None`` an ``OpenRun``, which takes jobs. Each has all the state of its
run, and builds the next. The compiled base class (_core/array_loop/submit.pxi) has the methods that are called for each job.
"""

from typing import Any, Literal, Self, SupportsIndex, Unpack, overload

from kubesim._core.array_loop.loop import ReplayCalls
from kubesim.forking.branching import Branching
from kubesim.kernel.loop import Kernel
from kubesim.results import Results
from kubesim.scheduler import NodeTable
from kubesim.studies.configuration import plain_numbers
from kubesim.studies.replay.arrays.player import ArrayPlayer
from kubesim.studies.replay.batch.allocation import AllocationDecision, Allocator, Answer
from kubesim.studies.replay.batch.options import BatchQueue
from kubesim.studies.replay.decision_run import ALLOCATION, BOTH, DECISION_KINDS, JOB, NODE, DecisionRun
from kubesim.studies.replay.decisions import Decision, JobDecision
from kubesim.studies.replay.dispatch import ReplayConfig
from kubesim.studies.replay.first_warnings import FirstWarnings
from kubesim.studies.replay.options import SteppingOptions
from kubesim.studies.replay.run_factory import RunFactory
from kubesim.studies.replay.submissions.loops import LoopFactory, check_options
from kubesim.studies.replay.submissions.run import OpenRun
from kubesim.studies.workload import Workload
from kubesim.workload.node_sources import Nodes
from kubesim.workload.traces.csv_rows import Source
from kubesim.workload.traces.tables.headers import UnknownColumns
from kubesim.workload.traces.trace import Trace


class SteppedReplay[Asked](ReplayCalls, Branching):
    """A replay in which the caller submits jobs, or chooses the node of each Pod, the job that starts next, or the size of all jobs.

    A ``Decision`` is the choice of a node for one Pod. There is one for each Pod of a gang (a job whose Pods start together). A Pod
    that fits nowhere is left to the scheduler. A ``JobDecision`` is the choice of the job that the batch queue starts; there is one
    whenever a job can start. An ``AllocationDecision`` is what the function of an ``Allocator`` would get.

    Args:
        trace: The jobs, as in ``replay``. They are read only once.
        nodes: The cluster's nodes, as in ``replay``.
        seed: The random seed.
        decisions: Which decisions the caller makes: ``"node"``, ``"job"``, ``"both"`` or ``"allocation"``. For job decisions, the option
            ``queue`` orders the waiting jobs, and defaults to ``"fifo"``. For allocations, it is an ``Allocator`` without a function.
            With None, the caller makes none, but can ``submit`` and ``cancel`` jobs, and ``advance`` the time; ``trace`` may be ``[]``.
        options: Other arguments of ``replay``, except ``policy``, ``external_scheduler`` and ``progress``.

    Examples:
        >>> stepped = SteppedReplay([{"arrival": 0, "duration": 60, "cpu": 1}] * 2, nodes=3)
        >>> decision = stepped.reset()
        >>> while decision is not None:
        ...     decision = stepped.step(decision.feasible.nonzero()[0][-1])
        >>> stepped.results().pods["node"]
        ['node-3', 'node-3']
    """

    _run: DecisionRun | OpenRun

    @overload
    def __init__(
        self: "SteppedReplay[Decision]", trace: Trace | Source, nodes: Nodes | None = ..., seed: SupportsIndex = ..., *,
        decisions: Literal["node"] = ..., **options: Unpack[SteppingOptions],
    ) -> None: ...  # fmt: skip

    @overload
    def __init__(
        self: "SteppedReplay[JobDecision]", trace: Trace | Source, nodes: Nodes | None = ..., seed: SupportsIndex = ..., *,
        decisions: Literal["job"], **options: Unpack[SteppingOptions],
    ) -> None: ...  # fmt: skip

    @overload
    def __init__(
        self: "SteppedReplay[AllocationDecision]", trace: Trace | Source, nodes: Nodes | None = ..., seed: SupportsIndex = ..., *,
        decisions: Literal["allocation"], **options: Unpack[SteppingOptions],
    ) -> None: ...  # fmt: skip

    @overload
    def __init__(
        self: "SteppedReplay[Any]", trace: Trace | Source, nodes: Nodes | None = ..., seed: SupportsIndex = ..., *,
        decisions: str | None, **options: Unpack[SteppingOptions],
    ) -> None: ...  # fmt: skip

    def __init__(
        self,
        trace: Trace | Source,
        nodes: Nodes | None = None,
        seed: SupportsIndex = 0,
        *,
        decisions: str | None = "node",
        **options: Unpack[SteppingOptions],
    ) -> None:
        if "policy" in options:
            raise ValueError("a stepped replay takes no policy; call it in your loop, or pass it to replay")
        if "external_scheduler" in options:
            raise ValueError("a stepped replay takes no external_scheduler; pass it to replay")
        if decisions is not None and decisions not in DECISION_KINDS:
            raise ValueError(f"decisions is {decisions!r}; expected one of {', '.join(DECISION_KINDS)}, or None")
        settings = plain_numbers({"nodes": nodes, **options})
        self.__takes_jobs = decisions is None
        self._kubesim_warnings = FirstWarnings()
        if decisions is None:
            named_owners = check_options(settings)
            self._runs = RunFactory(settings)
            self._kubesim_hold(OpenRun(LoopFactory(self._runs, self.__workload_of(trace), named_owners), seed))
            self.__warn_of_input()
            return
        if _is_empty(trace):
            raise ValueError("the trace has no jobs; to submit them during the run, pass decisions=None")
        _complete_queue(settings, decisions)
        self._runs = RunFactory(settings)
        workload = self.__workload_of(trace)
        config = self._runs.setup(workload).config
        queue = config.queue if isinstance(config, ReplayConfig) else None
        if decisions in (JOB, BOTH) and (not isinstance(queue, BatchQueue) or queue.suspend):
            raise ValueError(f'decisions="{decisions}" needs a batch queue without suspend; expected a queue such as "fifo"')
        self._kubesim_hold(DecisionRun(self._runs, decisions, workload, seed))

    def __repr__(self) -> str:
        return f"<SteppedReplay of {self._run.pod_count:,} Pods at {self.time:g} s>"

    def __workload_of(self, trace: Trace | Source) -> Workload:
        return self._runs.without_trace() if self.__takes_jobs and _is_empty(trace) else self._runs.read(trace)

    def _kubesim_decision_run(self, needed: str = "decisions") -> DecisionRun:
        run = self._run
        if isinstance(run, OpenRun):
            raise RuntimeError(f"a replay with decisions=None has no {needed}; call advance, job, free or results")
        return run

    def _sibling(self) -> Self:
        """Return another replay of this trace. The two share their options, and the engines of the runs that have ended."""
        other = type(self).__new__(type(self))
        vars(other).update(vars(self))
        other._kubesim_hold(self._run.next_run(self._run.workload, self._run.seed, None))
        return other

    def _reseed(self, seed: int) -> None:
        super()._reseed(seed)
        self._run.note_reseed(seed)

    def _branch_kernel(self) -> Kernel:
        """Return the simulation's event loop to the base class ``Branching``, which provides the methods ``branch`` and ``branches``."""
        return self._run.player.kernel

    def _branch_obstacle(self) -> str:
        is_interrupted = isinstance(self._run, OpenRun) and (self._run.is_advancing or self._run.is_changing)
        return "it is in the middle of an event" if self._kubesim_is_in_call or is_interrupted else super()._branch_obstacle()

    @property
    def whole_trace(self) -> Trace:
        """The complete trace, even if ``reset`` has selected a slice of its jobs. A change to it applies from the next ``reset``."""
        return self._kubesim_decision_run("whole_trace").whole_trace()

    @property
    def wait_seconds(self) -> float:
        """The sum of the waits of the Pods that were bound since ``reset``."""
        return self._kubesim_decision_run("wait_seconds").waits.bound_seconds

    @property
    def total_wait_seconds(self) -> float:
        """Like ``wait_seconds``, but including the Pods that still wait. Without node decisions, a gang counts as one Pod."""
        return self._kubesim_decision_run("total_wait_seconds").waits.total_seconds

    @property
    def truncated(self) -> bool:
        """Whether the time limit ``until`` ended the replay before all jobs had finished."""
        return self._run.is_truncated

    @property
    def trace(self) -> Trace:
        """The trace of this run. A change to it applies from the next ``reset``. With a slice of jobs or ``saturate``, it is read-only.

        With ``decisions=None``, it is a copy with all submitted jobs, in order of arrival.
        """
        return self._kubesim_read("trace")

    @property
    def table(self) -> NodeTable:
        """The scheduler's arrays of node resources, with one row per node. They are valid until the next ``reset``."""
        run = self._kubesim_decision_run("table")
        if isinstance(run.player, ArrayPlayer):
            self._kubesim_change(run.move_to_general_loop, run.player)
        run.note_shown_table()
        return run.player.engine.node_table()

    def free(self, resource: str) -> Any:
        """Return what each node has free of a resource, as ``Decision.free`` does. This needs ``decisions=None``."""
        if not self.__takes_jobs:
            raise RuntimeError("only a replay with decisions=None has free")
        return self._kubesim_read("free", resource)

    @property
    def decision(self) -> Asked | None:
        """The decision that ``step`` will make; None before ``reset`` and at the end."""
        return self._run.decision  # type: ignore[return-value]

    def reset(self, seed: SupportsIndex | None = None, jobs: slice | None = None, trace: Trace | Source | None = None) -> Asked | None:
        """Start again, and return the first decision. With ``decisions=None``, forget the submitted jobs.

        Args:
            seed: A new seed. By default, the previous one is used again.
            jobs: Run only this slice of the trace's jobs, such as ``slice(1000, 1256)``. The first of them arrives at time 0.
            trace: Other jobs, for this run and the later ones. With it, a list of ``faults`` that you have changed is read again.

        Raises:
            ValueError: For bad input. The current run can continue.
            RuntimeError: The replay is running: the call comes from one of your functions, such as a score, or from a second thread.
        """
        self._kubesim_change(self._reset, self._run.workload if trace is None else self.__workload_of(trace), seed, jobs)
        self.__warn_of_input()
        return self._run.decision  # type: ignore[return-value]

    def __warn_of_input(self) -> None:
        if texts := self._run.workload.warnings:
            # A queue's function or the caller may still read an unknown column, so that warning waits for the results.
            self._kubesim_warnings.give(each for each in texts if not (self._runs.has_queue and isinstance(each, UnknownColumns)))

    def _reset(self, workload: Workload, seed: SupportsIndex | None, jobs: slice | None) -> None:
        previous: Any = self._run
        run = previous.next_run(workload, previous.seed if seed is None else seed, jobs)
        self._kubesim_hold(run)
        run.succeed(previous)

    def step(self, row: SupportsIndex | Literal["wait"] | Answer = None) -> Asked | None:
        """Make the current decision, and return the next one, or None at the end.

        Args:
            row: An index at which ``feasible`` is true: the Pod's node, or the job that starts. None leaves the decision to the scheduler
                or the queue. For a ``JobDecision``, ``"wait"`` starts nothing until the next job arrives or ends. For an
                ``AllocationDecision``, it is what the function of an ``Allocator`` would return.

        Raises:
            ValueError: The choice is not feasible. The decision can be made again.
            RuntimeError: There is no current decision.
        """
        return self._kubesim_step(row)

    def results(self) -> Results:
        """Return the results of the run so far. Of all runs' warnings with the same cause, only the first is issued."""
        results: Results = self._kubesim_read("results")
        self._kubesim_warnings.give(results._coded_warnings)
        return results


def _is_empty(trace: Trace | Source) -> bool:
    return isinstance(trace, list | tuple) and not trace


def _complete_queue(settings: dict[str, Any], decisions: str) -> None:
    """Set the option ``queue`` to what this kind of decision needs. Raises ValueError if an ``Allocator`` does not suit it."""
    if decisions != NODE:
        settings.setdefault("queue", Allocator() if decisions == ALLOCATION else "fifo")
    given = settings.get("queue")
    if decisions == ALLOCATION and isinstance(given, Allocator) and given.allocate is None:
        settings["queue"] = given._replace(allocate=lambda decision: None)  # for the rounds after the caller's last decision
    elif decisions == ALLOCATION or isinstance(given, Allocator):
        raise ValueError('decisions="allocation" and an Allocator without a function go together; call the function in your loop')
