"""The handlers of etcd's KV service. Each takes a request message as a dict (``Fields``) and returns the response message.

Reads are executed on this member. Writes are validated here, proposed to Raft, and executed by ``replicated.py`` once they are committed.
``records`` converts between messages and named tuples. A proposal has its named tuple under the key ``PARSED_REQUEST_KEY``, to save parsing
it again.

Upstream: etcd ``server/etcdserver/api/v3rpc/key.go``, ``quota.go``, ``v3_server.go``.
"""

from kubesim._core.etcd.backend import quota_cost
from kubesim.etcd import kv
from kubesim.etcd.alarms import NOSPACE, NoSpace
from kubesim.etcd.api.context import Call, Context
from kubesim.etcd.auth import rules
from kubesim.etcd.auth.errors import OldAuthRevision
from kubesim.etcd.replicated import PARSED_REQUEST_KEY
from kubesim.etcd.sliced_work import one_step
from kubesim.etcd.txn import Operation, TxnRequest, check_txn, execute_txn
from kubesim.etcd.wire import records
from kubesim.etcd.wire.codec import Fields


def fits_quota(context: Context, kind: str, message: Fields) -> bool:
    """Whether the backend stays within its storage quota after a request of this ``kind``, such as "put" or "txn"."""
    return context.state.backend.fits_quota(quota_cost(kind, message))


async def raise_no_space(context: Context, call: Call) -> None:
    """Raise NoSpace, after activating this member's NOSPACE alarm if it is not active yet."""
    member_id = context.member.member_id
    if (NOSPACE, member_id) not in context.state.alarms.active:
        await context.propose(call, "alarm", {"action": "ACTIVATE", "alarm": NOSPACE, "memberID": member_id}, as_user=False)
    raise NoSpace


async def range_(context: Context, call: Call, message: Fields) -> Fields:
    """Read a range of keys. Unless the read is serializable, first wait until this member is up to date (Raft's ReadIndex)."""
    request = records.range_record(message)
    kv.check_range(request)
    if not message.get("serializable"):
        await context.read_barrier()
    state = context.state
    if state.auth.enabled:
        rules.check_range(state.auth, context.caller(call), message)
    return context.with_header(records.range_message(kv.execute_range(state, request), message))


async def put(context: Context, call: Call, message: Fields) -> Fields:
    """Write a key."""
    if not fits_quota(context, "put", message):
        await raise_no_space(context, call)
    request = records.put_record(message)
    kv.check_put(request)
    return context.with_header(await context.propose(call, "put", {**message, PARSED_REQUEST_KEY: request}))


async def delete_range(context: Context, call: Call, message: Fields) -> Fields:
    """Delete a range."""
    kv.check_delete(records.delete_record(message))
    return context.with_header(await context.propose(call, "delete_range", message))


async def txn(context: Context, call: Call, message: Fields) -> Fields:
    """Execute a transaction; one that only reads does not go through the log."""
    if not fits_quota(context, "txn", message):
        await raise_no_space(context, call)
    request = records.txn_record(message)
    check_txn(request, context.settings.operations_max)
    if not _is_read_only(request):
        return context.with_header(await context.propose(call, "txn", {**message, PARSED_REQUEST_KEY: request}))
    if not _is_serializable(message):
        await context.read_barrier()
    state = context.state
    caller = context.caller(call)
    rules.check_txn(state.auth, state.leases, caller, message)
    response = records.txn_message(execute_txn(state, request), message)
    if caller.revision and caller.revision != state.auth.revision:  # users or roles have changed since the caller was authenticated
        raise OldAuthRevision
    return context.with_header(response)


def _is_read_only(request: TxnRequest) -> bool:
    return all(_is_read(operation) for operation in request.success + request.failure)


def _is_read(operation: Operation) -> bool:
    return isinstance(operation, kv.RangeRequest) or (isinstance(operation, TxnRequest) and _is_read_only(operation))


def _is_serializable(message: Fields) -> bool:
    """Whether every range request of a read-only transaction is serializable."""
    for branch in ("success", "failure"):
        for operation in message.get(branch, ()):
            nested = operation.get("request_txn")
            is_serializable = _is_serializable(nested) if nested is not None else operation["request_range"].get("serializable")
            if not is_serializable:
                return False
    return True


async def compact(context: Context, call: Call, message: Fields) -> Fields:
    """Compact the store. The compaction always finishes before the response is sent, as if ``physical`` were set."""
    context.require_admin(call)
    response = await context.propose(call, "compaction", message)
    await context.run_after_compactions(one_step())
    return context.with_header(response)
