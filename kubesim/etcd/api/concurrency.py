"""The handlers of etcd's Lock and Election services.

Each contender puts a key with its lease under a common prefix. The contender with the oldest key holds the lock, or leads the election. A
handler takes the member's API state (``context``), the caller's metadata (``call``) and the request as a dict (``Fields``).

Upstream: etcd ``server/etcdserver/api/v3lock``, ``v3election``, ``client/v3/concurrency``.
"""

from collections.abc import Callable

from kubesim._core.store.records import KeyValue
from kubesim.etcd.api import kv
from kubesim.etcd.api import lease as leases
from kubesim.etcd.api.calls import Future, start
from kubesim.etcd.api.context import Call, Context
from kubesim.etcd.errors import EtcdError
from kubesim.etcd.unavailable import UNKNOWN
from kubesim.etcd.wire.codec import Fields

SESSION_TTL_SECONDS = 60  # the TTL of the lease that is granted for a contender without one


class SessionExpired(EtcdError):
    """The lease expired while the call waited for the lock."""

    code = UNKNOWN
    message = "mutex: session is expired"


class NotElected(EtcdError):
    """The caller is not, or no longer, the leader."""

    code = UNKNOWN
    message = "election: not leader"


class NoElectionLeader(EtcdError):
    """The election has no candidate."""

    code = UNKNOWN
    message = "election: no leader"


class MissingLeaderKey(EtcdError):
    """The request has no leader key."""

    message = '"leader" field must be provided'


def prefix_end(prefix: bytes) -> bytes:
    """Return the end of the range of all keys with a prefix."""
    stripped = prefix.rstrip(b"\xff")
    return stripped[:-1] + bytes((stripped[-1] + 1,)) if stripped else b"\0"


async def lock(context: Context, call: Call, message: Fields) -> Fields:
    """Wait for a lock and return the key that holds it."""
    prefix = message.get("name", b"") + b"/"
    record, _ = await _enqueue(context, call, prefix, message.get("lease", 0), value=b"")
    await _wait_for_turn(context, call, prefix, record)
    reread = await kv.range_(context, call, {"key": record.key})
    if not reread["kvs"]:
        raise SessionExpired
    return {"header": reread["header"], "key": record.key}


async def unlock(context: Context, call: Call, message: Fields) -> Fields:
    """Release a lock."""
    response = await kv.delete_range(context, call, {"key": message.get("key", b"")})
    return {"header": response["header"]}


async def _enqueue(context: Context, call: Call, prefix: bytes, lease: int, value: bytes) -> tuple[KeyValue, Fields]:
    """Put the lease's key under the prefix, unless it exists. Return its key-value and a response header."""
    if not lease:
        lease = (await leases.grant(context, call, {"TTL": SESSION_TTL_SECONDS}))["ID"]
    key = prefix + b"%x" % lease
    txn = {
        "compare": [{"key": key, "target": "CREATE", "create_revision": 0}],
        "success": [{"request_put": {"key": key, "value": value, "lease": lease}}, {"request_range": {"key": key}}],
        "failure": [{"request_range": {"key": key}}],
    }
    response = await kv.txn(context, call, txn)
    return response["responses"][-1]["response_range"]["kvs"][0], response["header"]


async def _wait_for_turn(context: Context, call: Call, prefix: bytes, record: KeyValue) -> None:
    """Wait until no key under the prefix is older than ``record``. If the call is cancelled, delete that key."""
    try:
        await _wait_for_older_keys(context, call, prefix, record.create_revision - 1)
    except GeneratorExit:
        own = {"leader": {"key": record.key, "rev": record.create_revision}}
        start(resign(context, call, own), lambda response, error: None)
        raise


async def _wait_for_older_keys(context: Context, call: Call, prefix: bytes, create_revision_max: int) -> None:
    """Wait until no key under the prefix was created at or before this revision."""
    predecessor_request: Fields = {
        "key": prefix,
        "range_end": prefix_end(prefix),
        "sort_target": "CREATE",
        "sort_order": "DESCEND",
        "limit": 1,
        "max_create_revision": create_revision_max,
    }
    while True:
        response = await kv.range_(context, call, predecessor_request)
        if not response["kvs"]:
            return
        await _wait_for_deletion(context, response["kvs"][0].key, response["header"]["revision"])


async def _wait_for_deletion(context: Context, key: bytes, revision: int) -> None:
    """Wait until a key that existed at this revision is deleted."""
    while True:
        await _wait_for_change(context, key, range_end=None, revision=revision)
        record = context.state.store.get(key)
        if record is None:
            return
        revision = context.state.store.revision


async def _wait_for_change(context: Context, key: bytes, range_end: bytes | None, revision: int) -> None:
    """Wait until a range changes after this revision, or a snapshot replaces the member's state."""
    changed = Future()
    watcher = context.hub.watch(key, range_end, revision + 1, changed.resolve)  # the hub manages the member's watches
    context.on_state[changed.resolve] = None  # these callbacks run when a start or a snapshot has replaced the state
    try:
        await changed
    finally:
        watcher.cancel()
        del context.on_state[changed.resolve]


# -- elections


async def campaign(context: Context, call: Call, message: Fields) -> Fields:
    """Wait until the caller leads the election, with the value that it proclaims.

    Unlike ``lock``, and as in etcd, this does not read its key again. So it succeeds even if its lease has ended while it waited.
    """
    name, value = message.get("name", b""), message.get("value", b"")
    record, header = await _enqueue(context, call, name + b"/", message.get("lease", 0), value)
    own = {"name": name, "key": record.key, "rev": record.create_revision, "lease": record.lease}
    if record.value != value:  # the lease has campaigned before
        await proclaim(context, call, {"leader": own, "value": value})
    await _wait_for_turn(context, call, name + b"/", record)
    return {"header": header, "leader": own}


async def proclaim(context: Context, call: Call, message: Fields) -> Fields:
    """Change the value that the leader has proclaimed."""
    leader = _leader_of(message)
    put = {"key": leader.get("key", b""), "value": message.get("value", b""), "lease": leader.get("lease", 0)}
    return await _execute_if_leader(context, call, leader, {"request_put": put}, must_lead=True)


async def resign(context: Context, call: Call, message: Fields) -> Fields:
    """Give up the leadership. Does nothing if the caller is not the leader."""
    leader = _leader_of(message)
    return await _execute_if_leader(context, call, leader, {"request_delete_range": {"key": leader.get("key", b"")}}, must_lead=False)


async def _execute_if_leader(context: Context, call: Call, leader: Fields, operation: Fields, must_lead: bool) -> Fields:
    """Execute an operation if the leader key still exists. If it does not and ``must_lead`` is set, raise NotElected."""
    compare = {"key": leader.get("key", b""), "target": "CREATE", "create_revision": leader.get("rev", 0)}
    response = await kv.txn(context, call, {"compare": [compare], "success": [operation]})
    if must_lead and not response["succeeded"]:
        raise NotElected
    return {"header": response["header"]}


def _leader_of(message: Fields) -> Fields:
    leader = message.get("leader")
    if leader is None:
        raise MissingLeaderKey
    return leader


def _oldest_key_request(name: bytes) -> Fields:
    prefix = name + b"/"
    return {"key": prefix, "range_end": prefix_end(prefix), "sort_target": "CREATE", "sort_order": "ASCEND", "limit": 1}


async def leader(context: Context, call: Call, message: Fields) -> Fields:
    """Return the leader's key."""
    response = await kv.range_(context, call, _oldest_key_request(message.get("name", b"")))
    if not response["kvs"]:
        raise NoElectionLeader
    return {"header": response["header"], "kv": response["kvs"][0]}


async def observe(context: Context, call: Call, message: Fields, send: Callable[[Fields], object]) -> None:
    """Send the leader's key whenever it changes, until the call is cancelled."""
    name = message.get("name", b"")
    prefix = name + b"/"
    sent_revision = 0
    while True:
        response = await kv.range_(context, call, _oldest_key_request(name))
        header = response["header"]
        if response["kvs"] and response["kvs"][0].mod_revision != sent_revision:  # a new leader's key may be older
            sent_revision = response["kvs"][0].mod_revision
            send({"header": header, "kv": response["kvs"][0]})
        await _wait_for_change(context, prefix, prefix_end(prefix), header["revision"])
