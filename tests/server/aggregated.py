"""A small aggregated API for tests: ``reports.stats.example``, over TLS, for whoever comes with the front proxy's certificate."""

import json
import ssl
import threading
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Self

from wsproto import ConnectionType, events
from wsproto.connection import Connection
from wsproto.utilities import generate_accept_token

from kubesim.server.apiserver.auth import certificates

Object = dict[str, Any]
VALUES = {"apples": 3, "pears": 4}
PREFIX = "/apis/stats.example/v1"
RESOURCE = {"singularName": "report", "namespaced": False, "kind": "Report", "verbs": ["get", "list", "watch"], "shortNames": ["rp"]}
RESOURCES: list[Object] = [
    {"name": "reports", **RESOURCE},
    {"name": "reports/status", "singularName": "", "namespaced": False, "kind": "Report", "verbs": ["get"]},
]
KIND = {"group": "stats.example", "version": "v1", "kind": "Report"}
SCHEMA = {
    "type": "object",
    "properties": {"value": {"type": "integer", "description": "How many there are."}},
    "x-kubernetes-group-version-kind": [KIND],
}


def report(name: str) -> Object:
    """One report."""
    return {"kind": "Report", "apiVersion": "stats.example/v1", "metadata": {"name": name}, "value": VALUES[name]}


def document(path: str) -> tuple[int, Object]:
    """Status and body of the answer at a path."""
    if path == PREFIX:
        return 200, {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "stats.example/v1", "resources": RESOURCES}
    if path == f"{PREFIX}/reports":
        return 200, {"kind": "ReportList", "apiVersion": "stats.example/v1", "metadata": {}, "items": [report(name) for name in VALUES]}
    name = path.removeprefix(f"{PREFIX}/reports/")
    if name in VALUES:
        return 200, report(name)
    if path == "/openapi/v3":
        return 200, {"paths": {PREFIX[1:]: {"serverRelativeURL": f"/openapi/v3{PREFIX}?hash=1"}}}
    if path == f"/openapi/v3{PREFIX}":
        paths = {f"{PREFIX}/reports": {"get": {"x-kubernetes-action": "list", "x-kubernetes-group-version-kind": KIND, "responses": {}}}}
        return 200, {"openapi": "3.0.0", "paths": paths, "components": {"schemas": {"example.stats.v1.Report": SCHEMA}}}
    if path == "/openapi/v2":
        answers = {"200": {"description": "OK", "schema": {"$ref": "#/definitions/example.stats.v1.Report"}}}
        paths = {f"{PREFIX}/reports/{{name}}": {"get": {"responses": answers}}, "/healthz": {"get": {"responses": {}}}}
        return 200, {"swagger": "2.0", "paths": paths, "definitions": {"example.stats.v1.Report": SCHEMA, "unused": {"type": "object"}}}
    return 404, {"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "message": f"no {path}", "code": 404}


class Handler(BaseHTTPRequestHandler):
    """Answers one connection."""

    protocol_version = "HTTP/1.1"
    server: "Server"

    def log_message(self, *arguments: Any) -> None:
        """Say nothing."""

    def do_GET(self) -> None:
        """Answer; a watch tells of every report and stays open until the client goes away."""
        path, _, query = self.path.partition("?")
        if path != PREFIX:  # the apiserver checks availability there at any time
            self.server.seen.append((self.path, dict(self.headers.items())))
        certificate: Any = self.connection.getpeercert()  # type: ignore[attr-defined]
        if not certificate or certificate["subject"] != ((("commonName", certificates.FRONT_PROXY),),):
            self._send(401, {"kind": "Status", "status": "Failure", "reason": "Unauthorized", "message": "who are you?", "code": 401})
        elif self.headers.get("Upgrade") == "websocket" and path.endswith("/talk"):
            self._talk()
        elif "watch=" in query:
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Transfer-Encoding", "chunked")
            self.end_headers()
            for name in VALUES:
                data = json.dumps({"type": "ADDED", "object": report(name)}).encode() + b"\n"
                self.wfile.write(b"%x\r\n%s\r\n" % (len(data), data))
            self.rfile.read(1)
            self.server.has_ended.set()
            self.close_connection = True
        else:
            self._send(*document(path))

    def _talk(self) -> None:
        """A websocket that says everything once more, and louder."""
        self.send_response(101)
        self.send_header("Upgrade", "websocket")
        self.send_header("Connection", "Upgrade")
        self.send_header("Sec-WebSocket-Accept", generate_accept_token(self.headers["Sec-WebSocket-Key"].encode()).decode())
        self.send_header("Sec-WebSocket-Protocol", self.headers["Sec-WebSocket-Protocol"].partition(",")[0])
        self.end_headers()
        socket = Connection(ConnectionType.SERVER)
        while data := self.connection.recv(4096):
            socket.receive_data(data)
            for event in socket.events():
                reply = replace(event, data=event.data.upper()) if isinstance(event, events.Message) else event.response()
                self.connection.sendall(socket.send(reply))
                self.close_connection = self.close_connection or isinstance(event, events.CloseConnection)
            if self.close_connection:
                break
        self.server.has_ended.set()

    def _send(self, status: int, body: Object) -> None:
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data)))
        self.send_header("Keep-Alive", "timeout=5")
        self.end_headers()
        self.wfile.write(data)


class Server(ThreadingHTTPServer):
    """The server in a thread. ``seen`` are the paths and headers of its requests; ``has_ended`` is set when a watch has."""

    daemon_threads = True

    def __init__(self, directory: Path, proxy_authority: str, port: int = 0) -> None:
        self.seen: list[tuple[str, dict[str, str]]] = []
        self.has_ended = threading.Event()
        super().__init__(("127.0.0.1", port), Handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(directory / "stats.crt", directory / "stats.key")
        context.load_verify_locations(cadata=proxy_authority)
        context.verify_mode = ssl.CERT_OPTIONAL
        self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self._thread = threading.Thread(target=self.serve_forever, kwargs={"poll_interval": 0.01})
        self._thread.start()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """A client that does not trust this server hangs up."""

    @property
    def port(self) -> int:
        """Where it listens."""
        return int(self.server_address[1])

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        """Stop."""
        self.shutdown()
        self._thread.join()
        self.server_close()


def write_certificate(directory: Path) -> bytes:
    """A certificate for ``stats.default.svc`` into a directory; returns the authority that has signed it."""
    authority = certificates.make_authority("stats-ca")
    pair = certificates.make_server(authority, ["stats.default.svc"])
    (directory / "stats.crt").write_bytes(pair.certificate)
    (directory / "stats.key").write_bytes(pair.key)
    return authority.certificate
