"""``SteppedReplay``: a replay that stops at each scheduling decision."""

from dataclasses import replace
from typing import Any, Literal, Unpack

from kubesim.drive.branching import Branching
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import SECOND
from kubesim.results import Results
from kubesim.scheduler import NodeTable
from kubesim.studies.replay.decisions import Decision, Decisions, JobDecision
from kubesim.studies.replay.dispatch import ReplayConfig
from kubesim.studies.replay.options import SteppingOptions, WorkloadOptions
from kubesim.studies.replay.waiting import Waiting
from kubesim.studies.workload import read_workload
from kubesim.workload.node_sources import Nodes
from kubesim.workload.traces.csv_rows import Source
from kubesim.workload.traces.reading import Trace

READING = frozenset((*WorkloadOptions.__annotations__, "manifests", "pods", "recursive", "create_namespaces", "snapshot", "reschedule"))
NODE, JOB, BOTH = KINDS = ("node", "job", "both")


class SteppedReplay(Branching):
    """A replay in which the caller chooses the node of each Pod, or the job that starts next.

    A ``Decision`` asks for a node; a gang is asked about Pod by Pod, and a Pod that fits nowhere is left to the scheduler. A
    ``JobDecision`` asks which job of the batch queue starts now, whenever one can.

    Args:
        trace: As in ``replay``. It is read once.
        nodes: As in ``replay``.
        seed: As in ``replay``.
        decisions: ``"node"``, ``"job"`` or ``"both"``. For jobs, ``queue`` is ``"fifo"`` by default, and gives their order.
        options: Other arguments of ``replay``, but for ``policy`` and ``progress``.

    Examples:
        >>> stepped = SteppedReplay([{"arrival": 0, "duration": 60, "cpu": 1}] * 2, nodes=3)
        >>> decision = stepped.reset()
        >>> while decision is not None:
        ...     decision = stepped.step(decision.feasible.nonzero()[0][-1])
        >>> stepped.results().pods["node"]
        ['node-2', 'node-2']
    """

    def __init__(
        self,
        trace: Trace | Source,
        nodes: Nodes | None = None,
        seed: int = 0,
        *,
        decisions: Literal["node", "job", "both"] = "node",
        **options: Unpack[SteppingOptions],
    ) -> None:
        if "policy" in options:
            raise ValueError("a stepped replay takes no policy; call it in your loop, or pass it to replay")
        if decisions not in KINDS:
            raise ValueError(f"decisions is {decisions!r}; expected one of {', '.join(KINDS)}")
        settings: dict[str, Any] = {**({} if decisions == NODE else {"queue": "fifo"}), "nodes": nodes, **options}
        reading = {name: settings.pop(name) for name in READING & settings.keys()}
        self._workload = read_workload(trace, nodes=nodes, **reading)
        self._config = self._workload.configure(settings)
        self._kind, self._seed = decisions, seed
        queue = self._config.queue if isinstance(self._config, ReplayConfig) else None
        if decisions != NODE and (queue is None or queue.suspend):
            raise ValueError(f'decisions="{decisions}" needs a batch queue without suspend; expected a queue such as "fifo"')
        self._start(None)

    def __repr__(self) -> str:
        return f"<SteppedReplay of {self.trace.pod_count:,} Pods at {self.time:g} s>"

    def _start(self, jobs: slice | None) -> None:
        workload = self._workload if jobs is None else replace(self._workload, trace=self.whole_trace.excerpt(jobs))
        self._run = workload.start(self._config, self._seed)
        assert self._run.player is not None
        self._player, queues = self._run.player, self._run.queues
        self._waiting = Waiting(self._player, counts_gangs_once=self._kind == JOB)
        queue = (queues.columns, queues.dispatcher) if self._kind != NODE and queues and queues.dispatcher else None
        self._decisions = Decisions(self._player, self._run.until_ns, self._kind != JOB, queue)
        self._is_truncated = False

    def _branch_kernel(self) -> Kernel:
        return self._player.kernel

    @property
    def whole_trace(self) -> Trace:
        """The trace as it was read."""
        assert self._workload.trace is not None
        return self._workload.trace

    @property
    def wait_seconds(self) -> float:
        """The sum of the waits of the Pods that were bound since ``reset``."""
        return self._waiting.bound_seconds

    @property
    def total_wait_seconds(self) -> float:
        """The same, with the Pods that still wait. With ``decisions="job"``, a gang counts as one Pod."""
        return self._waiting.total_seconds

    @property
    def truncated(self) -> bool:
        """Whether ``until`` has ended the replay while more was to happen."""
        return self._is_truncated

    @property
    def trace(self) -> Trace:
        """The trace of this run."""
        return self._player.trace

    @property
    def table(self) -> NodeTable:
        """The scheduler's node table, until the next ``reset``."""
        return self._player.engine.table

    @property
    def time(self) -> float:
        """Seconds on the trace's clock."""
        return self._player.now_ns / SECOND

    @property
    def decision(self) -> Decision | JobDecision | None:
        """The open decision; None before ``reset`` and at the end."""
        return self._decisions.current

    def reset(self, seed: int | None = None, jobs: slice | None = None) -> Decision | JobDecision | None:
        """Start again, and return the first decision.

        Args:
            seed: Another seed.
            jobs: Run only this slice of the trace's jobs, such as ``slice(1000, 1256)``. The first of them arrives at time 0.
        """
        self._seed = self._seed if seed is None else seed
        self._start(jobs)
        return self._advance()

    def step(self, row: int | Literal["wait"] | None = None) -> Decision | JobDecision | None:
        """Answer the open decision, and return the next one, or None at the end.

        Args:
            row: An index at which ``feasible`` is true: the Pod's node, or the job that starts. None leaves the decision to the scheduler
                or the queue. For a ``JobDecision``, ``"wait"`` starts nothing until the next arrival or end.

        Raises:
            ValueError: The answer is not feasible. The decision stays open.
            RuntimeError: No decision is open.
        """
        self._decisions.decide(row)
        return self._advance()

    def _advance(self) -> Decision | JobDecision | None:
        decision = self._decisions.advance()
        if decision is None and self._run.until_ns is not None:
            self._is_truncated = not self._player.done and not self._player.kernel.quiet
            self._player.run(self._run.until_ns)
        return decision

    def results(self) -> Results:
        """Return the run so far."""
        return self._run.results()
