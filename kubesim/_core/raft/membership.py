"""Raft membership: the configuration of voters and learners, and its changes.

A simple change adds or removes at most one voter. A larger change goes through a joint configuration, in which both the old (outgoing) and
the new (incoming) voters must form a majority. ``simple_change``, ``enter_joint`` and ``leave_joint`` return a new (Config, progress) and
do not modify the tracker. An invalid change raises ValueError with the name of the violated rule.

Each of ``changes`` is ("voter", "learner", "remove" or "update", member ID). ``last_index`` is the index of the last log entry, at which
replication to a new member begins.

Upstream: raft/tracker, raft/confchange.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple, Self

from kubesim._core.raft import quorum
from kubesim._core.raft.messages import ConfChange, ConfState
from kubesim._core.raft.progress import Inflights, Progress


class Config(NamedTuple):
    """The voters and the learners. ``outgoing`` is empty unless the configuration is joint."""

    incoming: frozenset[int] = frozenset()
    outgoing: frozenset[int] = frozenset()
    learners: frozenset[int] = frozenset()
    learners_next: frozenset[int] = frozenset()  # voters of the outgoing half that will be learners
    auto_leave: bool = False

    @property
    def joint(self) -> bool:
        """Whether two majorities are needed."""
        return bool(self.outgoing)

    def voter_ids(self) -> list[int]:
        """All voters of both halves, sorted."""
        return sorted(self.incoming | self.outgoing)

    def conf_state(self) -> ConfState:
        """Return the configuration as it is stored in a snapshot."""
        return ConfState(
            tuple(sorted(self.incoming)),
            tuple(sorted(self.outgoing)),
            tuple(sorted(self.learners)),
            tuple(sorted(self.learners_next)),
            self.auto_leave,
        )


ProgressMap = dict[int, Progress]


class Tracker:
    """The configuration, the replication progress of each member (sorted by id), and the votes of the current election.

    ``inflight_max`` limits the number of unacknowledged appends to each follower, and ``inflight_bytes_max`` their size (0 for no limit).
    """

    __slots__ = ("config", "inflight_bytes_max", "inflight_max", "progress", "votes")

    def __init__(self, inflight_max: int, inflight_bytes_max: int = 0) -> None:
        self.inflight_max = inflight_max
        self.inflight_bytes_max = inflight_bytes_max
        self.config = Config()
        self.progress: ProgressMap = {}
        self.votes: dict[int, bool] = {}

    def empty(self) -> Self:
        """Return a tracker with the same limits and no members."""
        return type(self)(self.inflight_max, self.inflight_bytes_max)

    def new_progress(self, match: int, next_: int, learner: bool = False, recently_active: bool = False) -> Progress:
        """Return the Progress of a member to which nothing is in flight."""
        return Progress(match, next_, Inflights(self.inflight_max, self.inflight_bytes_max), learner, recently_active)

    def members(self) -> list[tuple[int, Progress]]:
        """(id, progress) of every member, sorted by id."""
        return sorted(self.progress.items())

    def quorum_active(self) -> bool:
        """Whether a quorum of the voters has responded since the last quorum check."""
        votes = {member: progress.recently_active for member, progress in self.progress.items() if not progress.learner}
        return quorum.vote_result((self.config.incoming, self.config.outgoing), votes) == quorum.WON

    def quorum_of(self, members: Iterable[int]) -> bool:
        """Whether ``members`` are a quorum."""
        return quorum.vote_result((self.config.incoming, self.config.outgoing), dict.fromkeys(members, True)) == quorum.WON

    def record_vote(self, member: int, granted: bool) -> str:
        """Record the vote of ``member`` unless it has already voted, and return the result so far: WON, LOST or PENDING."""
        self.votes.setdefault(member, granted)
        return quorum.vote_result((self.config.incoming, self.config.outgoing), self.votes)

    def is_singleton(self) -> bool:
        """Whether there is only one voter."""
        return len(self.config.incoming) == 1 and not self.config.outgoing


class _PendingConfig:
    """A mutable copy of a tracker's configuration and progress, to which changes are applied."""

    def __init__(self, tracker: Tracker, last_index: int) -> None:
        config = tracker.config
        self.tracker = tracker
        self.last_index = last_index
        self.incoming, self.outgoing = set(config.incoming), set(config.outgoing)
        self.learners, self.learners_next = set(config.learners), set(config.learners_next)
        self.progress = {member: progress.copy() for member, progress in tracker.progress.items()}

    def apply(self, changes: Iterable[tuple[str, int]]) -> None:
        for op, member in changes:
            if not member:
                continue  # as upstream, a change with member ID 0 is ignored
            if op == "voter":
                self._make_voter(member)
            elif op == "learner":
                self._make_learner(member)
            elif op == "remove":
                self._remove(member)
            elif op != "update":
                raise ValueError(f"unknown change {op!r}, expected voter, learner, remove or update")
        if not self.incoming:
            raise ValueError("removed_all_voters")

    def _make_voter(self, member: int) -> None:
        progress = self.progress.get(member)
        if progress is None:
            self._add(member, learner=False)
            return
        progress.learner = False
        self.learners.discard(member)
        self.learners_next.discard(member)
        self.incoming.add(member)

    def _make_learner(self, member: int) -> None:
        progress = self.progress.get(member)
        if progress is None:
            self._add(member, learner=True)
            return
        if progress.learner:
            return
        self._remove(member)
        self.progress[member] = progress
        if member in self.outgoing:  # it is still an outgoing voter, so it becomes a learner when the joint configuration ends
            self.learners_next.add(member)
        else:
            progress.learner = True
            self.learners.add(member)

    def _remove(self, member: int) -> None:
        if member not in self.progress:
            return
        self.incoming.discard(member)
        self.learners.discard(member)
        self.learners_next.discard(member)
        if member not in self.outgoing:
            del self.progress[member]

    def _add(self, member: int, learner: bool) -> None:
        (self.learners if learner else self.incoming).add(member)
        # Mark it as recently active, so that check-quorum gives a new member time to respond.
        self.progress[member] = self.tracker.new_progress(match=0, next_=max(self.last_index, 1), learner=learner, recently_active=True)

    def finish(self, auto_leave: bool = False) -> tuple[Config, ProgressMap]:
        config = Config(
            frozenset(self.incoming), frozenset(self.outgoing), frozenset(self.learners), frozenset(self.learners_next), auto_leave
        )
        check_config(config, self.progress)
        return config, dict(sorted(self.progress.items()))


def check_config(config: Config, progress: Mapping[int, Progress]) -> None:
    """Assert the invariants of a configuration."""
    voters = config.incoming | config.outgoing
    assert all(member in progress for member in sorted(voters | config.learners | config.learners_next)), "a member has no progress"
    assert config.learners_next <= config.outgoing, "a learner-to-be is not in the outgoing half"
    assert not config.learners & voters, "a learner is also a voter"
    assert all(progress[member].learner for member in sorted(config.learners)), "a learner's progress says voter"
    if not config.joint:
        assert not config.learners_next and not config.auto_leave, "left-overs of a joint configuration"


def simple_change(tracker: Tracker, last_index: int, changes: Iterable[tuple[str, int]]) -> tuple[Config, ProgressMap]:
    """Change at most one voter. Raises ValueError: simple_in_joint, removed_all_voters, too_many_changes."""
    if tracker.config.joint:
        raise ValueError("simple_in_joint")
    pending = _PendingConfig(tracker, last_index)
    pending.apply(changes)
    if len(pending.incoming ^ tracker.config.incoming) > 1:
        raise ValueError("too_many_changes")
    return pending.finish()


def enter_joint(tracker: Tracker, last_index: int, auto_leave: bool, changes: Iterable[tuple[str, int]]) -> tuple[Config, ProgressMap]:
    """Make the voters the outgoing half and change the incoming one. Raises ValueError: already_joint, no_voters, removed_all_voters."""
    if tracker.config.joint:
        raise ValueError("already_joint")
    if not tracker.config.incoming:
        raise ValueError("no_voters")
    pending = _PendingConfig(tracker, last_index)
    pending.outgoing = set(pending.incoming)
    pending.apply(changes)
    return pending.finish(auto_leave)


def leave_joint(tracker: Tracker, last_index: int) -> tuple[Config, ProgressMap]:
    """Drop the outgoing half, and demote the voters that were waiting to become learners. Raises ValueError: not_joint."""
    if not tracker.config.joint:
        raise ValueError("not_joint")
    pending = _PendingConfig(tracker, last_index)
    for member in sorted(pending.learners_next):
        pending.learners.add(member)
        pending.progress[member].learner = True
    pending.learners_next.clear()
    for member in sorted(pending.outgoing):
        if member not in pending.incoming and member not in pending.learners:
            del pending.progress[member]
    pending.outgoing.clear()
    return pending.finish()


def apply_change(tracker: Tracker, last_index: int, change: ConfChange) -> tuple[Config, ProgressMap]:
    """Return the (Config, progress) after a change of any kind. Raises ValueError with the name of the violated rule."""
    if change.leaves_joint():
        return leave_joint(tracker, last_index)
    if change.enters_joint():
        return enter_joint(tracker, last_index, change.leaves_automatically(), change.changes)
    return simple_change(tracker, last_index, change.changes)


def restore(tracker: Tracker, last_index: int, state: ConfState) -> tuple[Config, ProgressMap]:
    """Rebuild the (Config, progress) of a snapshot by applying equivalent changes to an empty configuration."""
    current = tracker.empty()
    incoming = [("voter", member) for member in state.voters]
    incoming += [("learner", member) for member in state.learners]
    incoming += [("learner", member) for member in state.learners_next]
    if not state.voters_outgoing:
        for change in incoming:
            current.config, current.progress = simple_change(current, last_index, [change])
        return current.config, current.progress
    for member in state.voters_outgoing:
        current.config, current.progress = simple_change(current, last_index, [("voter", member)])
    removed = [("remove", member) for member in state.voters_outgoing]
    return enter_joint(current, last_index, state.auto_leave, removed + incoming)
