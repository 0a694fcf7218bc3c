"""Elections, locks, alarms, hashes and watch streams of a member's API, without a transport."""

import pytest

from kubesim._core.etcd.backend import RECORD_BYTES
from kubesim._core.store.revision_store import Compacted, FutureRevision
from kubesim.etcd.alarms import CorruptCluster, NoSpace
from kubesim.etcd.api import concurrency
from kubesim.etcd.api.calls import start
from kubesim.etcd.api.context import ApiSettings, Call, Context
from kubesim.etcd.api.server import BY_PATH, unary
from kubesim.etcd.api.watch_stream import WatchStream
from kubesim.etcd.auth import errors
from kubesim.etcd.auth.store import READ, WRITE, AuthStore, Permission
from kubesim.kernel.time import SECOND
from tests.etcd.simulated.test_api import Api

SERVICES = {"Election": "v3electionpb", "Lock": "v3lockpb"}


class Member:
    """The only member of a cluster. ``ask`` returns the answer, or None if the call still waits."""

    def __init__(self, world, **settings):
        self.world = world
        self.api = Api(world, **settings)
        self.context = self.api.contexts[world.leader]
        self.context._configure_new_state()

    def ask(self, method, **message):
        self.api.answers.clear()
        self.api.call(self.world.leader, f"/{SERVICES.get(method.partition('/')[0], 'etcdserverpb')}.{method}", **message)
        self.world.run(0.1)
        answer, error = self.api.answers[0] if self.api.answers else (None, None)
        if error is not None:
            raise error
        return answer

    def alarms(self, **request):
        return [each["alarm"] for each in self.ask("Maintenance/Alarm", **request).get("alarms", ())]


@pytest.fixture
def member(world):
    return Member(world(1))


def test_an_observer_sees_each_value_of_each_leader(member):
    seen = []
    start(concurrency.observe(member.context, Call(), {"name": b"e"}, lambda answer: seen.append(answer["kv"].value)), lambda *_: None)
    with pytest.raises(concurrency.NoElectionLeader):
        member.ask("Election/Leader", name=b"e")
    first = member.ask("Election/Campaign", name=b"e", value=b"a")["leader"]
    assert member.ask("Election/Campaign", name=b"e", value=b"waits") is None
    member.ask("Election/Proclaim", leader=first, value=b"b")
    member.ask("Election/Campaign", name=b"e", value=b"c", lease=first["lease"])
    assert member.ask("Election/Leader", name=b"e")["kv"].value == b"c"
    member.ask("Election/Resign", leader=first)
    assert seen == [b"a", b"b", b"c", b"waits"]
    with pytest.raises(concurrency.NotElected):
        member.ask("Election/Proclaim", leader=first, value=b"late")
    with pytest.raises(concurrency.MissingLeaderKey):
        member.ask("Election/Proclaim", value=b"nobody")


def test_a_lock_goes_to_the_next_in_line(member):
    key = member.ask("Lock/Lock", name=b"l")["key"]
    assert member.ask("Lock/Lock", name=b"l") is None
    member.ask("Lock/Unlock", key=key)
    [next_key] = [answer["key"] for answer, _ in member.api.answers if "key" in answer]
    assert [each.key for each in member.ask("KV/Range", key=b"l/", range_end=b"l0")["kvs"]] == [next_key] != [key]


@pytest.mark.parametrize(
    ("method", "request_"),
    [("KV/Put", {"key": b"a"}), ("Lease/LeaseGrant", {"TTL": 5}), ("KV/Txn", {"success": [{"request_put": {"key": b"a"}}]})],
)
def test_a_full_backend_refuses_growth_until_its_alarm_is_disarmed(member, method, request_):
    backend = member.context.state.backend
    backend.quota_bytes = backend.file_bytes
    with pytest.raises(NoSpace):
        member.ask(method, **request_)
    backend.quota_bytes = 0
    with pytest.raises(NoSpace):
        member.ask(method, **request_)
    assert member.ask("KV/Txn", success=[{"request_delete_range": {"key": b"a"}}])["succeeded"]
    disarm = {"action": "DEACTIVATE", "alarm": "NOSPACE", "memberID": member.context.member.member_id}
    assert (member.alarms(), member.alarms(**disarm), member.alarms(**disarm), member.alarms()) == (["NOSPACE"], ["NOSPACE"], [], [])
    assert member.ask(method, **request_)


def test_a_corrupt_cluster_refuses_even_deletions(member):
    for alarm in ("CORRUPT", "NOSPACE"):
        assert member.alarms(action="ACTIVATE", alarm=alarm, memberID=1) == [alarm]
    assert member.alarms() == ["NOSPACE", "CORRUPT"]
    with pytest.raises(CorruptCluster):
        member.ask("KV/DeleteRange", key=b"a")


def test_a_hash_exists_from_the_compaction_to_the_newest_revision(member):
    for value in (b"1", b"2", b"3"):
        member.ask("KV/Put", key=b"a", value=value)
    member.ask("KV/Compact", revision=3)
    hashes = [member.ask("Maintenance/HashKV", revision=revision)["hash"] for revision in (3, 4, 0)]
    assert hashes[0] != hashes[1] == hashes[2] == member.ask("Maintenance/Hash")["hash"]
    for revision, error in ((2, Compacted), (5, FutureRevision)):
        with pytest.raises(error):
            member.ask("Maintenance/HashKV", revision=revision)


def test_a_nested_transaction_has_a_nested_response(member):
    member.ask("KV/Put", key=b"a", value=b"1")
    [outer] = member.ask("KV/Txn", success=[{"request_txn": {"success": [{"request_range": {"key": b"a"}}]}}])["responses"]
    assert [each.value for each in outer["response_txn"]["responses"][0]["response_range"]["kvs"]] == [b"1"]


def test_a_chosen_watch_id_is_used_once_and_skipped_by_the_server(member):
    messages = []
    stream = WatchStream(member.context, Call(), messages.append)
    for watch_id in (1, 1, 0, 0):
        stream.receive({"create_request": {"key": b"a", "watch_id": watch_id}})
    assert [each["watch_id"] for each in messages] == [1, -1, 0, 2]
    assert messages[1]["cancel_reason"] == "mvcc: duplicate watch ID provided on the WatchStream"


@pytest.mark.parametrize(("starts", "is_told"), [((), False), ((0,), True), ((0, 1), True), ((0, 2), False)])
def test_progress_is_told_only_if_no_watch_starts_in_the_future(member, starts, is_told):
    messages = []
    stream = WatchStream(member.context, Call(), messages.append)
    for revision in starts:
        stream.receive({"create_request": {"key": b"a", "start_revision": revision}})
    member.world.run(1)
    messages.clear()
    stream.receive({"progress_request": {}})
    assert [(each["watch_id"], each["header"]["revision"]) for each in messages] == [(-1, 1)] * is_told


def test_authentication_needs_a_root_that_cannot_then_be_removed():
    auth = AuthStore()
    with pytest.raises(errors.RootUserMissing):
        auth.enable()
    auth.add_user("root", "")
    with pytest.raises(errors.RootRoleMissing):
        auth.enable()
    auth.add_role("root")
    auth.grant_role("root", "root")
    auth.enable()
    for removal in (lambda: auth.revoke_role("root", "root"), lambda: auth.delete_role("root")):
        with pytest.raises(errors.InvalidManagement):
            removal()


def test_a_permission_is_replaced_and_a_deleted_role_leaves_its_users():
    auth = AuthStore()
    auth.add_user("ann", "")
    for role in ("kept", "gone"):
        auth.add_role(role)
        auth.grant_role("ann", role)
    for kind in (READ, WRITE):
        auth.grant_permission("kept", Permission(b"a", b"", kind))
    auth.delete_role("gone")
    assert (auth.roles["kept"], auth.users["ann"].roles) == ([Permission(b"a", b"", WRITE)], ("kept",))
    with pytest.raises(errors.PermissionNotGranted):
        auth.revoke_permission("kept", b"a", b"b")


def test_an_idle_watch_is_told_of_progress_again_and_again(member):
    messages = []
    context = Context(member.context.member, member.context.service, ApiSettings(progress_ns=SECOND), 1)
    context._configure_new_state()
    WatchStream(context, Call(), messages.append).receive({"create_request": {"key": b"a", "progress_notify": True}})
    member.ask("KV/Put", key=b"a")
    member.world.run(3.5)  # the first of three ticks follows an event
    assert [len(each.get("events", ())) for each in messages] == [0, 1, 0, 0]


def test_the_end_of_a_prefix_is_the_next_one():
    assert list(map(concurrency.prefix_end, (b"a/", b"a\xff", b"\xff"))) == [b"a0", b"b", b"\0"]


@pytest.mark.parametrize(
    ("method", "request_"),
    [
        ("Maintenance/Hash", {}),
        ("Maintenance/Alarm", {"action": "ACTIVATE", "alarm": "NOSPACE"}),
        ("KV/Txn", {"success": [{"request_range": {"key": b"a"}}]}),
        ("KV/Txn", {"compare": [{"key": b"a"}]}),
    ],
)
def test_a_user_without_permissions_is_refused(member, method, request_):
    state = member.context.state
    for name in ("root", "ann"):
        state.auth.add_user(name, "")
        state.tokens.add(name, name, member.world.kernel.now_ns)
    state.auth.grant_role("root", "root")
    state.auth.enable()
    errors_seen = []
    for name in ("ann", "root"):
        start(unary(member.context, Call(name), BY_PATH[f"/etcdserverpb.{method}"], request_), lambda _, error: errors_seen.append(error))
        member.world.run(0.1)
    assert list(map(type, errors_seen)) == [errors.PermissionDenied, type(None)]


def test_a_deletion_takes_space_too(member):
    member.ask("KV/Put", key=b"a")
    before = member.context.state.backend.used_bytes
    member.ask("KV/DeleteRange", key=b"a")
    assert member.context.state.backend.used_bytes == before + RECORD_BYTES + len(b"a")


def test_only_a_user_may_revoke_a_lease_without_keys(member):
    lease = member.ask("Lease/LeaseGrant", TTL=60)["ID"]
    auth = member.context.state.auth
    auth.add_user("root", "")
    auth.grant_role("root", "root")
    auth.enable()
    with pytest.raises(errors.UserEmpty):
        member.ask("Lease/LeaseRevoke", ID=lease)
