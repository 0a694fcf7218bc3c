"""Where one operator finds its cluster: a loopback port, a bearer token, and a kubeconfig with both."""

import secrets
import shutil
import socket
import ssl
import tempfile
import weakref
from base64 import b64encode
from pathlib import Path

import orjson

from kubesim.server.apiserver.auth import certificates
from kubesim.types import Object

HOST = "127.0.0.1"
IN_CLUSTER = ("KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT")  # in a CI Pod these would lead an operator to the real cluster


class Endpoint:
    """A listening socket and its kubeconfig, until ``close``. client-go sends a token only over TLS; Python's clients do not need it."""

    def __init__(self, uses_tls: bool) -> None:
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP)  # named, so that asyncio sets TCP_NODELAY
        self.socket.bind((HOST, 0))
        self.socket.listen()
        self.home = Path(tempfile.mkdtemp(prefix="kubesim-"))
        self.close = weakref.finalize(self, _remove, self.socket, self.home)
        self.url = f"{'https' if uses_tls else 'http'}://{HOST}:{self.socket.getsockname()[1]}"
        self.token = secrets.token_hex()
        self.tls: ssl.SSLContext | None = None
        self.kubeconfig = self.home / "kubeconfig"
        self.kubeconfig.write_bytes(orjson.dumps(self._config({"certificate-authority-data": self._secure()} if uses_tls else {})))

    def _secure(self) -> str:
        authority = certificates.make_authority()
        server = certificates.make_server(authority, [HOST])
        certificates.write_private(self.home / "server.pem", server.certificate + server.key)
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(self.home / "server.pem")
        return b64encode(authority.certificate).decode()

    def _config(self, trust: Object) -> Object:
        return {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "kubesim",
            "clusters": [{"name": "kubesim", "cluster": {"server": self.url, **trust}}],
            "users": [{"name": "operator", "user": {"token": self.token}}],
            "contexts": [{"name": "kubesim", "context": {"cluster": "kubesim", "user": "operator", "namespace": "default"}}],
        }


def _remove(listener: socket.socket, home: Path) -> None:
    listener.close()
    shutil.rmtree(home, ignore_errors=True)
