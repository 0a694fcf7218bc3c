"""The handlers of etcd's Lease service. Each takes a request message as a dict (``Fields``) and returns the response message.

``context`` gives access to the etcd member, and ``call`` is the RPC with its caller's credentials. ``context.propose`` replicates a write
through Raft. ``context.call_service`` passes a request to the member and returns the result.

Upstream: etcd ``server/etcdserver/api/v3rpc/lease.go``, ``v3_server.go``.
"""

from kubesim._core.etcd.backend import quota_cost
from kubesim.etcd.api.calls import Future
from kubesim.etcd.api.context import Call, Context
from kubesim.etcd.auth import rules
from kubesim.etcd.auth.errors import OldAuthRevision
from kubesim.etcd.auth.store import READ
from kubesim.etcd.requests import TimeToLive
from kubesim.etcd.wire.codec import Fields


async def grant(context: Context, call: Call, message: Fields) -> Fields:
    """Grant a lease. For an ID of 0 the server chooses one."""
    if not context.state.backend.fits_quota(quota_cost("lease_grant", message)):
        refusal = Future()
        context.refuse_for_space(refusal.resolve)
        await refusal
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
    auth_revision = auth.revision
    if wants_keys:
        rules.check_lease_keys(auth, context.state.leases, context.caller(call), READ, lease)
    remaining_ttl, granted_ttl, keys = await context.call_service(TimeToLive(lease))
    if wants_keys and context.state.auth.revision != auth_revision:
        raise OldAuthRevision  # users or roles changed during the wait, so the permission check above may be out of date
    response: Fields = {"header": {}, "ID": lease, "TTL": remaining_ttl, "grantedTTL": granted_ttl}
    if wants_keys:
        response["keys"] = keys
    return context.with_header(response)


async def leases(context: Context, call: Call, message: Fields) -> Fields:
    """List all leases, in the order of their deadlines."""
    context.require_user(call)
    state = context.state
    lease_ids = state.leases.ids_by_deadline()
    caller = context.caller(call)
    for lease in lease_ids:
        rules.check_lease_keys(state.auth, state.leases, caller, READ, lease)
    return context.with_header({"leases": [{"ID": lease} for lease in lease_ids]})
