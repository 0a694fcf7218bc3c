"""A small JSON client of the Kubernetes API for tests, built on ``http.client``.

It exists because the official client takes a second to import, which is too long for a test that runs in a few milliseconds.
"""

import base64
import http.client
import json
import ssl
import tempfile
from pathlib import Path
from typing import Any, Self
from urllib.parse import urlsplit

import orjson

from kubesim.api.errors import ApiError
from kubesim.api.reading.documents import read_documents

CONTENT_TYPES = {
    "merge": "application/merge-patch+json",
    "strategic": "application/strategic-merge-patch+json",
    "json": "application/json-patch+json",
    "apply": "application/apply-patch+yaml",
}
TIMEOUT_SECONDS = 30.0


class Client:
    """One connection to an API server. A response with status 400 or higher is raised as ApiError."""

    def __init__(self, url: str, context: ssl.SSLContext | None = None, token: str = "", timeout: float = TIMEOUT_SECONDS) -> None:
        self._address = urlsplit(url).netloc
        self._context = context
        self._timeout = timeout
        self._headers = {"Accept": "application/json", "User-Agent": "kubesim-client"}
        if token:
            self._headers["Authorization"] = f"Bearer {token}"
        self._connection = self._connect()

    @classmethod
    def of(cls, kubeconfig: Path | str, **options: Any) -> Self:
        """Create a client for the current context of a kubeconfig, whose certificates must be inline. Raises OSError."""
        document = next(read_documents(Path(kubeconfig).read_text())).value
        context = next(each["context"] for each in document["contexts"] if each["name"] == document["current-context"])
        cluster = next(each["cluster"] for each in document["clusters"] if each["name"] == context["cluster"])
        user = next(each["user"] for each in document["users"] if each["name"] == context["user"])
        tls = ssl.create_default_context(cadata=_decode_base64(cluster["certificate-authority-data"]))
        if "client-certificate-data" in user:
            with tempfile.NamedTemporaryFile("w", suffix=".pem") as file:  # the ssl module reads certificates from files only
                file.write(_decode_base64(user["client-certificate-data"]) + _decode_base64(user["client-key-data"]))
                file.flush()
                tls.load_cert_chain(file.name)
        return cls(cluster["server"], tls, user.get("token", ""), **options)

    def _connect(self) -> http.client.HTTPConnection:
        if self._context is None:
            return http.client.HTTPConnection(self._address, timeout=self._timeout)
        return http.client.HTTPSConnection(self._address, context=self._context, timeout=self._timeout)

    def request(self, method: str, path: str, body: Any = None, content_type: str = "application/json") -> Any:
        """Send a request and return the parsed JSON of the response. Raises ApiError, OSError, http.client.HTTPException."""
        response = self._send(self._connection, method, path, body, content_type)
        return orjson.loads(response.read() or b"null")

    def _send(self, connection: Any, method: str, path: str, body: Any, content_type: str) -> http.client.HTTPResponse:
        headers = self._headers if body is None else {**self._headers, "Content-Type": content_type}
        try:
            connection.request(method, path, None if body is None else json.dumps(body).encode(), headers)
            response: http.client.HTTPResponse = connection.getresponse()
        except OSError, http.client.HTTPException:
            connection.close()  # the next request opens it again
            raise
        if response.status >= 400:
            data = response.read()
            try:
                status = orjson.loads(data)
                raise ApiError(response.status, status.get("reason", ""), status.get("message", ""), status.get("details") or {})
            except ValueError, AttributeError:
                raise ApiError(response.status, "", data.decode("utf-8", "replace"), {}) from None
        return response

    def get(self, path: str) -> Any:
        """Read an object or a list."""
        return self.request("GET", path)

    def post(self, path: str, body: Any = None) -> Any:
        """Create an object."""
        return self.request("POST", path, body)

    def put(self, path: str, body: Any) -> Any:
        """Replace an object."""
        return self.request("PUT", path, body)

    def patch(self, path: str, body: Any, patch_type: str = "merge") -> Any:
        """Patch an object. ``patch_type`` is merge, strategic, json or apply; any other raises KeyError."""
        return self.request("PATCH", path, body, CONTENT_TYPES[patch_type])

    def delete(self, path: str, body: Any = None) -> Any:
        """Delete an object or a collection."""
        return self.request("DELETE", path, body)

    def watch(self, path: str) -> "Events":
        """Open a watch on a separate connection. The result yields events until the server ends the watch."""
        connection = self._connect()
        separator = "&" if "?" in path else "?"
        try:
            return Events(connection, self._send(connection, "GET", f"{path}{separator}watch=true", None, ""))
        except BaseException:
            connection.close()
            raise

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()


class Events:
    """An iterator over the events of an open watch. Close it if you stop before the end."""

    def __init__(self, connection: http.client.HTTPConnection, response: http.client.HTTPResponse) -> None:
        self._connection = connection
        self._response = response

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> dict[str, Any]:
        """The next event. Raises StopIteration when the server has ended the watch."""
        line = self._response.readline()
        if not line:
            self.close()
            raise StopIteration
        event: dict[str, Any] = orjson.loads(line)
        return event

    def close(self) -> None:
        """Stop watching and close the connection."""
        self._response.close()
        self._connection.close()


def _decode_base64(data: str) -> str:
    return base64.b64decode(data).decode()
