"""Nothing is committed that cannot be stored, served and read back; what is beyond a limit is refused."""

import json

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kubesim.api.plain import DEPTH_MAX
from kubesim.server.apiserver.encoding.media import PROTOBUF, YAML
from tests.server.live import APPLY, APPS, CORE, DEFINITIONS, FOOS, JSON, JSON_PATCH, MERGE, Live
from tests.server.variations import DEFINITION

REVISIONS = f"{APPS}/controllerrevisions"
TYPES = {FOOS: ("example.com/v1", "Foo"), REVISIONS: ("apps/v1", "ControllerRevision")}
ODD = [str(2**63), str(2**64), str(-(2**63) - 1), "9" * 400, "9" * 5000, "1e999", "-0.0", ".nan", ".inf", "NaN", r'"\ud800"', r'"\u0000"',
       r'{"\udfff": 1}', "{1: 2}", "{null: 1}", "{[1]: 2}", "2020-01-01", "!!binary /w==", "!!set {a}", '"1e3"', '{"<<": 1}']  # fmt: skip
SCALARS = st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=4)
VALUES = st.recursive(SCALARS, lambda inner: st.lists(inner) | st.dictionaries(st.text(max_size=2), inner), max_leaves=4)
DEPTHS = st.just(1) | st.sampled_from([DEPTH_MAX - 2, DEPTH_MAX - 1, DEPTH_MAX, 300, 1100])
WAYS = [*((FOOS, media) for media in (JSON, YAML, APPLY, MERGE, JSON_PATCH)), (REVISIONS, JSON), (REVISIONS, YAML)]


@pytest.fixture
def live(tmp_path):
    with Live(0, data_dir=str(tmp_path), components="apiserver") as served:
        served.ok("POST", DEFINITIONS, DEFINITION)
        served.advance("10s")
        yield served


def write(live, collection, media, name, text):
    obj = dict(zip(("apiVersion", "kind"), TYPES[collection]), metadata={"name": name})
    if media in (MERGE, JSON_PATCH):
        live.ok("POST", collection, obj)
    body = [{"op": "add", "path": "/data", "value": "VALUE"}] if media == JSON_PATCH else obj | {"data": "VALUE"}
    raw = ("---\n" * (media == YAML) + json.dumps(body).replace('"VALUE"', text)).encode()
    if media in (JSON, YAML):
        return live.ask("POST", collection, raw, media)
    return live.ask("PATCH", f"{collection}/{name}?fieldManager=a", raw, media)


@pytest.mark.slow
def test_what_is_accepted_is_served_and_survives_a_restart(live, tmp_path):
    accepted, names = {}, map("n{}".format, range(10**6))

    @settings(max_examples=12, deadline=None)
    @given(st.sampled_from(ODD) | VALUES.map(json.dumps), DEPTHS)
    @example("1", DEPTH_MAX - 1)
    @example("1", DEPTH_MAX)
    @example("1", 300)
    def check(text, depth):
        for (collection, media), name in zip(WAYS, names):
            reply, path = write(live, collection, media, name, '{"a": ' * depth + text + "}" * depth), f"{collection}/{name}"
            assert reply.status < 500, reply.body
            if reply.status < 300:
                for accept in (YAML, PROTOBUF) if collection == REVISIONS else (YAML,):
                    assert live.ask("GET", path, accept=accept).status == 200
                accepted[path] = reply.json
                assert collection != FOOS or live.ok("PUT", path, reply.body) == reply.json

    for text in ODD:
        check = example(text, 1)(check)
    check()
    assert len(accepted) > len(ODD)
    live.close()
    with Live(0, data_dir=str(tmp_path), components="apiserver") as again:
        stored = {f"{path}/{each['metadata']['name']}" for path in TYPES for each in again.ok("GET", path)["items"]}
        assert {path: again.ok("GET", path) for path in accepted.keys() & stored} == accepted


def test_patches_cannot_grow_an_object_beyond_the_limits(live):
    write(live, FOOS, JSON, "x", '{"a":' * 100 + "{}" + "}" * 100)
    deeper = [{"op": "copy", "from": "/data", "path": "/data" + "/a" * 100}]
    doubling = [{"op": "copy", "from": "/data", "path": f"/data/{number}"} for number in range(60)]
    assert [live.ask("PATCH", f"{FOOS}/x", patch, JSON_PATCH).status for patch in (deeper, doubling)] == [400, 413]
    assert [live.ask("PATCH", f"{FOOS}/x", {key: "x" * (2 << 20)}).status for key in "ab"] == [200, 413]


def test_requests_beyond_the_limits_are_refused(live):
    assert live.ask("POST", "/kubesim/advance", {"duration": "2500000h"}).status == 400
    connection = live.connect()
    connection.send(b"GET /version HTTP/1.1\r\nX-Large: ".ljust((1 << 20) + 1, b"a"))
    assert connection.sock.recv(12) == b"HTTP/1.1 431"


def test_a_head_within_the_limit_may_arrive_in_parts(live):
    connection = live.connect()
    connection.send(b"GET /version HTTP/1.1\r\nHost: localhost\r\nX-Large: ".ljust(900_000, b"a"))
    live.ok("GET", "/version")  # meanwhile the server reads the first part
    connection.send(b"\r\n\r\n")
    assert connection.sock.recv(12) in (b"HTTP/1.1 200", b"HTTP/1.1 401")


def test_half_of_a_body_is_not_stored(live):
    connection = live.connect()
    connection.request("POST", f"{CORE}/configmaps", b"metadata: {name: half}\n", {"Content-Type": YAML, "Content-Length": "99"})
    live.ok("GET", "/version")
    connection.close()
    while b'code="400"' not in live.ask("GET", "/metrics").body:
        assert live.ask("GET", f"{CORE}/configmaps/half").status == 404
