"""Content negotiation for the API server: parse the Accept and Content-Type headers, and choose the format of a response.

Upstream checks Accept twice. Its router, go-restful, first compares only the media types; the handler then also reads their parameters. The
two checks fail with different messages, so both are reproduced.

Upstream: apiserver/pkg/endpoints/handlers/negotiation/negotiate.go, go-restful's Produces and munnerz/goautoneg.
"""

from functools import lru_cache
from typing import NamedTuple

from kubesim.api.errors import ApiError

JSON, YAML, PROTOBUF = "application/json", "application/yaml", "application/vnd.kubernetes.protobuf"
SUPPORTED_MEDIA_TYPES = (JSON, YAML, PROTOBUF)
WITHOUT_PROTOBUF = (JSON, YAML)  # custom resources have no protobuf encoding, except as tables and metadata
META_GROUP = "meta.k8s.io"
TABLE, PARTIAL, PARTIAL_LIST = "Table", "PartialObjectMetadata", "PartialObjectMetadataList"
TRANSFORMS = (TABLE, PARTIAL, PARTIAL_LIST)  # the kinds that a client can request in place of the object, with the parameter "as"
TRANSFORM_VERSIONS = ("v1", "v1beta1")
DISCOVERY_GROUP, DISCOVERY_LIST = "apidiscovery.k8s.io", "APIGroupDiscoveryList"


class ResponseFormat(NamedTuple):
    """The format of a response: its media type, and optionally a ``meta.k8s.io`` kind, such as Table, to return in place of the object."""

    media: str = JSON
    transform: str = ""  # "Table", "PartialObjectMetadata", ..., or ""
    version: str = ""  # the version of meta.k8s.io for ``transform``


DEFAULT = ResponseFormat()


class Clause(NamedTuple):
    """One comma-separated entry of an Accept header."""

    media: str
    parameters: tuple[tuple[str, str], ...]
    quality: float


@lru_cache(maxsize=1024)
def parse_accept(header: str) -> tuple[Clause, ...]:
    """Parse an Accept header. Clauses are sorted by quality and then with wildcards last; ties keep the header's order."""
    clauses = []
    for part in header.split(","):
        name, *parameter_texts = (parameter.strip() for parameter in part.split(";"))
        if not name:
            continue
        parameters = []
        quality = 1.0
        for parameter in parameter_texts:
            key, _, value = parameter.partition("=")
            if key == "q":
                try:
                    quality = float(value)
                except ValueError:
                    quality = 1.0
            else:
                parameters.append((key, value.strip('"')))
        clauses.append(Clause("*/*" if name == "*" else name, tuple(parameters), quality))
    return tuple(sorted(clauses, key=lambda clause: (-clause.quality, (clause.media == "*/*") + clause.media.endswith("/*"))))


def passes_router_check(header: str) -> bool:
    """go-restful's check before any handler runs: whether Accept names an offered media type, ignoring parameters."""
    if not header:
        return True
    return any(part.partition(";")[0].strip() in ("*/*", *SUPPORTED_MEDIA_TYPES) for part in header.split(","))


@lru_cache(maxsize=1024)
def negotiate(
    header: str,
    offered: tuple[str, ...] = SUPPORTED_MEDIA_TYPES,
    transforms: tuple[str, ...] = TRANSFORMS,
    object_media_types: tuple[str, ...] = (),
) -> ResponseFormat | None:
    """Return the format for the best clause of an Accept header that can be satisfied, or None if there is none (406).

    ``offered`` and ``transforms`` are the supported media types and transforms. ``object_media_types``, if not empty, further limits the
    media types of a response without a transform.
    """
    if not header:
        return ResponseFormat(offered[0])
    for clause in parse_accept(header):
        for media in offered:
            if clause.media in (media, "*/*") or (clause.media.endswith("/*") and media.startswith(clause.media[:-1])):
                fmt = _with_parameters(media, clause, transforms)
                if fmt is not None and (fmt.transform or not object_media_types or media in object_media_types):
                    return fmt
    return None


def _with_parameters(media: str, clause: Clause, transforms: tuple[str, ...]) -> ResponseFormat | None:
    """Return the format that a clause's parameters (as, g, v) request, or None if that transform is not supported."""
    values = dict(clause.parameters)
    kind = values.get("as", "")
    if not kind:
        return ResponseFormat(media)
    if kind not in transforms or values.get("g") != META_GROUP or values.get("v") not in TRANSFORM_VERSIONS:
        return None
    return ResponseFormat(media, kind, values["v"])


def content_type_of(header: str) -> str:
    """Return the media type of a Content-Type header, without its parameters."""
    return header.partition(";")[0].strip().lower()


def not_acceptable_to_router() -> ApiError:
    """Return the 406 error of the router's check."""
    message = f"406: Not Acceptable\n\nAvailable representations: {', '.join(SUPPORTED_MEDIA_TYPES)}"
    return ApiError(406, "NotAcceptable", message, {})


def not_acceptable(offered: tuple[str, ...] = SUPPORTED_MEDIA_TYPES) -> ApiError:
    """Return the 406 error of the handler's content negotiation."""
    return ApiError(406, "NotAcceptable", f"only the following media types are accepted: {', '.join(offered)}")


def unsupported_body(accepted: tuple[str, ...] = SUPPORTED_MEDIA_TYPES) -> ApiError:
    """Return the 415 error for the body of a create, update or delete."""
    message = f"the body of the request was in an unknown format - accepted media types include: {', '.join(accepted)}"
    return ApiError(415, "UnsupportedMediaType", message)


def unsupported_patch() -> ApiError:
    """Return the 415 error for an unknown patch type."""
    return ApiError(415, "UnsupportedMediaType", "415: Unsupported Media Type", {})
