"""The API of the members of a simulated cluster: what one member says after another has answered, or has gone."""

from typing import Any

import pytest

from kubesim.etcd.api.calls import start
from kubesim.etcd.api.context import ApiSettings, Call, Context
from kubesim.etcd.api.lease_stream import LeaseStream
from kubesim.etcd.api.server import BY_PATH, unary
from kubesim.etcd.api.watch_stream import WatchStream
from kubesim.etcd.auth.errors import InvalidToken, PasswordTooLong, PermissionDenied, UserEmpty
from kubesim.etcd.auth.store import WRITE, Permission
from kubesim.kernel.time import MILLISECOND, SECOND


class Api:
    """The API of every member; ``answers`` are what calls have come to."""

    def __init__(self, world: Any, **settings: Any) -> None:
        machines = world.cluster.machines
        self.contexts = {host: Context(machine.member, machine.service, ApiSettings(**settings), 1) for host, machine in machines.items()}
        self.answers: list[tuple[Any, Exception | None]] = []

    def call(self, host: str, path: str, **message: Any) -> None:
        start(unary(self.contexts[host], Call(), BY_PATH[path], message), lambda answer, error: self.answers.append((answer, error)))


def test_who_was_promoted_serves_when_that_is_answered(world) -> None:
    """Also when the new voter is slow to hear of it: a client goes on there at once."""
    w = world(3)
    members = w.ask("member_add", "etcd-4", True)
    new = next(member for member in members if member.host == "etcd-4")
    w.cluster.add_member(new.member_id, "etcd-4", members)
    w.run(2)
    api = Api(w)
    w.cluster.pause("etcd-4")
    w.kernel.after(300 * MILLISECOND, w.cluster.resume, "etcd-4")
    api.call(w.followers[0], "/etcdserverpb.Cluster/MemberPromote", ID=new.member_id)
    while not api.answers:
        w.run(0.001)
    api.call("etcd-4", "/etcdserverpb.Cluster/MemberList", linearizable=True)
    w.run(1)
    assert [error for _, error in api.answers] == [None, None]
    assert not any(member["isLearner"] for member in api.answers[1][0]["members"])


def test_a_watch_keeps_its_state_when_the_store_is_replaced(world) -> None:
    """A watch that keeps receiving events gets no progress notification."""
    w = world(1)
    machine = w.cluster.machines[w.leader]
    context = Context(machine.member, machine.service, ApiSettings(progress_ns=SECOND), 1)
    context._configure_new_state()
    messages = []
    WatchStream(context, Call(), messages.append).receive({"create_request": {"key": b"a", "progress_notify": True}})
    context._configure_new_state()
    for _ in range(20):
        w.ask("put", b"a", b"1")
        w.run(0.2)
    assert [len(message.get("events", ())) for message in messages] == [0, *[1] * 20]


def test_an_empty_range_is_refused_before_a_watch_gets_its_id(world) -> None:
    w = world(1)
    machine, messages = w.cluster.machines[w.leader], []
    context = Context(machine.member, machine.service, ApiSettings(), 1)
    context._configure_new_state()
    stream = WatchStream(context, Call(), messages.append)
    for end in (b"a", b"b", b"c"):
        stream.receive({"create_request": {"key": b"b", "range_end": end}})
    assert [message["watch_id"] for message in messages] == [-1, -1, 0]


def test_a_read_outlives_the_leader_that_was_asked(world) -> None:
    w = world(3)
    api, reader = Api(w), w.followers[0]
    w.cluster.kill(w.leader)
    api.call(reader, "/etcdserverpb.KV/Range", key=b"a")
    w.run(5)
    ((answer, error),) = api.answers
    assert error is None and answer["header"]["revision"] == 1


@pytest.mark.parametrize(
    ("token", "lease_id", "expected"),
    [
        ("ann's", 1, 60),
        ("ann's", 2, PermissionDenied),  # it holds a key that she may not write
        ("ann's", 3, 0),  # there is no such lease
        ("root's", 2, 60),
        ("nobody's", 1, InvalidToken),
        (None, 1, UserEmpty),
    ],
)
def test_a_lease_is_renewed_for_who_may_write_its_keys(world, token: str | None, lease_id: int, expected: Any) -> None:
    w = world(1)
    context = Api(w).contexts[w.leader]
    state, now_ns = context.state, w.kernel.now_ns
    for number, key in ((1, b"hers"), (2, b"secret")):
        state.leases.grant(number, 60, now_ns)
        state.put(key, b"", number)
    for name in ("root", "ann"):
        state.auth.add_user(name, "")
        state.auth.add_role(name)
        state.auth.grant_role(name, name)
        state.tokens.add(f"{name}'s", name, now_ns)
    state.auth.grant_permission("ann", Permission(b"hers", b"", WRITE))
    state.auth.enable()
    answers: list[Any] = []
    LeaseStream(context, Call(token), lambda answer: answers.append(answer["TTL"]), answers.append).receive({"ID": lease_id})
    w.run(0.1)
    (found,) = answers
    assert (type(found) if isinstance(found, Exception) else found) == expected


@pytest.mark.slow
@pytest.mark.parametrize("path", ["UserAdd", "UserChangePassword"])
def test_a_password_has_72_bytes_at_most(world, path: str) -> None:
    w = world(1)
    api = Api(w)
    api.call(w.leader, "/etcdserverpb.Auth/UserAdd", name="ann", password="x" * 72)
    w.run(0.1)
    api.call(w.leader, f"/etcdserverpb.Auth/{path}", name="ann", password="é" * 36 + "x")
    assert [type(error) for _, error in api.answers] == [type(None), PasswordTooLong]
