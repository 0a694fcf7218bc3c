"""``DecisionRun``: one run of a ``SteppedReplay`` in which the caller makes decisions.

A *player* submits the jobs as virtual time passes, and a ``DecisionLoop`` runs the player until the next decision. The player of the array
loop does both.
"""

from typing import SupportsIndex

from kubesim._core.replay.episodes import Episode
from kubesim._core.replay.waits import WaitTracker
from kubesim.results import Results
from kubesim.studies.prepared_run import Run
from kubesim.studies.replay.arrays.coverage import TABLE
from kubesim.studies.replay.arrays.player import ArrayPlayer
from kubesim.studies.replay.decisions import AnyDecision, decision_loop
from kubesim.studies.replay.play_again import play_again
from kubesim.studies.replay.run_factory import RunFactory
from kubesim.studies.workload import Workload
from kubesim.workload.traces.consistency import check_lengths, checked_copy, editable_copy
from kubesim.workload.traces.trace import Trace

NODE, JOB, BOTH, ALLOCATION = DECISION_KINDS = ("node", "job", "both", "allocation")


class DecisionRun:
    """Raises ValueError. ``kind`` is one of ``DECISION_KINDS``, or ``TABLE`` for node decisions once the caller has read the node table."""

    episode: Episode | None = None  # that of an environment
    is_truncated = False
    has_ended = False
    _has_begun = False
    _has_shown_table = False
    _shown_part: Trace | None = None

    def __init__(self, runs: RunFactory, kind: str, workload: Workload, seed: SupportsIndex, jobs: slice | None = None) -> None:
        assert workload.trace is not None
        self._runs = runs
        self._kind = kind
        self.workload = workload
        self.seed = seed
        self._is_whole = jobs is None and workload.saturate is None
        self._reseeds: list[tuple[int, int]] = []  # (how many decisions had been made, the seed of a branch)
        self._setup = runs.setup(workload)
        if jobs is not None:
            workload = workload.with_trace(_excerpt(workload.trace, jobs), workload.is_trace_shared)
        self._attach(self._setup.start(workload, seed, kind))

    def _attach(self, prepared: Run) -> None:
        player = prepared.player
        assert player is not None
        self.prepared = prepared
        self.player = player
        offers_nodes = self._kind not in (JOB, ALLOCATION)
        queue = prepared.queues.queue if prepared.queues else None
        self.decisions = decision_loop(player, prepared.until_ns, offers_nodes, None if self._kind in (NODE, TABLE) else queue)
        self.waits = player.waits if isinstance(player, ArrayPlayer) else WaitTracker(player, not offers_nodes)

    def next_run(self, workload: Workload, seed: SupportsIndex, jobs: slice | None) -> "DecisionRun":
        """Prepare a run beside this one, which an error leaves as it is. So two engines take turns."""
        return DecisionRun(self._runs, self._kind, workload, seed, jobs)

    def succeed(self, previous: "DecisionRun") -> None:
        """Close the run before this one, and run to the first decision."""
        previous.waits.is_closed = True
        was_interrupted = previous._has_begun and not previous.has_ended and previous.decisions.current is None
        if not was_interrupted and not previous._has_shown_table:  # the caller may keep that table
            previous._setup.take_back(previous.prepared)
        self._has_begun = True
        if not self.decisions.advance():
            self.end()

    def end(self) -> None:
        """After the last decision, run on to the time limit, so that the results cover the same span as those of ``replay``."""
        if self.prepared.until_ns is not None:
            self.is_truncated = not self.player.done and self.player.next_event_ns >= 0
            self.decisions.close()
            self.player.run(self.prepared.until_ns)
        self.has_ended = True

    def note_reseed(self, seed: int) -> None:
        """Note that a branch has reseeded the kernel."""
        if isinstance(self.player, ArrayPlayer):
            self._reseeds.append((len(self.player.choices), seed))

    # ---- the node table --------------------------------------------------------------------------------------------------------

    def note_shown_table(self) -> None:
        """Leave the engine to the caller, and let all later runs take the general loop, as other kinds of decisions do anyway."""
        self._has_shown_table = True
        if self._kind == NODE:
            self._kind = TABLE

    def move_to_general_loop(self, player: ArrayPlayer) -> None:
        """Continue in the loop that has a node table. After an exception, such as Ctrl-C, the run is still in the array loop."""
        state = vars(self).copy()
        open_decision = self.decisions.current
        try:
            self._play_again(player)
            self.decisions.current = open_decision
        except BaseException:
            self.__dict__ = state
            raise
        if self.episode is not None:
            self.episode.follow()
        self.player.take_over(player)

    def _play_again(self, player: ArrayPlayer) -> None:
        """Repeat the recorded choices in the general loop. No code of the caller's runs again."""
        made_count = 0

        def choose_up_to(count: int) -> None:
            nonlocal made_count
            for row in player.choices[made_count:count]:
                self.decisions.step(None if row < 0 else row)
            made_count = count

        workload = self.workload.with_trace(player.trace, is_shared=False)
        workload.saturate = None  # the player's trace has been saturated
        self._attach(self._setup.start(workload, self.seed, TABLE))
        if self._has_begun:
            self.decisions.advance()
            play_again(self.player.kernel, choose_up_to, self._reseeds, len(player.choices))
        if self.has_ended:
            self.end()

    # ---- reading ---------------------------------------------------------------------------------------------------------------

    @property
    def decision(self) -> AnyDecision | None:
        """The open decision."""
        return self.decisions.current

    @property
    def pod_count(self) -> int:
        """The number of Pods that the jobs were submitted with."""
        return self.player.trace.nominal.pod_count

    def whole_trace(self) -> Trace:
        """Return the trace of the workload, which the caller may change for later runs."""
        trace = self.workload.trace
        assert trace is not None
        if not self.workload.is_trace_shared:  # until now, the runs have used it without a copy or a check
            trace = editable_copy(trace)
            self.workload = self.workload.with_trace(trace, is_shared=True)
        return trace

    def trace(self) -> Trace:
        """Return the trace of this run."""
        if self._is_whole:
            return self.whole_trace()
        if self._shown_part is None:
            self._shown_part = checked_copy(self.player.trace.nominal)
        return self._shown_part

    def results(self) -> Results:
        """Return the results so far."""
        return self.prepared.results(self.prepared.fault_warnings() if self.has_ended else [])


def _excerpt(trace: Trace, jobs: slice) -> Trace:
    """Return a slice of a trace that the caller may have changed. The run checks only the slice, since the trace may be long."""
    try:
        return trace.excerpt(jobs)
    except IndexError, TypeError:
        check_lengths(trace)
        raise
