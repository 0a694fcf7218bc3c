"""Connects a user's ``Allocator``, which sets the size and the nodes of every job, to a replay.

Its function is called whenever a job arrives or ends, and at each multiple of its ``interval``. One such call takes this way:

1. The ``Dispatcher`` begins a decision, and the compiled ``AllocatingStrategy`` calls ``_call_allocator`` with the jobs that wait or run.
2. The function answers, for example ``[4, ["n0", "n1"]]``: four Pods for the first job, and two given nodes for the second.
3. ``plan`` passes that to the strategy, which checks it, suspends the jobs that change, and starts them again.
4. The scheduler looks up the node that each new Pod was given, and binds the Pod there.

Array suffixes: P Pods, and Q the jobs of one decision.
"""

from collections.abc import Iterator, Mapping
from math import ceil
from numbers import Real

import numpy as np

from kubesim._core.batch.allocating import AllocatingStrategy
from kubesim._core.batch.dispatcher import Dispatcher
from kubesim._core.batch.strategy import FitTest
from kubesim.errors import PluginError, QuietText
from kubesim.interruptions import raise_if_interruption
from kubesim.kernel.time import SECOND
from kubesim.report.units import duration
from kubesim.scheduler import PodInfo
from kubesim.scheduler.state import Ints
from kubesim.studies.replay.amounts import read_only
from kubesim.studies.replay.batch.allocation import AllocationDecision, Allocator, Answer, Entry, Hold
from kubesim.studies.replay.batch.nodes import QueueNodes
from kubesim.studies.replay.batch.state import QueuedJobs, QueueState
from kubesim.studies.replay.batch.timing import Rounds, Timing
from kubesim.studies.replay.elastic import ElasticTrace
from kubesim.studies.replay.player import TIMEOUT_NS, Player


class Allocations:
    """Calls the function of an allocator for each decision.

    A ``SteppedReplay`` pauses at each decision instead. Its user then reads ``decision``, and passes the answer to ``plan``.

    With ``checks_filters``, a node that the scheduler's filters reject for its Pod is an error.
    """

    decision: AllocationDecision

    def __init__(
        self, player: Player, state: QueueState, nodes: QueueNodes, fit: FitTest, allocator: Allocator, checks_filters: bool
    ) -> None:
        assert allocator.allocate is not None
        assert isinstance(allocator.interval, int | None) and isinstance(allocator.start_cost, int)  # already in nanoseconds
        assert isinstance(player.trace, ElasticTrace)
        self._player = player
        self._state = state
        self._checks_filters = checks_filters
        self._allocate = allocator.allocate
        self._name = getattr(allocator.allocate, "__name__", "function")
        self._table = player.engine.node_table()
        self._strategy = AllocatingStrategy(fit, player.trace, self._table, allocator.start_cost, self._call_allocator)
        self._row_P = self._strategy.row_P.data  # each Pod's node, as a memoryview, whose items are Python ints
        self.dispatcher = Dispatcher(player, self._strategy, None, nodes, Timing())
        self._rounds = Rounds(player, self.dispatcher, self._strategy, allocator.interval) if allocator.interval else None
        # The compiled lookup of a Pod's node is faster. But it does not check the filters, and it needs ``PodInfo.index`` to be the Pod's
        # index in the trace, as it is in a replay without an apiserver.
        has_compiled_lookup = player.has_indexed_infos and not checks_filters
        player.scheduler.use_chosen_nodes(self._strategy.node_of if has_compiled_lookup else self._node_of)

    def _call_allocator(self, jobs_Q: Ints, now_ns: int) -> None:
        """Build the decision about these jobs, and call the allocator. In a stepped replay, only build the decision."""
        is_round = self._rounds is not None and self._rounds.advance(now_ns)
        jobs = QueuedJobs(self._state, read_only(jobs_Q))
        self.decision = decision = AllocationDecision(self._player, self._strategy, jobs, now_ns, is_round)
        if self.dispatcher.pauses:  # a stepped replay
            return
        try:
            answer = self._allocate(decision)
        except Exception as error:
            raise_if_interruption(error)
            raise PluginError(f"the allocator {self._name} fails at {decision.time:g} s: {error!r}") from error
        try:
            self.plan(answer)
        except ValueError as error:
            raise PluginError(f"the allocator {self._name} at {decision.time:g} s: {error}") from None

    def plan(self, answer: Answer) -> None:
        """Check the answer to ``decision``, and hand it to the strategy. Raises ValueError, and changes nothing, if it is impossible."""
        if answer is None:
            return
        jobs, entries = self._read_answer(answer)
        # The compiled strategy does not import ``Hold``, so it is given the class and a function that returns when a hold ends.
        hold_ends_ns = self._strategy.plan(jobs, entries, Hold, self._hold_end_ns)
        for until_ns in hold_ends_ns.values():
            self.dispatcher.wake(until_ns - self._player.now_ns)

    def _read_answer(self, answer: object) -> tuple[list[int] | None, list[Entry]]:
        """Turn a sequence or a dict into two lists: the jobs, and what each is to get. None in place of the jobs stands for all."""
        jobs_Q = self.decision.jobs.index
        entries = answer.tolist() if isinstance(answer, np.ndarray) else answer
        if type(entries) is tuple:
            entries = list(entries)
        if type(entries) is list and len(entries) == len(jobs_Q):
            return None, entries
        if not isinstance(answer, Mapping):
            expected = f"an entry for each of {len(jobs_Q)} jobs, a dict by jobs.index, or None"
            raise ValueError(f"the answer is {answer!r:.60}; expected {expected}")
        if unknown_keys := answer.keys() - jobs_Q.tolist():
            raise ValueError(f"the answer has the key {unknown_keys.pop()!r:.60}; expected numbers from jobs.index of this decision")
        return list(map(int, answer)), list(answer.values())

    def _hold_end_ns(self, job: int, hold: Hold) -> int:
        """Return the time until which a ``Hold`` hides its job. Raises ValueError unless that is in the future."""
        if not isinstance(hold.until, Real) or not self.decision.time < hold.until < TIMEOUT_NS / SECOND:
            name = self._player.trace.job_name(job)
            raise ValueError(f"job {name} is held until {hold.until!r}; expected a later time, in seconds since the start of the trace")
        return max(ceil(float(hold.until) * SECOND), self._player.now_ns + 1)

    def _node_of(self, info: PodInfo) -> str | None:
        """Return the node that a pending Pod was given, or None if it is not part of the trace."""
        player = self._player
        pod = player.pod_of(info)
        if pod is None:
            return None
        row = self._row_P[pod]
        name = self._table.names[row]
        if self._checks_filters and not player.engine.filters.fits(info, name or ""):
            job = player.trace.job_name(player.trace.job_P[pod])
            raise PluginError(f"the allocator {self._name} at {self.decision.time:g} s: job {job} gets {name}, but a filter rejects it")
        return name

    def warnings(self) -> Iterator[str]:
        """Yield a warning about rejected jobs, and one if the replay has ended while jobs waited for the allocator."""
        player = self._player
        if player.rejected:  # only a note, since the user's allocator has rejected them
            yield QuietText(player.warning_of(player.rejected, "was rejected by the allocator"))
        if player.kernel.is_idle and len(waiting := self._state.waiting.index):
            rounds = f" in a further {duration(player.idle_ns / SECOND)}, which the results leave out" if player.idle_ns else ""
            yield player.warning_of(waiting.tolist(), "did not end, because the allocator gave it no nodes", details=rounds)
