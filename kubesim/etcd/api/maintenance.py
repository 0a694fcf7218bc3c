"""The handlers of etcd's Maintenance service, except for Snapshot, which is in ``snapshot_stream.py``.

Each handler gets a ``context`` (the serving member, its replicated state and its settings), the caller's metadata (``call``) and the gRPC
request as a dict (``message``).

Upstream: etcd ``server/etcdserver/api/v3rpc/maintenance.go``.
"""

import re

from kubesim.etcd.api.context import CLUSTER_VERSION, VERSION, Call, Context
from kubesim.etcd.errors import FAILED_PRECONDITION, EtcdError, Refused
from kubesim.etcd.members.member_requests import MoveLeader
from kubesim.etcd.raft import NONE
from kubesim.etcd.unavailable import UNAVAILABLE
from kubesim.etcd.wire.codec import Fields

DOWNGRADE_VERSION = "3.6"
_VERSION = re.compile(r"(\d+)\.(\d+)(?:\.\d+(?:-[0-9A-Za-z.-]+)?)?")


class BadVersionFormat(EtcdError):
    """The target of a downgrade is not a version."""

    message = "etcdserver: wrong downgrade target version format"


class BadDowngradeVersion(EtcdError):
    """The target of a downgrade is not the previous minor version."""

    message = "etcdserver: invalid downgrade target version"


class DowngradeUnsupported(EtcdError):
    """kubesim has no older data format to downgrade to."""

    code = FAILED_PRECONDITION
    message = "kubesim: a downgrade is not supported: there is no older format of the data"


async def alarm(context: Context, call: Call, message: Fields) -> Fields:
    """List, activate or deactivate alarms."""
    if message.get("action", "GET") == "GET":
        context.require_user(call)
    else:
        context.require_admin(call)
    return context.with_header(await context.propose(call, "alarm", message))


async def status(context: Context, call: Call, message: Fields) -> Fields:
    """Return this member's status."""
    context.require_user(call)
    member, state = context.member, context.state
    raft = member.node.raft
    errors = ["etcdserver: no leader"] if raft.lead == NONE else []
    errors += [f"memberID:{member_id} alarm:{kind}" for kind, member_id in state.alarms.list_active()]
    return {
        "header": context.with_header({})["header"],
        "version": VERSION,
        "dbSize": state.backend.file_bytes,
        "leader": raft.lead,
        "raftIndex": raft.log.committed,
        "raftTerm": raft.term,
        "raftAppliedIndex": member.applied_index,
        "errors": errors,
        "dbSizeInUse": state.backend.used_bytes,
        "isLearner": raft.learner,
        "storageVersion": context.storage_version,
        "dbSizeQuota": context.settings.quota_bytes or -1,  # -1 means that there is no quota
        "downgradeInfo": {},
    }


async def defragment(context: Context, call: Call, message: Fields) -> Fields:
    """Shrink the backend to the size in use."""
    context.require_admin(call)
    try:
        context.member.defragment()
    except OSError as error:
        raise Refused(UNAVAILABLE, f"etcdserver: cannot defragment: {error.strerror}") from None
    return {}


async def hash_(context: Context, call: Call, message: Fields) -> Fields:
    """Hash the whole store."""
    context.require_admin(call)
    header = {"revision": context.state.store.revision}  # writes go on while the hash is computed
    store_hash = await context.run_after_compactions(context.state.hashes.at())
    return context.with_header({"header": header, "hash": store_hash.hash})


async def hash_kv(context: Context, call: Call, message: Fields) -> Fields:
    """Hash all keys up to a revision."""
    context.require_admin(call)
    header = {"revision": context.state.store.revision}  # writes go on while the hash is computed
    kv_hash = await context.run_after_compactions(context.state.hashes.at(message.get("revision", 0)))
    response: Fields = {"hash": kv_hash.hash, "compact_revision": kv_hash.compact_revision, "hash_revision": kv_hash.revision}
    return context.with_header({"header": header, **response})


async def move_leader(context: Context, call: Call, message: Fields) -> Fields:
    """Transfer the leadership."""
    context.require_admin(call)
    target_member_id = message.get("targetID", 0)
    await context.call_service(MoveLeader(target_member_id))
    return {}


async def downgrade(context: Context, call: Call, message: Fields) -> Fields:
    """Handle a downgrade request. VALIDATE checks the target version, ENABLE is always refused, and CANCEL does nothing."""
    context.require_admin(call)
    action = message.get("action", "VALIDATE")
    if action != "CANCEL":
        version_match = _VERSION.fullmatch(message.get("version", ""))
        if version_match is None:
            raise BadVersionFormat
        await context.read_barrier()
        if f"{version_match[1]}.{version_match[2]}" != DOWNGRADE_VERSION:
            raise BadDowngradeVersion
        if action == "ENABLE":
            raise DowngradeUnsupported
    return context.with_header({"version": CLUSTER_VERSION})
