"""The server's side of etcd's RangeStream call, which sends a range in chunks that are all read at one revision.

A chunk is read only when the client has room for it. So a compaction beyond that revision ends a slow stream with an error.

Upstream: etcd ``server/etcdserver/v3_server.go`` (rangeStream), ``api/v3rpc/key.go``.
"""

import sys
from collections.abc import Awaitable, Callable, Iterator

from kubesim._core.etcd.kv_messages import execute_message, request_of
from kubesim._core.etcd.validation import validate
from kubesim.etcd.api.context import Call, Context
from kubesim.etcd.auth.errors import OldAuthRevision
from kubesim.etcd.errors import UNIMPLEMENTED, Refused
from kubesim.etcd.wire.codec import Fields, encode
from kubesim.etcd.wire.schema import MESSAGES

FIRST_CHUNK_KEYS = 10
REVISION_FILTERS = ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision")


async def stream_range(context: Context, call: Call, request: Fields, send: Callable[[Fields], Awaitable[None]]) -> None:
    """Send the chunks of a range. They share one read barrier, and are thus one read in a quorum's history."""
    _validate(request)
    if not request.get("serializable"):
        await context.read_barrier()
    context.check_permissions(call, "range", request)
    auth_revision = context.caller(call).revision
    for chunk in _chunks(context, request):
        await send({"range_response": chunk})
    if auth_revision not in (0, context.state.auth.revision):  # an anonymous caller has 0
        raise OldAuthRevision


def _validate(request: Fields) -> None:
    validate(request_of("range", request))
    order = request.get("sort_order", "NONE")
    if order != "NONE" and (order, request.get("sort_target", "KEY")) != ("ASCEND", "KEY"):
        raise Refused(UNIMPLEMENTED, "RangeStream does not support custom sort orders")
    if any(request.get(name) for name in REVISION_FILTERS):
        raise Refused(UNIMPLEMENTED, "RangeStream does not support revision filters")


def _chunks(context: Context, request: Fields) -> Iterator[Fields]:
    """Only the last chunk has the header, ``more`` and ``count``."""
    store_revision = context.state.store.revision
    keys_max = request.get("limit") or sys.maxsize  # a negative limit gives one chunk of all keys
    revision = max(request.get("revision", 0), 0) or store_revision
    request = {**request, "revision": revision, "limit": min(FIRST_CHUNK_KEYS, keys_max)}
    sent_count = 0
    while (chunk := execute_message(context.state, "range", request))["more"]:
        kvs = chunk["kvs"]
        request["key"] = (kvs[-1]["key"] if request.get("keys_only") else kvs[-1].key) + b"\0"
        if sent_count + len(kvs) == keys_max:
            chunk["count"] = len(kvs) + execute_message(context.state, "range", {**request, "count_only": True})["count"]
            break
        yield {"kvs": kvs}
        sent_count += len(kvs)
        request["limit"] = min(_next_limit(chunk, context.settings.request_bytes_max), keys_max - sent_count)
    yield {**chunk, "header": context.header_at(store_revision), "count": sent_count + chunk["count"]}


def _next_limit(chunk: Fields, target_bytes: int) -> int:
    """Double the number of keys after a chunk below half of the target, and halve it after one above twice the target."""
    key_count = len(chunk["kvs"])
    size_bytes = len(encode(MESSAGES["RangeResponse"], {**chunk, "count": key_count + 1}))  # etcd counts no further for a chunk
    if size_bytes < target_bytes // 2:
        return 2 * key_count
    return max(key_count // 2, 1) if size_bytes > 2 * target_bytes else key_count
