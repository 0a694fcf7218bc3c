"""``SteppedReplay``: a replay that stops at each scheduling decision."""

import inspect
from typing import Any

from kubesim.drive.branching import Branching
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import SECOND
from kubesim.results import Results
from kubesim.results.attempts import State
from kubesim.scheduler import NodeTable
from kubesim.studies.replay.decisions import Decision, Decisions
from kubesim.studies.workload import read_workload
from kubesim.workload.traces.csv_rows import Source
from kubesim.workload.traces.reading import Trace

READING = frozenset(inspect.signature(read_workload).parameters) - {"nodes"}


class SteppedReplay(Branching):
    """A replay in which the caller chooses the nodes. Gangs, and Pods that fit nowhere, are left to the scheduler.

    Args:
        trace: As in ``replay``. It is read once.
        nodes: As in ``replay``.
        options: Other arguments of ``replay``, but for ``policy`` and ``progress``.

    Attributes:
        wait_seconds (float): The sum of the waits of the Pods that were bound since ``reset``.

    Examples:
        >>> stepped = SteppedReplay([{"arrival": 0, "duration": 60, "cpu": 1}] * 2, nodes=3)
        >>> decision = stepped.reset()
        >>> while decision is not None:
        ...     decision = stepped.step(decision.feasible.nonzero()[0][-1])
        >>> stepped.results().pods["node"]
        ['node-2', 'node-2']
    """

    def __init__(self, trace: Trace | Source, nodes: Any = None, seed: int = 0, **options: Any) -> None:
        if "policy" in options:
            raise ValueError("a stepped replay takes no policy; call it in your loop, or pass it to replay")
        reading = {name: options.pop(name) for name in READING & options.keys()}
        self._workload = read_workload(trace, nodes=nodes, **reading)
        self._config, self._seed = self._workload.configure({"nodes": nodes, **options}), seed
        self._start(seed)

    def __repr__(self) -> str:
        return f"<SteppedReplay of {self.trace.pod_count:,} Pods at {self.time:g} s>"

    def _start(self, seed: int) -> None:
        self._run = self._workload.start(self._config, seed)
        assert self._run.player is not None
        self._player, self.wait_seconds = self._run.player, 0.0
        self._arrival_ns_P = memoryview(self.trace.arrival_ns_P)  # its items are plain integers
        self._requeued_ns: dict[int, int] = {}
        self._decisions = Decisions(self._player, self._run.until_ns)
        self._player.on_bind.append(self._bound)
        self._player.on_end.append(self._ended)

    def _branch_kernel(self) -> Kernel:
        return self._player.kernel

    def _bound(self, pod: int, node_name: str) -> None:
        self.wait_seconds += (self._player.now_ns - self._requeued_ns.pop(pod, self._arrival_ns_P[pod])) / SECOND

    def _ended(self, pod: int, state: int) -> None:
        if state != State.COMPLETED:
            self._requeued_ns[pod] = self._player.now_ns

    @property
    def trace(self) -> Trace:
        """The trace."""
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
    def decision(self) -> Decision | None:
        """The open decision; None before ``reset`` and at the end."""
        return self._decisions.current

    def reset(self, seed: int | None = None) -> Decision | None:
        """Start again, with another seed if given, and return the first decision. This costs time per node, not per Pod."""
        self._seed = self._seed if seed is None else seed
        self._start(self._seed)
        return self._decisions.advance()

    def step(self, row: int | None = None) -> Decision | None:
        """Bind the Pod to a feasible row, or with None leave it to the scheduler. Returns the next decision, or None at the end.

        Raises:
            ValueError: The row is not feasible. The decision stays open.
            RuntimeError: No decision is open.
        """
        self._decisions.decide(row)
        return self._decisions.advance()

    def results(self) -> Results:
        """Return the run so far."""
        return self._run.results()
