"""``Allocator``: a user's policy that sets the size and the nodes of all jobs, as the schedulers of elastic training jobs do.

A job's *size* is its number of Pods. The policy is a function that receives an ``AllocationDecision`` and returns an *answer*, which has an
*entry* for each job, such as its new size.

``Allocations`` calls the function whenever a job arrives or ends, and at each *round*, which is a tick of the allocator's ``interval``. The
compiled ``AllocatingStrategy`` checks the answer and carries it out, and the scheduler then binds each Pod to the node that it was given.

The suffix of an array's name gives its length: Q the jobs of a decision, P the Pods of the trace, N nodes. A node's *row* is its index in
the scheduler's node table.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property
from math import ceil
from numbers import Real
from typing import Literal, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.allocating import AllocatingStrategy
from kubesim._core.batch.dispatcher import Dispatcher
from kubesim._core.batch.strategy import FitTest
from kubesim.errors import PluginError, QuietText
from kubesim.interruptions import raise_if_interruption
from kubesim.kernel.durations import Duration
from kubesim.kernel.time import SECOND
from kubesim.report.units import duration
from kubesim.scheduler import PodInfo
from kubesim.scheduler.state import Bools, Ints
from kubesim.studies.replay.amounts import read_only
from kubesim.studies.replay.batch.nodes import QueueNodes
from kubesim.studies.replay.batch.state import QueuedJobs, QueueState
from kubesim.studies.replay.batch.timing import Rounds, Timing
from kubesim.studies.replay.elastic import ElasticTrace
from kubesim.studies.replay.player import TIMEOUT_NS, Player


class Hold(NamedTuple):
    """An ``Allocator``'s answer that suspends a job, and leaves it out of the decisions until a time.

    Attributes:
        until: When the job is shown again, in seconds since the start of the trace. There is a decision at that time.
    """

    until: float


Entry = int | Sequence[int | str] | NDArray[np.integer] | Hold | Literal["reject"] | None
Answer = Mapping[int, Entry] | Sequence[Entry] | NDArray[np.integer] | None


class AllocationDecision:
    """The choice of the size and the nodes of all jobs that run or wait. It is valid until it is made.

    Attributes:
        jobs (QueuedJobs): The jobs in order of arrival, without those that are held. Their ``pods`` and requests are those of the trace.
        state (QueueState): The nodes, with what is ``free`` on each, and each owner's usage.
        time (float): The current time, in seconds since the start of the trace.
        is_round (bool): Whether this is the decision of a round, and not only of an arrival, an end, a hold or a change of the nodes.
    """

    def __init__(self, player: Player, strategy: AllocatingStrategy, jobs: QueuedJobs, now_ns: int, is_round: bool) -> None:
        self._player = player
        self._strategy = strategy
        self.jobs = jobs
        self.state = jobs.state
        self.time = now_ns / SECOND
        self.is_round = is_round

    def __repr__(self) -> str:
        return f"<AllocationDecision at {self.time:g} s: {np.count_nonzero(self.sizes)} of {len(self.jobs)} jobs have nodes>"

    @property
    def sizes(self) -> Ints:
        """How many Pods each job has now; 0 if it waits."""
        return self._strategy.sizes(self.jobs.index)

    @cached_property
    def nodes(self) -> list[tuple[int, ...]]:
        """For each job, the node of each of its Pods, as an index into ``node_names``."""
        return self._strategy.rows(self.jobs.index)

    @cached_property
    def node_names(self) -> list[str | None]:
        """The names of the nodes; None where one was removed."""
        return self.state.node_names

    @cached_property
    def node_labels(self) -> list[Mapping[str, str]]:
        """The labels of each node."""
        return [self._player.node_labels(name) if name else {} for name in self.node_names]

    @cached_property
    def allowed(self) -> Bools:
        """Whether each node takes new Pods of each job if it has room, by selectors, taints and the node's health; bool (Q, N)."""
        return np.array([self._strategy.allowed_N(job)[: len(self.node_names)] for job in self.jobs.index.tolist()])


class Allocator(NamedTuple):
    """A policy that gives running and waiting jobs their size and their nodes. Pass it to a replay as ``queue``.

    Attributes:
        allocate: A function from an ``AllocationDecision`` to an entry for each of its jobs, or to a dict from some of ``jobs.index`` to
            theirs. An entry is a list with the node of each Pod (its name, or its index in ``node_names``), a number of Pods, 0 to
            suspend the job, a ``Hold``, ``"reject"`` to end it, or None for no change. A ``SteppedReplay`` with
            ``decisions="allocation"`` needs no function.
        interval: The length of a round, such as ``"60s"``. Arrivals, ends and changes of the nodes cause decisions too.
        start_cost: The time that a job loses at its first start. When its size or its nodes change, it loses the replay's ``restart_cost``.
        max_pods: The size to which any job may grow. A job may always have as many Pods as in the trace.

    Examples:
        >>> import kubesim
        >>> def equal_shares(decision):
        ...     return [8 // len(decision.jobs)] * len(decision.jobs)
        >>> jobs = [{"arrival": 0, "duration": 400, "cpu": 1}, {"arrival": 0, "duration": 800, "cpu": 1}]
        >>> kubesim.replay(jobs, nodes=1, queue=Allocator(equal_shares, max_pods=8), restart_cost="5s").jobs["ended"]
        [100.0, 155.0]
    """

    allocate: Callable[[AllocationDecision], Answer] | None = None
    interval: Duration | None = None
    resume_cost: Duration = 0
    start_cost: Duration = 0
    max_pods: int = 1


class Allocations:
    """Calls the function of an allocator for each decision.

    The ``dispatcher`` runs the strategy at each arrival, end and round, and the strategy then calls ``_ask``. In a *stepped* replay, which
    pauses at each decision, the function is not called: the user reads ``decision``, and calls ``plan``.

    ``checks_filters`` says whether the scheduler's filters must confirm the node that each Pod was given.
    """

    decision: AllocationDecision

    def __init__(
        self, player: Player, state: QueueState, nodes: QueueNodes, fit: FitTest, allocator: Allocator, checks_filters: bool
    ) -> None:
        assert allocator.allocate is not None
        assert isinstance(allocator.interval, int | None) and isinstance(allocator.start_cost, int)  # validated, and in nanoseconds
        assert isinstance(player.trace, ElasticTrace)
        self._player = player
        self._state = state
        self._checks_filters = checks_filters
        self._allocate = allocator.allocate
        self._name = getattr(allocator.allocate, "__name__", "function")
        self._table = player.engine.node_table()
        self._strategy = AllocatingStrategy(fit, player.trace, self._table, allocator.start_cost, self._ask)
        self._row_P = self._strategy.row_P.data  # indexing gives Python ints
        self.dispatcher = Dispatcher(player, self._strategy, None, nodes, Timing())
        self._rounds = Rounds(player, self.dispatcher, self._strategy, allocator.interval) if allocator.interval else None
        # The scheduler must look up the node that each Pod was given. The compiled lookup is faster, but does not check the filters,
        # and needs the scheduler's record of a Pod to carry the Pod's index in the trace (``has_indexed_infos``).
        has_compiled_lookup = player.has_indexed_infos and not checks_filters
        player.scheduler.use_chosen_nodes(self._strategy.node_of if has_compiled_lookup else self._node_of)

    def _ask(self, jobs_Q: Ints, now_ns: int) -> None:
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
        """Return the jobs that an answer is about, or None if it is about all, and the entry of each."""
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
        """Return when a hold ends. Raises ValueError unless that is in the future."""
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
        if player.rejected:  # only a note, since the user has asked for it
            yield QuietText(player.warning_of(player.rejected, "was rejected by the allocator"))
        if player.kernel.is_idle and len(waiting := self._state.waiting.index):
            rounds = f" in a further {duration(player.idle_ns / SECOND)}, which the results leave out" if player.idle_ns else ""
            yield player.warning_of(waiting.tolist(), "did not end, because the allocator gave it no nodes", details=rounds)
