"""``Allocator``: a user's policy that sets the size and the nodes of all jobs, as the schedulers of elastic training jobs do.

A job's *size* is its number of Pods. The policy is a function that receives an ``AllocationDecision`` and returns an *answer*, which has an
*entry* for each job, such as its new size. ``allocator_calls.py`` calls the function.

The suffix of an array's name gives its length: Q the jobs of a decision, P the Pods of the trace, N nodes. A node's *row* is its index in
the scheduler's node table.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Literal, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kubesim.kernel.durations import Duration
from kubesim.kernel.time import SECOND
from kubesim.scheduler.state import Bools, Ints
from kubesim.studies.replay.batch.state import QueuedJobs
from kubesim.studies.replay.player import Player

if TYPE_CHECKING:
    from kubesim._core.batch.allocating import AllocatingStrategy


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

    def __init__(self, player: Player, strategy: "AllocatingStrategy", jobs: QueuedJobs, now_ns: int, is_round: bool) -> None:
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
    start_cost: Duration = 0
    max_pods: int = 1
