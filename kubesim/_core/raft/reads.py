"""The pending linearizable reads of a Raft leader (the ReadIndex protocol).

For each read, the leader records its commit index and sends heartbeats to confirm that it is still the leader. A read is identified by its
*context*, an opaque value that the heartbeats and their responses carry. Upstream: raft/read_only.go.
"""

from typing import Any

from kubesim._core.raft.messages import Message


class PendingRead:
    """One read that waits for its quorum."""

    __slots__ = ("acks", "index", "request")

    def __init__(self, request: Message, index: int) -> None:
        self.request = request
        self.index = index  # the leader's commit index when the request arrived
        self.acks: set[int] = set()  # the IDs of the members that have confirmed the leadership


class ReadOnly:
    """The pending reads, in order. Confirming one also confirms all earlier ones."""

    __slots__ = ("pending",)

    def __init__(self) -> None:
        self.pending: dict[Any, PendingRead] = {}  # by context, in order of arrival

    def add(self, index: int, request: Message) -> None:
        """Add a read at commit index ``index``. The data of the request's only entry is its context."""
        self.pending.setdefault(request.entries[0].data, PendingRead(request, index))

    def acknowledge(self, member: int, context: Any) -> set[int]:
        """Record a heartbeat response, and return the members that have confirmed this read."""
        read = self.pending.get(context)
        if read is None:
            return set()
        read.acks.add(member)
        return read.acks

    def advance(self, context: Any) -> list[PendingRead]:
        """Remove and return the read with this context and all earlier reads."""
        if context not in self.pending:
            return []
        done = []
        for key in list(self.pending):
            done.append(self.pending.pop(key))
            if key == context:
                break
        return done

    def last_context(self) -> Any:
        """The context of the newest read, or None."""
        return next(reversed(self.pending)) if self.pending else None
