"""Serve the API server's non-resource URLs: discovery, version, health, metrics, OpenAPI and the ServiceAccount token keys."""

from collections.abc import Callable
from hashlib import sha512
from typing import Any

import orjson

from kubesim.api.release import Release
from kubesim.apiserver.registry import no_such_method
from kubesim.server.apiserver import health
from kubesim.server.apiserver.call import Call
from kubesim.server.apiserver.discovery import documents as discovery
from kubesim.server.apiserver.discovery.routes import Routes
from kubesim.server.apiserver.encoding.encoder import Encoder
from kubesim.server.apiserver.encoding.media import (
    DISCOVERY_GROUP,
    DISCOVERY_LIST,
    JSON,
    PROTOBUF,
    SUPPORTED_MEDIA_TYPES,
    YAML,
    negotiate,
    not_acceptable,
    parse_accept,
)
from kubesim.server.apiserver.responses import Response, text_response

GET_ONLY_PATHS = frozenset(("/version", "/api", "/api/v1", "/.well-known/openid-configuration", "/openid/v1/jwks"))
CACHED_DOCUMENTS_MAX = 1000  # shrinks to 1
AGGREGATED_PARAMETERS = f"g={DISCOVERY_GROUP};v=v2;as={DISCOVERY_LIST}"


def version_document(release: Release) -> dict[str, str]:
    """Return what /version serves."""
    return {
        "major": "1",
        "minor": str(release.minor),
        "emulationMajor": "1",
        "emulationMinor": str(release.minor),
        "minCompatibilityMajor": "1",
        "minCompatibilityMinor": str(release.minor - 1),
        "gitVersion": release.git_version,
        "gitCommit": "$Format:%H$",
        "gitTreeState": "",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "go1.26.6",
        "compiler": "gc",
        "platform": "linux/amd64",
    }


class NonResourceHandler:
    """Handles the requests that name no resource.

    ``failing`` returns the health checks that fail, with their reasons, and ``metrics`` returns the text of /metrics. ``openapi`` serves
    /openapi, and ``issuer`` provides the OpenID documents; without them, those paths are not served.
    """

    def __init__(
        self, routes: Routes, encoder: Encoder, server_address: str, failing: Callable[[], dict[str, str]], metrics: Callable[[], str],
        openapi: Any = None, issuer: Any = None,
    ) -> None:  # fmt: skip
        self._routes = routes
        self._encoder = encoder
        self._server_address = server_address
        self._failing_checks = failing
        self._metrics = metrics
        self.openapi = openapi
        self._issuer = issuer
        self._discovery_cache: dict[tuple[Any, ...], Response] = {}

    def respond(self, call: Call) -> Response | None:
        """The response, or None if the path is not served. Raises ApiError."""
        path = call.path.rstrip("/") or "/"
        parts = path.strip("/").split("/")
        if call.method != "GET" and self._is_get_only(path, parts):
            raise no_such_method()
        if parts[0] in health.CHECKS:
            return health.respond(path, call.uri.partition("?")[2], self._failing_checks())
        if parts[0] == "openapi" and self.openapi is not None:
            found: Response | None = self.openapi.respond(call, parts[1:])
            return found
        if path == "/version":
            return Response(200, orjson.dumps(version_document(self._routes.release), option=orjson.OPT_INDENT_2))
        if path == "/":
            return Response(
                200, orjson.dumps({"paths": discovery.root_paths(self._routes, health.INDEXED_CHECKS)}, option=orjson.OPT_INDENT_2)
            )
        if path == "/metrics":
            return text_response(self._metrics())
        if self._issuer is not None and path == "/.well-known/openid-configuration":
            return Response(200, orjson.dumps(self._issuer.configuration(self._server_address)))
        if self._issuer is not None and path == "/openid/v1/jwks":
            return Response(200, orjson.dumps(self._issuer.keys()), "application/jwk-set+json")
        if parts[0] in ("api", "apis"):
            return self._cached_discovery(call, parts)
        return None

    def _is_get_only(self, path: str, parts: list[str]) -> bool:
        """Whether upstream allows only GET on this path. Its other paths, including /apis and health, ignore the method."""
        if path in GET_ONLY_PATHS:
            return True
        if parts[0] != "apis" or len(parts) != 3:
            return False
        return any(not route.is_custom for route in self._routes.of_version(parts[1], parts[2]))

    def _cached_discovery(self, call: Call, parts: list[str]) -> Response | None:
        """Return a discovery document, or 304 if the client's ETag matches. The cache is keyed by the version of the routing table."""
        accept = call.headers.get("accept", "")
        key = (self._routes.generation, accept, *parts)
        found = self._discovery_cache.get(key)
        if found is None:
            found = self._build_discovery(accept, parts)
            if found is None:
                return None
            if len(self._discovery_cache) > CACHED_DOCUMENTS_MAX:
                self._discovery_cache.clear()
            self._discovery_cache[key] = found
        if ("ETag", call.headers.get("if-none-match")) in found.headers:
            return Response(304, body=b"", content_type="", headers=found.headers)
        return found

    def _build_discovery(self, accept: str, parts: list[str]) -> Response | None:
        routes = self._routes
        document: dict[str, Any] | None = None
        if len(parts) == 1:  # /api or /apis
            media = aggregated_media(accept)
            if media:
                document = discovery.aggregated(routes, is_core=parts[0] == "api")
                content = self._encoder.encode_object({"metadata": {}, "items": document["items"]}, JSON)
                headers = (("ETag", f'"{sha512(content).hexdigest().upper()}"'), ("Vary", "Accept"), ("Cache-Control", "public"))
                return Response(200, self._encoder.encode_object(document, media), f"{media};{AGGREGATED_PARAMETERS}", headers)
            document = discovery.api_versions(self._server_address) if parts[0] == "api" else discovery.group_list(routes)
        elif len(parts) == 2:  # /api/VERSION or /apis/GROUP
            document = discovery.resource_list(routes, "", parts[1]) if parts[0] == "api" else discovery.group(routes, parts[1])
        elif len(parts) == 3 and parts[0] == "apis":  # /apis/GROUP/VERSION
            document = discovery.resource_list(routes, parts[1], parts[2])
        if document is None:
            return None
        fmt = negotiate(accept, SUPPORTED_MEDIA_TYPES, transforms=())
        if fmt is None:
            raise not_acceptable()
        return Response(200, self._encoder.encode_object(document, fmt.media), fmt.media)


def aggregated_media(accept: str) -> str:
    """The requested media type for aggregated discovery, or "" for legacy discovery."""
    for clause in parse_accept(accept):
        values = dict(clause.parameters)
        if not values.get("as") and clause.media in (JSON, YAML, PROTOBUF, "*/*"):
            return ""
        is_aggregated = (values.get("g"), values.get("v"), values.get("as")) == (DISCOVERY_GROUP, "v2", DISCOVERY_LIST)
        if is_aggregated and clause.media in (JSON, PROTOBUF):
            return clause.media
    return ""
