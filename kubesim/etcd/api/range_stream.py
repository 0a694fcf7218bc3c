"""The server's side of etcd's RangeStream call, which sends a range in chunks that are all read at one revision.

Each chunk is read from the store only after flow control has let the previous one through. If that revision is compacted in the meantime,
the stream ends with an error.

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

FIRST_CHUNK_KEY_COUNT = 10  # as in etcd; ``_next_limit`` sizes the later chunks
REVISION_FILTERS = ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision")


async def stream_range(context: Context, call: Call, request: Fields, send: Callable[[Fields], Awaitable[None]]) -> None:
    """Send a range in chunks. They share one read barrier, so a quorum's history records them as one read."""
    _validate(request)
    if not request.get("serializable"):
        await context.read_barrier()
    context.check_permissions(call, "range", request)
    auth_revision = context.caller(call).revision
    for chunk in _read_chunks(context, request):
        await send({"range_response": chunk})
    # The caller's permissions may have changed during the stream. An anonymous caller's revision is 0.
    if auth_revision not in (0, context.state.auth.revision):
        raise OldAuthRevision


def _validate(request: Fields) -> None:
    """Refuse an invalid range, and the options that only a plain Range call supports."""
    validate(request_of("range", request))
    order = request.get("sort_order", "NONE")
    if order != "NONE" and (order, request.get("sort_target", "KEY")) != ("ASCEND", "KEY"):
        raise Refused(UNIMPLEMENTED, "RangeStream does not support custom sort orders")
    if any(request.get(name) for name in REVISION_FILTERS):
        raise Refused(UNIMPLEMENTED, "RangeStream does not support revision filters")


def _read_chunks(context: Context, request: Fields) -> Iterator[Fields]:
    """Yield the chunks of a range, each read on demand. Only the last has the header, ``more`` and ``count``."""
    store_revision = context.state.store.revision
    keys_max = request.get("limit") or sys.maxsize  # a negative limit gives one chunk of all keys
    revision = max(request.get("revision", 0), 0) or store_revision
    request = {**request, "revision": revision, "limit": min(FIRST_CHUNK_KEY_COUNT, keys_max)}
    sent_count = 0
    while (chunk := execute_message(context.state, "range", request))["more"]:
        kvs = chunk["kvs"]
        last_key = kvs[-1]["key"] if request.get("keys_only") else kvs[-1].key
        request["key"] = last_key + b"\0"
        if sent_count + len(kvs) == keys_max:
            # The client's limit is reached, but ``count`` must include the keys beyond it.
            unsent_count = execute_message(context.state, "range", {**request, "count_only": True})["count"]
            chunk["count"] = len(kvs) + unsent_count
            break
        yield {"kvs": kvs}
        sent_count += len(kvs)
        request["limit"] = min(_next_limit(chunk, context.settings.request_bytes_max), keys_max - sent_count)
    yield {**chunk, "header": context.header_at(store_revision), "count": sent_count + chunk["count"]}


def _next_limit(chunk: Fields, target_bytes: int) -> int:
    """Return the next chunk's number of keys: doubled if this chunk has under half of ``target_bytes``, halved if over twice as many."""
    key_count = len(chunk["kvs"])
    # etcd stops counting one key past a chunk's limit, and that count is part of the size that it measures.
    size_bytes = len(encode(MESSAGES["RangeResponse"], {**chunk, "count": key_count + 1}))
    if size_bytes < target_bytes // 2:
        return 2 * key_count
    return max(key_count // 2, 1) if size_bytes > 2 * target_bytes else key_count
