"""RangeStream on one member, without a transport. The sizes of the chunks and the errors are those that etcd 3.7.5 gave."""

import random
from itertools import batched

import pytest

from kubesim._core.store.revision_store import Compacted
from kubesim.etcd.api.context import Call
from kubesim.etcd.api.exchange import opener_of
from kubesim.etcd.api.server import BY_PATH, RANGE_STREAM
from kubesim.etcd.auth.errors import OldAuthRevision, PermissionDenied
from kubesim.etcd.errors import status_of
from kubesim.etcd.kv import PutRequest
from kubesim.etcd.txn import TxnRequest
from kubesim.etcd.wire.codec import decode, encode
from kubesim.etcd.wire.schema import MESSAGES
from tests.etcd.simulated.test_services import Member

ALL = {"key": b"k", "range_end": b"l"}


def as_received(response):
    return decode(MESSAGES["RangeResponse"], encode(MESSAGES["RangeResponse"], response))


class Reader:
    """The client's end of a stream. With ``is_slow``, its buffer is full after the first chunk."""

    def __init__(self, member, is_slow=False, token=None, **request):
        self.chunks = []
        self.errors = []
        self.is_slow = is_slow
        self.exchange = opener_of(member.context, BY_PATH[RANGE_STREAM])(Call(token), self)
        self.exchange.receive(request)
        self.exchange.half_close()
        member.world.run(0.01)

    def send(self, message):
        self.chunks.append(as_received(message["range_response"]))

    def end(self, error):
        self.errors.append(error)

    def is_full(self):
        return self.is_slow

    def catch_up(self):
        self.is_slow = False
        self.exchange.resume()

    def merged(self):
        assert self.errors == [None]
        assert all(chunk.keys() == {"kvs"} for chunk in self.chunks[:-1])
        return as_received({**self.chunks[-1], "kvs": [item for chunk in self.chunks for item in chunk.get("kvs", ())]})


def member_with(world, value_sizes, **settings):
    member = Member(world(1), **settings)
    puts = [PutRequest(b"k%04d" % number, bytes(size)) for number, size in enumerate(value_sizes)]
    for batch in batched(puts, 25 if max(value_sizes, default=0) < 50_000 else 1, strict=False):
        member.world.ask("txn", TxnRequest((), batch))
    return member


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_the_chunks_add_up_to_the_range(world, seed):
    rng = random.Random(seed)
    member = member_with(world, [rng.randrange(300) for _ in range(1000 if seed else 70)], request_bytes_max=rng.choice((500, 5000)))
    member.ask("KV/DeleteRange", key=b"k0020", range_end=b"k0040")
    for _ in range(12):
        options = {
            "key": b"k%04d" % rng.randrange(50),
            "range_end": rng.choice((b"", b"\0", b"k0060")),
            "limit": rng.choice((-1, 1, 10, 11, 30, 50, 2000)),
            "revision": rng.choice((-1, 1, 2, 4)),
            "sort_order": "ASCEND",
            "keys_only": True,
            "serializable": True,
        }
        request = {**ALL, **dict(rng.sample(sorted(options.items()), 3)), "count_only": rng.random() < 0.1}
        assert Reader(member, **request).merged() == as_received(member.ask("KV/Range", **request)), request


@pytest.mark.parametrize(
    ("value_bytes", "limit", "sizes"),
    [
        (1, 0, [10, 20, 40, 30]),
        (1, 25, [10, 15]),
        (1, -1, [100]),
        (40_000, 0, [10, 20, 20, 20, 20, 10]),
        (700_000, 23, [10, 5, 2, 2, 2, 2]),
    ],
)
def test_the_chunks_approach_the_size_of_the_largest_request(world, value_bytes, limit, sizes):
    member = member_with(world, [value_bytes] * (limit + 1 if limit > 0 else 100))
    assert [len(chunk["kvs"]) for chunk in Reader(member, **ALL, limit=limit).chunks] == sizes


def test_a_slow_reader_sees_no_later_write(world):
    member = member_with(world, [1] * 35)
    expected = as_received(member.ask("KV/Range", **ALL))
    reader = Reader(member, is_slow=True, **ALL)
    assert len(reader.chunks) == 1
    member.ask("KV/Put", key=b"k0099")
    member.ask("KV/DeleteRange", key=b"k0020", range_end=b"k0025")
    reader.catch_up()
    assert reader.merged() == expected


def test_a_compaction_ends_a_slow_stream(world):
    member = member_with(world, [1] * 35)
    reader = Reader(member, is_slow=True, **ALL)
    member.ask("KV/Compact", revision=member.ask("KV/Put", key=b"a")["header"]["revision"])
    reader.catch_up()
    assert (len(reader.chunks), list(map(type, reader.errors))) == (1, [Compacted])


def test_a_cancelled_stream_sends_no_more(world):
    reader = Reader(member_with(world, [1] * 35), is_slow=True, **ALL)
    reader.exchange.close()
    reader.catch_up()
    assert (len(reader.chunks), reader.errors) == (1, [])


@pytest.mark.parametrize(
    ("options", "status"),
    [
        ({"key": b"", "sort_order": "DESCEND"}, (3, "etcdserver: key is not provided")),
        ({"sort_order": "DESCEND", "min_mod_revision": 1}, (12, "RangeStream does not support custom sort orders")),
        ({"sort_order": "ASCEND", "sort_target": "MOD"}, (12, "RangeStream does not support custom sort orders")),
        ({"max_create_revision": 1}, (12, "RangeStream does not support revision filters")),
        ({"revision": 2}, (11, "etcdserver: mvcc: required revision is a future revision")),
    ],
)
def test_what_is_refused(world, options, status):
    reader = Reader(member_with(world, []), **(ALL | options))
    assert (reader.chunks, list(map(status_of, reader.errors))) == ([], [status])


def test_permissions_must_hold_from_the_first_chunk_to_the_last(world):
    member = member_with(world, [1] * 35)
    state = member.context.state
    for name in ("root", "ann"):
        state.auth.add_user(name, "")
        state.tokens.add(name, name, member.world.kernel.now_ns)
    state.auth.grant_role("root", "root")
    state.auth.enable()
    refused = Reader(member, token="ann", **ALL)
    assert (refused.chunks, list(map(type, refused.errors))) == ([], [PermissionDenied])
    assert Reader(member, token="root", **ALL).merged()["count"] == 35
    reader = Reader(member, is_slow=True, token="root", **ALL)
    state.auth.add_role("new")
    reader.catch_up()
    assert list(map(type, reader.errors)) == [OldAuthRevision]
