"""The ASGI application behind the page's port. It serves the page's files, and passes the page's own requests on to the API server."""

import re
from importlib.resources import files

import orjson

from kubesim.api.errors import ApiError
from kubesim.server.apiserver.app import App, Receive, Scope, Send

FILES = {"/": ("index.html", "text/html"), "/page.css": ("page.css", "text/css"), "/page.js": ("page.js", "text/javascript")}
# Any port is accepted, so that the page can be forwarded with ssh. Another name may be a site's own, which resolves to loopback.
LOOPBACK_HOST = re.compile(r"(127\.0\.0\.1|localhost|\[::1\])(:\d{1,5})?")
FORWARDED_PATH = re.compile(r"/kubesim/[\w/-]+|/apis/apps/v1/namespaces/[\w.-]+/\w+/[\w.-]+/scale")
POLICY = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; form-action 'none'; base-uri 'none'"
HEADERS = (
    (b"content-security-policy", f"{POLICY}; frame-ancestors 'none'".encode()),
    (b"cross-origin-resource-policy", b"same-origin"),
    (b"x-content-type-options", b"nosniff"),
    (b"referrer-policy", b"no-referrer"),
    (b"cache-control", b"no-store"),
)


class Gate:
    """Refuses other hosts and origins, and requests without a token whatever the server allows anonymous users."""

    def __init__(self, app: App) -> None:
        self._app = app
        self.stop = app.stop

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        if scope["type"] != "http":
            await send({"type": "websocket.close"})
            return
        headers = {name.decode("latin-1"): value.decode("latin-1") for name, value in scope["headers"]}
        try:
            _check_origin(headers)
            if scope["path"] in FILES and scope["method"] == "GET":
                name, media_type = FILES[scope["path"]]
                await _respond(send, 200, f"{media_type}; charset=utf-8", (files(__package__) / "static" / name).read_bytes())
                return
            _check_request(scope["raw_path"].decode("latin-1"), headers)
        except ApiError as error:
            await _respond(send, error.code, "application/json", orjson.dumps(error.status))
            return
        await self._app(scope, receive, send)


def _check_origin(headers: dict[str, str]) -> None:
    host = headers.get("host", "")
    if not LOOPBACK_HOST.fullmatch(host):
        raise ApiError(403, "Forbidden", "the page is served only as 127.0.0.1 or localhost")
    if headers.get("origin", f"http://{host}") != f"http://{host}":
        raise ApiError(403, "Forbidden", "the page refuses requests from other origins")


def _check_request(path: str, headers: dict[str, str]) -> None:
    if not FORWARDED_PATH.fullmatch(path):
        raise ApiError(404, "NotFound", "this port serves only the page; use the kubeconfig for the API")
    if not re.fullmatch(r"Bearer \S+", headers.get("authorization", "")):
        raise ApiError(401, "Unauthorized", "Unauthorized")


async def _respond(send: Send, status: int, content_type: str, body: bytes) -> None:
    headers = [(b"content-type", content_type.encode()), (b"content-length", b"%d" % len(body)), *HEADERS]
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": body})
