"""The HTTP/1.1 client with which the API server calls webhooks and aggregated APIs. It uses h11, and one connection per request.

``fetch`` reads a whole response, and ``start_request`` streams one. ``go_error_message`` translates failures to the messages of Go's
net/http, because they appear in the API errors that clients see.
"""

import re
import socket
import ssl
from asyncio import StreamReader, StreamWriter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple
from urllib.parse import urljoin, urlsplit

import h11

from kubesim.server.apiserver.outbound.dialer import Connection

REPLY_BYTES_MAX = 3 * 1024 * 1024
HEADER_BYTES_MAX = 10 * 1024 * 1024
REDIRECTS_MAX = 10
NO_CHECK_TIME = 0x200000  # OpenSSL's X509_V_FLAG_NO_CHECK_TIME
PEM_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]*-----END CERTIFICATE-----")
READ_BYTES = 65_536
X509_PREFIX = "tls: failed to verify certificate: x509"
UNTRUSTED_CODES = frozenset((18, 19, 20, 21))  # OpenSSL verify codes: self-signed, or no chain to a trusted CA
EXPIRED, NOT_YET_VALID, HOSTNAME_MISMATCH, IP_MISMATCH = 10, 9, 62, 64  # more OpenSSL verify codes
FAILURES = (OSError, ssl.SSLError, h11.ProtocolError, ValueError)  # the exceptions that a request can raise
Headers = Sequence[tuple[str, str]]
Dial = Callable[[str, int, ssl.SSLContext | None, str | None], Awaitable[Connection]]  # (host, port, TLS context, server name)


class HttpRequest(NamedTuple):
    """An outbound request. The server's certificate must be valid for ``server_name``."""

    method: str
    url: str
    headers: Headers
    body: bytes
    address: tuple[str, int]  # the host and port to connect to, which may differ from the URL's
    server_name: str
    context: ssl.SSLContext | None  # None for plain HTTP
    dial: Dial  # opens the connection


class HttpResponse(NamedTuple):
    """A complete response."""

    status: int
    headers: Headers
    body: bytes


class ResponseReader:
    """A streaming response whose headers have arrived. The caller must close it."""

    def __init__(self, connection: h11.Connection, reader: StreamReader, writer: StreamWriter) -> None:
        self.status = 0
        self.headers: Headers = ()
        self._is_complete = False
        self._connection = connection
        self._reader = reader
        self._writer = writer

    async def read_headers(self) -> None:
        """Read the status line and headers. Raises one of FAILURES."""
        while True:
            event = await self._next_event()
            if isinstance(event, h11.Response):
                self.status = event.status_code
                self.headers = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in event.headers]
                return

    async def _next_event(self) -> object:
        while True:
            event = self._connection.next_event()
            if event is not h11.NEED_DATA:
                return event
            self._connection.receive_data(await self._reader.read(READ_BYTES))

    async def chunks(self) -> AsyncIterator[bytes]:
        """Yield the body's chunks as they arrive. Raises one of FAILURES."""
        while True:
            event = await self._next_event()
            if isinstance(event, h11.Data):
                yield bytes(event.data)
            elif isinstance(event, (h11.EndOfMessage, h11.ConnectionClosed)):
                self._is_complete = True
                return

    def close(self) -> None:
        """Close the connection. An unfinished response is aborted, because a peer that is still sending would notice a close late."""
        if self._is_complete:
            self._writer.close()
        else:
            self._writer.transport.abort()


@lru_cache(maxsize=256)
def client_tls_context(
    ca_bundle: bytes, is_insecure: bool = False, pair: tuple[str, str] | None = None, checks_time: bool = True
) -> ssl.SSLContext:
    """Build a client's TLS context. Raises ValueError if ``ca_bundle`` has no valid certificate.

    It trusts the CAs in ``ca_bundle`` (PEM), the system's CAs if that is empty, or any server with ``is_insecure``. ``pair`` names the
    client's certificate and key files. Without ``checks_time``, validity periods are ignored.

    As in Go, any certificate of the bundle is a trust anchor, and the host is never matched against the common name.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.hostname_checks_common_name = False
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN | (0 if checks_time else NO_CHECK_TIME)
    if is_insecure:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    elif not ca_bundle:
        context.load_default_certs()
    else:
        for block in PEM_CERTIFICATE.findall(ca_bundle):  # Go skips text, other blocks and broken certificates
            with suppress(ssl.SSLError):
                context.load_verify_locations(cadata=block.decode())
        if not context.cert_store_stats()["x509"]:
            raise ValueError("unable to load root certificates: unable to parse bytes as PEM block")
    if pair is not None:
        context.load_cert_chain(*pair)
    return context


def address_of(url: str) -> tuple[str, int]:
    """The host and port of a URL. Raises ValueError."""
    parts = urlsplit(url)
    return parts.hostname or "", parts.port or (80 if parts.scheme == "http" else 443)


async def connect(request: HttpRequest) -> tuple[StreamReader, StreamWriter]:
    """Open the connection for a request. Raises one of FAILURES."""
    name = request.server_name if request.context is not None else None
    return await request.dial(*request.address, request.context, name)


async def start_request(request: HttpRequest) -> ResponseReader:
    """Send a request on a new connection and read the response headers. Raises one of FAILURES."""
    reader, writer = await connect(request)
    try:
        connection = h11.Connection(h11.CLIENT, HEADER_BYTES_MAX)
        parts = urlsplit(request.url)
        target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        headers = [("Host", parts.netloc), *request.headers, ("Connection", "close")]
        if request.body or request.method not in ("GET", "HEAD"):
            headers.append(("Content-Length", str(len(request.body))))
        data = connection.send(h11.Request(method=request.method, target=target, headers=headers)) or b""
        if request.body:
            data += connection.send(h11.Data(request.body)) or b""
        writer.write(data + (connection.send(h11.EndOfMessage()) or b""))
        await writer.drain()
        response = ResponseReader(connection, reader, writer)
        await response.read_headers()
    except BaseException:
        writer.close()
        raise
    return response


async def fetch(request: HttpRequest) -> HttpResponse:
    """Send a request, follow redirects and read the full response. Raises one of FAILURES, or ValueError if it is too long."""
    for _ in range(REDIRECTS_MAX):
        response = await _fetch_once(request)
        location = dict(response.headers).get("location")
        if response.status not in (301, 302, 303, 307, 308) or not location:
            return response
        request = _follow_redirect(request, response.status, urljoin(request.url, location))
    raise ValueError(f"stopped after {REDIRECTS_MAX} redirects")


def _follow_redirect(request: HttpRequest, status: int, url: str) -> HttpRequest:
    """Build the request for a redirect to ``url``.

    Only 307 and 308 keep the method and the body. The headers with the user's identity are not sent to another host or port.
    """
    scheme = urlsplit(url).scheme
    if scheme not in ("http", "https"):
        raise ValueError(f'unsupported protocol scheme "{scheme}"')
    if status < 307:
        request = request._replace(method="GET", body=b"", headers=[each for each in request.headers if each[0] != "Content-Type"])
    if address_of(url) != address_of(request.url):
        headers = [each for each in request.headers if not each[0].startswith("X-Remote-")]
        request = request._replace(address=address_of(url), server_name=address_of(url)[0], headers=headers)
    return request._replace(url=url, context=(request.context or client_tls_context(b"")) if scheme == "https" else None)


async def _fetch_once(request: HttpRequest) -> HttpResponse:
    response = await start_request(request)
    try:
        parts, size = [], 0
        async for part in response.chunks():
            size += len(part)
            if size > REPLY_BYTES_MAX:
                raise ValueError(f"the reply is longer than {REPLY_BYTES_MAX} bytes")
            parts.append(part)
        return HttpResponse(response.status, response.headers, b"".join(parts))
    finally:
        response.close()


def go_error_message(error: Exception, url: str, server_name: str = "") -> str:
    """Go's message for a connection error. ``server_name`` is the expected certificate name, if it differs from the URL's host."""
    host, port = address_of(url)
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code in UNTRUSTED_CODES:
            return f"{X509_PREFIX}: certificate signed by unknown authority"
        if error.verify_code in (EXPIRED, NOT_YET_VALID):
            return f"{X509_PREFIX}: certificate has expired or is not yet valid"
        if error.verify_code in (HOSTNAME_MISMATCH, IP_MISMATCH):
            return f"{X509_PREFIX}: certificate is not valid for any names, but wanted to match {server_name or host}"
        return f"{X509_PREFIX}: {error.verify_message}"
    if isinstance(error, ssl.SSLError):
        if "WRONG_VERSION_NUMBER" in str(error) or "RECORD_LAYER_FAILURE" in str(error):
            return "http: server gave HTTP response to HTTPS client"
        return "remote error: tls: handshake failure"
    if isinstance(error, socket.gaierror):
        return f"dial tcp: lookup {host}: no such host"
    if isinstance(error, ConnectionRefusedError):
        return f"dial tcp {host}:{port}: connect: connection refused"
    if isinstance(error, ConnectionResetError):
        return "read: connection reset by peer"
    if isinstance(error, h11.ProtocolError):
        text = str(error)
        if "connection" in text.lower() or "without sending complete" in text:
            return "EOF"
        return f"net/http: HTTP/1.x transport connection broken: {text}"
    if isinstance(error, OSError):
        return f"dial tcp {host}:{port}: connect: {(error.strerror or str(error)).lower()}"
    return str(error)
