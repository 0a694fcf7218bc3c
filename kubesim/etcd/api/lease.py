"""The Lease service. Upstream: etcd ``server/etcdserver/api/v3rpc/lease.go``, ``v3_server.go``."""

from kubesim.etcd.api.context import Call, Context
from kubesim.etcd.api.kv import has_room, refuse_for_space
from kubesim.etcd.auth import rules
from kubesim.etcd.auth.errors import OldAuthRevision
from kubesim.etcd.auth.store import READ, WRITE
from kubesim.etcd.wire.codec import Fields


async def grant(context: Context, call: Call, message: Fields) -> Fields:
    """Grant a lease. For an ID of 0 the server chooses one."""
    if not has_room(context, "lease_grant", message):
        await refuse_for_space(context, call)
    context.require_user(call)
    if not message.get("ID"):
        message = {**message, "ID": context.service.free_lease_id()}
    return context.with_header(await context.propose(call, "lease_grant", message))


async def revoke(context: Context, call: Call, message: Fields) -> Fields:
    """Revoke a lease and delete its keys."""
    context.require_user(call)
    return context.with_header(await context.propose(call, "lease_revoke", message))


async def time_to_live(context: Context, call: Call, message: Fields) -> Fields:
    """Return a lease's remaining TTL, which only the leader knows, and on request its keys."""
    context.require_user(call)
    lease = message.get("ID", 0)
    wants_keys = message.get("keys", False)
    auth = context.state.auth
    revision = auth.revision
    if wants_keys:
        rules.check_lease_keys(auth, context.state.leases, context.caller(call), READ, lease)
    seconds, granted, keys = await context.ask(("time_to_live", lease))
    if wants_keys and context.state.auth.revision != revision:
        raise OldAuthRevision
    answer: Fields = {"header": {}, "ID": lease, "TTL": seconds, "grantedTTL": granted}
    if wants_keys:
        answer["keys"] = keys
    return context.with_header(answer)


async def leases(context: Context, call: Call, message: Fields) -> Fields:
    """List all leases, in the order of their deadlines."""
    context.require_user(call)
    state = context.state
    listed = state.leases.listed()
    caller = context.caller(call)
    for lease in listed:
        rules.check_lease_keys(state.auth, state.leases, caller, READ, lease)
    return context.with_header({"leases": [{"ID": lease} for lease in listed]})


async def keep_alive(context: Context, call: Call, message: Fields) -> Fields:
    """Renew a lease; the user must be allowed to write all its keys. A TTL of 0 in the response means that it does not exist."""
    context.require_user(call)
    lease, state = message.get("ID", 0), context.state
    rules.check_lease_keys(state.auth, state.leases, context.caller(call), WRITE, lease)
    header = context.with_header({})["header"]
    return {"header": header, "ID": lease, "TTL": await context.ask(("keep_alive", lease))}
