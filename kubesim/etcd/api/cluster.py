"""The handlers of etcd's Cluster service, which lists and changes the members.

Each handler takes the serving member's API state (``context``), the caller's metadata (``call``) and the decoded request, and returns the
response. Messages are dicts (``Fields``). ``MemberInfo.host`` holds a member's peer URLs, joined by commas.

Upstream: etcd ``server/etcdserver/api/v3rpc/member.go``, ``server.go``.
"""

from collections.abc import Iterable

from kubesim.etcd.api.context import Call, Context
from kubesim.etcd.api.urls import sorted_urls
from kubesim.etcd.members.member_requests import MemberAdd, MemberPromote, MemberRemove, MemberUpdate
from kubesim.etcd.members.membership import MemberInfo
from kubesim.etcd.wire.codec import Fields


def member_message(context: Context, info: MemberInfo) -> Fields:
    return {
        "ID": info.member_id,
        "name": context.listed_name(info.name),
        "peerURLs": info.host.split(","),
        "clientURLs": list(info.client_urls),
        "isLearner": info.is_learner,
    }


def member_messages(context: Context, members: Iterable[MemberInfo]) -> list[Fields]:
    """Return the members as messages, sorted by ID."""
    return [member_message(context, info) for info in sorted(members, key=lambda info: info.member_id)]


def _response(context: Context, **fields: object) -> Fields:
    """Return a response with a header, the given fields, and the current list of members."""
    return {"header": context.header_at(0), **fields, "members": member_messages(context, context.member.members.by_id.values())}


async def add(context: Context, call: Call, message: Fields) -> Fields:
    """Add a member, as a learner or as a voter."""
    urls = sorted_urls(message.get("peerURLs", []))
    context.require_admin(call)
    ids_before = set(context.member.members.by_id)
    peer_urls = ",".join(urls)
    await context.call_service(MemberAdd(peer_urls, message.get("isLearner", False)))
    added = [info for info in context.member.members.by_id.values() if info.host == peer_urls and info.member_id not in ids_before]
    return _response(context, member=member_message(context, added[0]) if added else {})


async def remove(context: Context, call: Call, message: Fields) -> Fields:
    """Remove a member."""
    context.require_admin(call)
    await context.call_service(MemberRemove(message.get("ID", 0)))
    return _response(context)


async def update(context: Context, call: Call, message: Fields) -> Fields:
    """Change the peer addresses of a member."""
    urls = sorted_urls(message.get("peerURLs", []))
    context.require_admin(call)
    await context.call_service(MemberUpdate(message.get("ID", 0), ",".join(urls)))
    return _response(context)


async def list_(context: Context, call: Call, message: Fields) -> Fields:
    """List the members, with the client URLs at which this caller can reach them."""
    caller_url_of = context.caller_urls()
    if message.get("linearizable"):
        await context.read_barrier()
    context.require_user(call)
    response = _response(context)
    for member in response["members"]:
        member["clientURLs"] = [caller_url_of.get(url, url) for url in member["clientURLs"]]
    return response


async def promote(context: Context, call: Call, message: Fields) -> Fields:
    """Promote a learner. The request goes to the leader, which alone knows whether the learner has caught up.

    The response waits until the new voter has applied its promotion, since until then it refuses most calls.
    """
    context.require_admin(call)
    member_id = message.get("ID", 0)
    members = await context.forwarder.send_to_leader(MemberPromote(member_id))
    await context.forwarder.catch_up(member_id)
    return {"header": context.header_at(0), "members": member_messages(context, members)}
