"""Outbound HTTP/1.1 over h11, with one connection per request. The response is streamed or read whole.

Errors use Go's messages, because they appear in the API errors that clients see.

Upstream: net/http.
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
CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]*-----END CERTIFICATE-----")
READ_BYTES = 65_536
X509 = "tls: failed to verify certificate: x509"
UNTRUSTED = frozenset((18, 19, 20, 21))  # OpenSSL verify codes: self-signed, or no chain to a trusted CA
EXPIRED, NOT_YET, OTHER_NAME, OTHER_ADDRESS = 10, 9, 62, 64
FAILURES = (OSError, ssl.SSLError, h11.ProtocolError, ValueError)  # what an exchange raises
Headers = Sequence[tuple[str, str]]
Dial = Callable[[str, int, ssl.SSLContext | None, str | None], Awaitable[Connection]]


class Exchange(NamedTuple):
    """An outbound request. The server's certificate must be valid for ``server_name``."""

    method: str
    url: str
    headers: Headers
    body: bytes
    address: tuple[str, int]
    server_name: str
    context: ssl.SSLContext | None
    dial: Dial


class Received(NamedTuple):
    """A complete response."""

    status: int
    headers: Headers
    body: bytes


class Incoming:
    """A streaming response whose headers have arrived. The caller must close it."""

    def __init__(self, connection: h11.Connection, reader: StreamReader, writer: StreamWriter) -> None:
        self.status = 0
        self.headers: Headers = ()
        self._is_over = False
        self._connection = connection
        self._reader = reader
        self._writer = writer

    async def begin(self) -> None:
        """Read the status line and headers. Raises one of FAILURES."""
        while True:
            event = await self._next()
            if isinstance(event, h11.Response):
                self.status = event.status_code
                self.headers = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in event.headers]
                return

    async def _next(self) -> object:
        while True:
            event = self._connection.next_event()
            if event is not h11.NEED_DATA:
                return event
            self._connection.receive_data(await self._reader.read(READ_BYTES))

    async def chunks(self) -> AsyncIterator[bytes]:
        """The body, as it comes. Raises one of FAILURES."""
        while True:
            event = await self._next()
            if isinstance(event, h11.Data):
                yield bytes(event.data)
            elif isinstance(event, (h11.EndOfMessage, h11.ConnectionClosed)):
                self._is_over = True
                return

    def close(self) -> None:
        """Close the connection. An unfinished response is aborted, because a peer that is still sending would notice a close late."""
        if self._is_over:
            self._writer.close()
        else:
            self._writer.transport.abort()


@lru_cache(maxsize=256)
def trusting(authority: bytes, is_insecure: bool = False, pair: tuple[str, str] | None = None, checks_time: bool = True) -> ssl.SSLContext:
    """A TLS context that trusts a PEM bundle, the system CAs, or any server. ``pair`` is the client's certificate and key files.

    As in Go, any certificate of the bundle is an anchor, and the host is never matched against the common name. Raises ValueError.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.hostname_checks_common_name = False
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN | (0 if checks_time else NO_CHECK_TIME)
    if is_insecure:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    elif not authority:
        context.load_default_certs()
    else:
        for block in CERTIFICATE.findall(authority):  # Go skips text, other blocks and broken certificates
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


async def dialled(asked: Exchange) -> tuple[StreamReader, StreamWriter]:
    """A connection for a request. Raises one of FAILURES."""
    name = asked.server_name if asked.context is not None else None
    return await asked.dial(*asked.address, asked.context, name)


async def opened(asked: Exchange) -> Incoming:
    """Send a request on a new connection and read the response headers. Raises one of FAILURES."""
    reader, writer = await dialled(asked)
    try:
        connection = h11.Connection(h11.CLIENT, HEADER_BYTES_MAX)
        parts = urlsplit(asked.url)
        target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        headers = [("Host", parts.netloc), *asked.headers, ("Connection", "close")]
        if asked.body or asked.method not in ("GET", "HEAD"):
            headers.append(("Content-Length", str(len(asked.body))))
        data = connection.send(h11.Request(method=asked.method, target=target, headers=headers)) or b""
        if asked.body:
            data += connection.send(h11.Data(asked.body)) or b""
        writer.write(data + (connection.send(h11.EndOfMessage()) or b""))
        await writer.drain()
        incoming = Incoming(connection, reader, writer)
        await incoming.begin()
    except BaseException:
        writer.close()
        raise
    return incoming


async def exchange(asked: Exchange) -> Received:
    """Send a request, follow redirects and read the full response. Raises one of FAILURES, or ValueError if it is too long."""
    for _ in range(REDIRECTS_MAX):
        received = await _exchange_once(asked)
        location = dict(received.headers).get("location")
        if received.status not in (301, 302, 303, 307, 308) or not location:
            return received
        asked = _redirected(asked, received.status, urljoin(asked.url, location))
    raise ValueError(f"stopped after {REDIRECTS_MAX} redirects")


def _redirected(asked: Exchange, status: int, url: str) -> Exchange:
    """Only 307 and 308 keep the method and the body. Another host goes through the dialer's checks again."""
    scheme = urlsplit(url).scheme
    if scheme not in ("http", "https"):
        raise ValueError(f'unsupported protocol scheme "{scheme}"')
    if status < 307:
        asked = asked._replace(method="GET", body=b"", headers=[each for each in asked.headers if each[0] != "Content-Type"])
    if address_of(url) != address_of(asked.url):
        headers = [each for each in asked.headers if not each[0].startswith("X-Remote-")]
        asked = asked._replace(address=address_of(url), server_name=address_of(url)[0], headers=headers)
    return asked._replace(url=url, context=(asked.context or trusting(b"")) if scheme == "https" else None)


async def _exchange_once(asked: Exchange) -> Received:
    incoming = await opened(asked)
    try:
        parts, size = [], 0
        async for part in incoming.chunks():
            size += len(part)
            if size > REPLY_BYTES_MAX:
                raise ValueError(f"the reply is longer than {REPLY_BYTES_MAX} bytes")
            parts.append(part)
        return Received(incoming.status, incoming.headers, b"".join(parts))
    finally:
        incoming.close()


def go_words(error: Exception, url: str, server_name: str = "") -> str:
    """Go's message for a connection error. ``server_name`` is the expected certificate name, if it differs from the URL's host."""
    host, port = address_of(url)
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code in UNTRUSTED:
            return f"{X509}: certificate signed by unknown authority"
        if error.verify_code in (EXPIRED, NOT_YET):
            return f"{X509}: certificate has expired or is not yet valid"
        if error.verify_code in (OTHER_NAME, OTHER_ADDRESS):
            return f"{X509}: certificate is not valid for any names, but wanted to match {server_name or host}"
        return f"{X509}: {error.verify_message}"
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
