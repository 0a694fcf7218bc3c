"""What bad clients send and do, over real sockets: each is told what a real server would say, and the server lives on."""

import http.client
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import orjson
import pytest

from tests.server.test_process import Served

CORE = "/api/v1/namespaces/default"
MAPS, PODS = f"{CORE}/configmaps", f"{CORE}/pods"
JSON, PROTOBUF = "application/json", "application/vnd.kubernetes.protobuf"
BODY_BYTES_MAX = 3 * 1024 * 1024
ADMIN, ALICE = "admin-token", "alice-token"


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    """A server with a clock in the tests' hand, a user without rights and two ConfigMaps."""
    folder = tmp_path_factory.mktemp("served")
    found = Served(folder, "--nodes", "0", "--components", "apiserver", "--time", "stepped", users={"alice": "dev"})
    assert found.ask("POST", f"{CORE}/serviceaccounts", {"metadata": {"name": "default"}})[0] == 201  # which a controller makes elsewhere
    for name in ("a", "b"):
        assert found.ask("POST", MAPS, {"metadata": {"name": name}})[0] == 201
    yield found
    assert found.ask("GET", f"{MAPS}/a")[0] == 200  # after everything below
    assert found.stop() == 0


def ask(served: Served, method: str, path: str, body: bytes = b"", media: str = JSON, token: str = ADMIN) -> tuple[int, Any]:
    """Send bytes as they are, on a connection of their own; returns status and JSON."""
    connection = http.client.HTTPSConnection(served.address, context=served.context, timeout=30)
    headers = {"Content-Type": media, **({"Authorization": f"Bearer {token}"} if token else {})}
    connection.request(method, path, body=body or None, headers=headers)
    answer = connection.getresponse()
    found = answer.status, orjson.loads(answer.read())
    connection.close()
    return found


def about(name: str, **metadata: Any) -> bytes:
    """A ConfigMap."""
    return orjson.dumps({"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": name, **metadata}})


BROKEN = "the object provided is unrecognized (must be of type ConfigMap): couldn't get version/kind; json parse error: "
FORBIDDEN = 'configmaps "a" is forbidden: User "{}" cannot delete resource "configmaps" in API group "" in the namespace "default"'


@pytest.mark.parametrize(
    ("request_", "status", "reason", "message"),
    [
        (("POST", MAPS, b'{"metadata": {'), 400, "BadRequest", f"{BROKEN}unexpected end of JSON input"),
        (("POST", MAPS, b"\xff\xfe\x00"), 400, "BadRequest", f"{BROKEN}invalid character 'ÿ' looking for beginning of value"),
        (("POST", MAPS, b"x" * (4 << 20)), 413, "RequestEntityTooLarge", f"Request entity too large: limit is {BODY_BYTES_MAX}"),
        (("POST", MAPS, about("c"), "text/html"), 415, "UnsupportedMediaType", "the body of the request was in an unknown format"),
        (("PATCH", f"{MAPS}/a", b"{}"), 415, "UnsupportedMediaType", "415: Unsupported Media Type"),
        (("PUT", MAPS, about("c")), 405, "MethodNotAllowed", "the server does not allow this method on the requested resource"),
        (("GET", f"{CORE}/nothings"), 404, "NotFound", "the server could not find the requested resource"),
        (("GET", f"{MAPS}/z"), 404, "NotFound", 'configmaps "z" not found'),
        (
            ("POST", f"{MAPS}?fieldValidation=Strict", about("c", nope=1)), 400, "BadRequest",
            'ConfigMap in version "v1" cannot be handled as a ConfigMap: strict decoding error: unknown field "metadata.nope"',
        ),
        (
            ("PUT", f"{MAPS}/a", about("a", resourceVersion="1")), 409, "Conflict",
            'Operation cannot be fulfilled on configmaps "a": the object has been modified; please apply your changes',
        ),
        (("DELETE", f"{MAPS}/a", b"", JSON, ALICE), 403, "Forbidden", FORBIDDEN.format("alice")),
        (("DELETE", f"{MAPS}/a", b"", JSON, ""), 403, "Forbidden", FORBIDDEN.format("system:anonymous")),
        (("GET", MAPS, b"", JSON, "wrong"), 401, "Unauthorized", "Unauthorized"),
        (("GET", f"{MAPS}?continue=nonsense"), 400, "BadRequest", "continue key is not valid"),
        (
            ("POST", MAPS, b"k8s\0\x0a\x50\x0a\x02v1", PROTOBUF), 400, "BadRequest",
            "the object provided is unrecognized (must be of type ConfigMap): unexpected EOF (6b3873000a500a027631)",
        ),
        (
            ("POST", MAPS, b"k8s\0\x12\x02\x0a\x50", PROTOBUF), 400, "BadRequest",
            'ConfigMap in version "v1" cannot be handled as a ConfigMap: unexpected EOF',
        ),
        (("POST", MAPS, b"not protobuf", PROTOBUF), 400, "BadRequest", "expected prefix [107 56 115 0]"),
        (("DELETE", f"{MAPS}/a", b'{"gracePeriodSeconds": {}}'), 400, "BadRequest", "cannot unmarshal object into Go struct field"),
        (("POST", f"{PODS}/p/eviction", b'{"metadata": []}'), 400, "BadRequest", "cannot unmarshal array into Go struct field"),
        (("POST", PODS, b"{}"), 422, "Invalid", "name or generateName is required"),
        (
            ("POST", MAPS, b'{"metadata": {"name": "d", "labels": {"a": null}, "finalizers": [null]}}'), 422, "Invalid",
            'metadata.finalizers: Invalid value: "": name part must be non-empty',
        ),
    ],
)  # fmt: skip
def test_it_is_told_why(served: Served, request_: tuple[Any, ...], status: int, reason: str, message: str) -> None:
    code, answer = ask(served, *request_)
    assert (code, answer["kind"], answer["status"], answer["code"], answer["reason"]) == (status, "Status", "Failure", status, reason)
    assert message in answer["message"]


def test_a_warning_that_no_header_can_carry_is_left_out(served: Served) -> None:
    assert ask(served, "POST", f"{MAPS}?dryRun=All", b'{"metadata": {"name": "w"}, "x\\r\\ny": 1}')[0] == 201


def test_a_page_of_a_list_that_is_gone(served: Served) -> None:
    token = ask(served, "GET", f"{MAPS}?limit=1")[1]["metadata"]["continue"]
    for _ in range(2):  # a compaction takes what is older than the one before it
        assert ask(served, "PATCH", f"{MAPS}/a", b'{"data": {"k": "v"}}', "application/merge-patch+json")[0] == 200
        assert ask(served, "POST", "/kubesim/advance", b'{"duration": "11m"}')[0] == 200
        assert ask(served, "PATCH", f"{MAPS}/a", b'{"data": {"k": null}}', "application/merge-patch+json")[0] == 200
    status, answer = ask(served, "GET", f"{MAPS}?limit=1&continue={token}")
    assert (status, answer["reason"]) == (410, "Expired")
    assert answer["message"].startswith("The provided continue parameter is too old to display a consistent list result.")
    rest = ask(served, "GET", f"{MAPS}?limit=1&continue={answer['metadata']['continue']}")[1]
    assert [item["metadata"]["name"] for item in rest["items"]] == ["b"]


def open_watch(served: Served, query: str = "") -> socket.socket:
    """A watch whose first event has come."""
    host, _, port = served.address.partition(":")
    stream = served.context.wrap_socket(socket.create_connection((host, int(port)), 30), server_hostname=host)
    stream.sendall(f"GET {MAPS}?watch=1{query} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {ADMIN}\r\n\r\n".encode())
    while b'"ADDED"' not in stream.recv(65536):
        pass
    return stream


def test_a_watcher_that_does_not_read_and_one_that_vanishes(served: Served) -> None:
    slow, vanished = open_watch(served), open_watch(served)
    assert served.watch_count() == 2
    vanished.close()
    text = "x" * 500_000
    for number in range(40):  # far more than the sockets' buffers take
        patch = orjson.dumps({"data": {"k": f"{number}{text}"}})
        assert ask(served, "PATCH", f"{MAPS}/b", patch, "application/merge-patch+json")[0] == 200
    while served.watch_count() != 1:
        pass
    seen = b""
    while b'"k":"39xx' not in seen:  # nothing was lost for the one who takes it late
        seen = seen[-20:] + slow.recv(1 << 20)
    slow.close()
    while served.watch_count():
        pass


def test_a_watch_outlives_hours_of_the_cluster(served: Served) -> None:
    stream = open_watch(served, "&timeoutSeconds=86400")  # by default it ends after 30 minutes
    assert ask(served, "POST", "/kubesim/advance", b'{"duration": "6h"}')[0] == 200  # seventy compactions
    assert ask(served, "PATCH", f"{MAPS}/a", b'{"data": {"k": "hours later"}}', "application/merge-patch+json")[0] == 200
    seen = b""
    while b"hours later" not in seen:
        seen = seen[-20:] + stream.recv(65536)
    stream.close()


def test_a_thousand_idle_connections_and_half_a_request(served: Served, tmp_path: Path) -> None:
    host, _, port = served.address.partition(":")
    idle = [socket.create_connection((host, int(port)), 30) for _ in range(1_000)]
    half = served.context.wrap_socket(socket.create_connection((host, int(port)), 30), server_hostname=host)
    half.sendall(b"POST /api/v1/namespaces/default/configmaps HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{")
    assert ask(served, "GET", f"{MAPS}/a")[0] == 200
    for each in (half, *idle):
        each.close()
    assert ask(served, "GET", f"{MAPS}/a")[0] == 200


def test_bytes_that_are_no_request(served: Served) -> None:
    host, _, port = served.address.partition(":")
    with served.context.wrap_socket(socket.create_connection((host, int(port)), 30), server_hostname=host) as stream:
        stream.sendall(b"\x00\x01 nonsense\r\n\r\n")
        assert stream.recv(65536).startswith(b"HTTP/1.1 400 ")
    with socket.create_connection((host, int(port)), 30) as plain:
        plain.sendall(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
        plain.recv(65536)  # a TLS alert, or nothing
