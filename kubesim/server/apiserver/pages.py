"""The non-resource URLs: discovery, version, health, metrics, OpenAPI and the ServiceAccount token keys."""

from collections.abc import Callable
from hashlib import sha512
from typing import Any

import orjson

from kubesim.apiserver.registry import no_such_method
from kubesim.server.apiserver import health
from kubesim.server.apiserver.answers import Answer, text
from kubesim.server.apiserver.call import Call
from kubesim.server.apiserver.discovery import documents as discovery
from kubesim.server.apiserver.discovery.routes import Routes
from kubesim.server.apiserver.encoding.encoder import Encoder
from kubesim.server.apiserver.encoding.media import (
    DISCOVERY_GROUP,
    DISCOVERY_LIST,
    JSON,
    OFFERED,
    PROTOBUF,
    YAML,
    Form,
    negotiate,
    not_acceptable,
    parse_accept,
)

VERSION = {
    "major": "1",
    "minor": "36",
    "emulationMajor": "1",
    "emulationMinor": "36",
    "minCompatibilityMajor": "1",
    "minCompatibilityMinor": "35",
    "gitVersion": "v1.36.2",
    "gitCommit": "$Format:%H$",
    "gitTreeState": "",
    "buildDate": "1970-01-01T00:00:00Z",
    "goVersion": "go1.26.6",
    "compiler": "gc",
    "platform": "linux/amd64",
}
ONLY_READ = frozenset(("/version", "/api", "/api/v1", "/.well-known/openid-configuration", "/openid/v1/jwks"))
AGGREGATED_TYPE = f"g={DISCOVERY_GROUP};v=v2;as={DISCOVERY_LIST}"


class Pages:
    """Serves non-resource requests."""

    def __init__(
        self, routes: Routes, encoder: Encoder, server_address: str, failing: Callable[[], dict[str, str]], metrics: Callable[[], str],
        openapi: Any = None, issuer: Any = None,
    ) -> None:  # fmt: skip
        self._routes = routes
        self._encoder = encoder
        self._server_address = server_address
        self._failing = failing
        self._metrics = metrics
        self.openapi = openapi
        self._issuer = issuer
        self._remembered: dict[tuple[Any, ...], Answer] = {}

    def answer(self, call: Call) -> Answer | None:
        """The response, or None if the path is not served. Raises ApiError."""
        path = call.path.rstrip("/") or "/"
        parts = path.strip("/").split("/")
        if call.method != "GET" and self._is_only_read(path, parts):
            raise no_such_method()
        if parts[0] in health.CHECKS:
            return health.answer(path, call.query, self._failing())
        if parts[0] == "openapi" and self.openapi is not None:
            found: Answer | None = self.openapi.answer(call, parts[1:])
            return found
        if path == "/version":
            return Answer(200, orjson.dumps(VERSION, option=orjson.OPT_INDENT_2))
        if path == "/":
            return Answer(200, orjson.dumps({"paths": discovery.root_paths(self._routes, health.LISTED)}, option=orjson.OPT_INDENT_2))
        if path == "/metrics":
            return text(self._metrics(), headers=())
        if self._issuer is not None and path == "/.well-known/openid-configuration":
            return Answer(200, orjson.dumps(self._issuer.configuration(self._server_address)))
        if self._issuer is not None and path == "/openid/v1/jwks":
            return Answer(200, orjson.dumps(self._issuer.keys()), "application/jwk-set+json")
        if parts[0] in ("api", "apis"):
            return self._discovery(call, parts)
        return None

    def _is_only_read(self, path: str, parts: list[str]) -> bool:
        """Whether upstream allows only GET on this path. Its other paths, including /apis and health, ignore the method."""
        if path in ONLY_READ:
            return True
        if parts[0] != "apis" or len(parts) != 3:
            return False
        return any("definition" not in route.row for route in self._routes.of_version(parts[1], parts[2]))

    def _discovery(self, call: Call, parts: list[str]) -> Answer | None:
        accept = call.headers.get("accept", "")
        key = (self._routes.generation, accept, *parts)
        found = self._remembered.get(key)
        if found is None:
            found = self._discover(accept, parts)
            if found is None:
                return None
            if len(self._remembered) > 1000:
                self._remembered.clear()
            self._remembered[key] = found
        if ("ETag", call.headers.get("if-none-match")) in found.headers:
            return Answer(304, b"", "", found.headers)
        return found

    def _discover(self, accept: str, parts: list[str]) -> Answer | None:
        routes = self._routes
        if len(parts) == 1:
            media = aggregated_media(accept)
            if media:
                document = discovery.aggregated(routes, parts[0] == "api")
                content = self._encoder.any({"metadata": {}, "items": document["items"]}, JSON)
                headers = (("ETag", f'"{sha512(content).hexdigest().upper()}"'), ("Vary", "Accept"), ("Cache-Control", "public"))
                return Answer(200, self._encoder.any(document, media), f"{media};{AGGREGATED_TYPE}", headers)
            document = discovery.api_versions(self._server_address) if parts[0] == "api" else discovery.group_list(routes)
        elif parts[0] == "api":
            found = discovery.resource_list(routes, "", parts[1]) if len(parts) == 2 else None
            if found is None:
                return None
            document = found
        else:
            found = discovery.group(routes, parts[1]) if len(parts) == 2 else None
            if len(parts) == 3:
                found = discovery.resource_list(routes, parts[1], parts[2])
            if found is None:
                return None
            document = found
        form: Form | None = negotiate(accept, OFFERED, ())
        if form is None:
            raise not_acceptable()
        return Answer(200, self._encoder.any(document, form.media), form.media)


def aggregated_media(accept: str) -> str:
    """The requested media type for aggregated discovery, or "" for legacy discovery."""
    for clause in parse_accept(accept):
        values = dict(clause.parameters)
        if not values.get("as") and clause.media in (JSON, YAML, PROTOBUF, "*/*"):
            return ""
        wanted = (values.get("g"), values.get("v"), values.get("as")) == (DISCOVERY_GROUP, "v2", DISCOVERY_LIST)
        if wanted and clause.media in (JSON, PROTOBUF):
            return clause.media
    return ""
