"""Scenes: short sequences of related operations and faults, which the generator of randomized etcd tests inserts as a whole.

Independent random steps seldom produce the situations that known bugs needed, such as a vote while a disk hangs, or a watch from the
revision of a compacted delete. Each scene makes one class of such situations frequent, and asserts nothing itself.

A step is written ``Step(kind, target, key, wait afterwards)``, and ``actions.py`` implements the kinds.

- For a fault, ``target`` 0 is the leader and n is the n-th member. For "restart" and "resume", 0 means all members. For a client
  operation, 0 is the client that connects to all members, and n is the client of the n-th member alone.
- For a fault, ``key`` is the severity, and for a client operation it selects an etcd key. There are exceptions: "compact" and
  "read_and_put" go back ``key`` revisions, and "watch" starts ``key - WATCH_FROM_CURRENT`` revisions back.
- A step that needs no target or no key gets 0 for it.
- "freeze" pauses and isolates a member, "minority" cuts off the leader together with the target, and "mend" heals the network. The
  "_everywhere" operations go through all clients at once, and the "_if" operations compare the key's mod revision.

``stream`` is a random number generator. ``stream.below(n)`` returns an integer from 0 to n - 1, so ``if stream.below(2)`` is a coin toss.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from tests.etcd.schedules.schedules import Step

if TYPE_CHECKING:
    from kubesim._core.kernel.random import Stream

NO_WAIT, MS_1, MS_20, MS_150, MS_400, MS_1000, MS_2500 = range(7)  # indexes into schedules.STEP_WAITS_NS; MS_1000 is an election timeout
TARGET_COUNT = 6  # a random ``target`` is less than this
KEY_COUNT = 8  # a random ``key`` is less than this
WATCH_FROM_CURRENT = 2  # the ``key`` of a "watch" that starts 0 revisions back


def _tombstone(stream: Stream) -> Iterator[Step]:
    """A compaction at or near the newest delete, watches that start there, and a restart from the compacted state."""
    key, client = stream.below(KEY_COUNT), stream.below(TARGET_COUNT)
    if stream.below(2):
        yield Step("watch", stream.below(TARGET_COUNT), WATCH_FROM_CURRENT + stream.below(3), MS_1)
    yield Step("put", client, key, MS_20)
    yield Step("delete_if", client, key, MS_20)
    yield Step("compact", client, stream.below(2), stream.choice((NO_WAIT, MS_20)))
    if stream.below(2):
        yield Step("read_and_put", stream.below(TARGET_COUNT), 1 + stream.below(4), MS_20)
    yield Step("watch", stream.below(TARGET_COUNT), WATCH_FROM_CURRENT + stream.below(2), MS_1)
    if stream.below(2):
        yield Step(stream.choice(("kill", "power_off")), stream.below(TARGET_COUNT), 0, MS_20)
        yield Step("restart", 0, 0, MS_150)


def _lease_renewal(stream: Stream) -> Iterator[Step]:
    """A lease with two keys, which may be renewed while the leader is paused, cut off or replaced."""
    lease = 2 * stream.below(4)  # in these steps, the lowest bit of ``key`` selects one of two keys, and the other bits select the lease
    yield Step("grant", 0, stream.below(KEY_COUNT), MS_150)
    yield Step("put_leased", 0, lease, MS_1)
    yield Step("put_leased", 0, lease + 1, MS_1)
    if stream.below(2):
        yield Step(stream.choice(("freeze", "pause", "stall_disk", "isolate", "move_leader")), 0, stream.below(KEY_COUNT), MS_1000)
        for _ in range(1 + stream.below(4)):
            yield Step("keep_alive", stream.below(TARGET_COUNT), lease, MS_1000)
        yield Step("resume", 0, 0, NO_WAIT)
        yield Step("mend", 0, 0, MS_150)


def _minority(stream: Stream) -> Iterator[Step]:
    """The leader is cut off with a minority while both sides get requests. A disk may hang through the election."""
    other = 1 + stream.below(TARGET_COUNT - 1)
    if stream.below(2):
        yield Step("stall_disk", other, 4 + stream.below(4), NO_WAIT)
    yield Step(stream.choice(("minority", "minority", "isolate", "freeze")), other if stream.below(3) else 0, 0, NO_WAIT)
    request_kind = stream.choice(("put_everywhere", "get_everywhere"))
    yield Step(request_kind, 0, stream.below(3), stream.choice((MS_150, MS_2500)))
    yield Step("wait", 0, 0, stream.choice((MS_1000, MS_2500)))
    yield Step("put_everywhere", 0, stream.below(3), MS_20)
    yield Step("get_everywhere", 0, stream.below(3), MS_20)
    yield Step("resume", 0, 0, NO_WAIT)
    yield Step("mend", 0, 0, stream.choice((MS_150, MS_1000)))


def _power_cut(stream: Stream) -> Iterator[Step]:
    """All members lose power and their commit index. Clients then read while links are lossy and most disks are slow."""
    key = stream.below(3)
    fast_member = stream.below(TARGET_COUNT)
    disk_slowness = 1 + stream.below(3)
    link_badness = stream.below(3)
    yield Step("put", stream.below(TARGET_COUNT), key, stream.choice((MS_150, MS_1000)))
    for member in range(1, TARGET_COUNT):
        if member != fast_member:
            yield Step("slow_disk", member, disk_slowness, NO_WAIT)
    if link_badness:
        yield Step("bad_links", 0, link_badness, NO_WAIT)
    yield Step("crash_all", 0, 0, stream.choice((NO_WAIT, MS_1000)))
    for _ in range(6 + stream.below(8)):
        yield Step("get_everywhere", 0, key, stream.choice((MS_20, MS_150, MS_150, MS_400)))
    if link_badness:
        yield Step("bad_links", 0, 0, MS_150)


def _killed_in_flight(stream: Stream) -> Iterator[Step]:
    """Members die with writes in flight, which may still commit while the clients turn to other members."""
    disk_slowness = stream.below(3)
    for member in range(1, TARGET_COUNT):
        yield Step("slow_disk", member, disk_slowness, NO_WAIT)
    for _ in range(1 + stream.below(3)):
        for _ in range(1 + stream.below(3)):
            write_kind = stream.choice(("put", "put", "put_if", "put_pair"))
            yield Step(write_kind, 0, stream.below(KEY_COUNT), stream.choice((NO_WAIT, NO_WAIT, MS_1)))
        yield Step("wait", 0, 0, stream.choice((NO_WAIT, MS_1, MS_1, MS_20)))
        yield Step(stream.choice(("kill", "kill", "power_off")), stream.below(TARGET_COUNT), 0, stream.choice((MS_1, MS_20, MS_150)))
        yield Step("get_everywhere", 0, stream.below(3), stream.choice((MS_150, MS_400)))
    yield Step("restart", 0, 0, stream.choice((MS_150, MS_1000)))


def lagging_member(stream: Stream) -> Iterator[Step]:
    """A member with an open watch falls so far behind that it needs a snapshot. Some of what it missed may be compacted."""
    member = 1 + stream.below(TARGET_COUNT - 1)
    yield Step("watch", member, stream.below(KEY_COUNT), MS_1)
    yield Step(stream.choice(("isolate", "kill", "power_off", "pause")), member, 0, NO_WAIT)
    for _ in range(4 + stream.below(12)):
        yield Step(stream.choice(("put", "put", "put_pair", "delete_if", "put_leased")), 0, stream.below(KEY_COUNT), MS_1)
    if stream.below(2):
        yield Step("compact", 0, stream.below(3), MS_20)
    yield Step("restart", 0, 0, NO_WAIT)
    yield Step("resume", 0, 0, NO_WAIT)
    yield Step("mend", 0, 0, MS_150)


SCENES: tuple[Callable[[Stream], Iterator[Step]], ...] = (
    _tombstone,
    _lease_renewal,
    _minority,
    _power_cut,
    _killed_in_flight,
    lagging_member,
)
