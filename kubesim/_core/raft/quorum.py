"""Counts Raft votes for simple and joint configurations.

A configuration is (incoming, outgoing), two collections of voter IDs; outgoing is empty except during a joint membership change. Each half
needs its own majority, and an empty half always agrees. Upstream: raft/quorum.
"""

from collections.abc import Collection, Mapping

WON = "won"
LOST = "lost"
PENDING = "pending"

Voters = tuple[Collection[int], Collection[int]]


def majority_size(voter_count: int) -> int:
    """Return the size of a majority: 1 of 1, 2 of 2 or 3, and 3 of 4 or 5."""
    return voter_count // 2 + 1


def majority_vote(voters: Collection[int], votes: Mapping[int, bool]) -> str:
    """Return WON, LOST or PENDING for one set of voters. An empty set counts as WON."""
    if not voters:
        return WON
    granted = sum(1 for voter in voters if votes.get(voter) is True)
    missing = sum(1 for voter in voters if voter not in votes)
    needed = majority_size(len(voters))
    if granted >= needed:
        return WON
    return PENDING if granted + missing >= needed else LOST


def vote_result(voters: Voters, votes: Mapping[int, bool]) -> str:
    """Return WON when both halves are won, LOST when one is lost, else PENDING."""
    incoming = majority_vote(voters[0], votes)
    outgoing = majority_vote(voters[1], votes)
    if incoming == outgoing:
        return incoming
    return LOST if LOST in (incoming, outgoing) else PENDING
