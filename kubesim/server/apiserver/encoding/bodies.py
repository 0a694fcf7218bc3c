"""Decode request bodies as JSON, YAML or protobuf by Content-Type. ``apiserver.decoding`` then checks them against the schema."""

import re

from kubesim.api.errors import bad_request
from kubesim.api.kinds.contract import Kind
from kubesim.api.kinds.parts.shape import get_in
from kubesim.apiserver import decoding
from kubesim.apiserver.known_bodies import KnownBodies
from kubesim.kernel.time import parse_time
from kubesim.server.apiserver.call import Call
from kubesim.server.apiserver.encoding import protobuf
from kubesim.server.apiserver.encoding.media import JSON, PROTOBUF, YAML, content_type_of, unsupported_body, unsupported_patch
from kubesim.server.apiserver.encoding.schemas import SCHEMAS
from kubesim.types import Object

MICRO_TIMES = {"Lease": (("spec", "acquireTime"), ("spec", "renewTime")), "Event": (("eventTime",), ("series", "lastObservedTime"))}
PATCH_TYPES = {
    "application/json-patch+json": "json",
    "application/merge-patch+json": "merge",
    "application/strategic-merge-patch+json": "strategic",
    "application/apply-patch+yaml": "apply",
}

_known = KnownBodies()


def media_of(call: Call) -> str:
    """The media type of a body, JSON by default. Raises ApiError 415."""
    header = call.headers.get("content-type", "")
    media = content_type_of(header) if header else JSON
    if media not in (JSON, YAML, PROTOBUF):
        raise unsupported_body()
    return media


def patch_type(call: Call) -> str:
    """The patch type for a Content-Type. Raises ApiError 415."""
    found = PATCH_TYPES.get(content_type_of(call.headers.get("content-type", "")))
    if found is None:
        raise unsupported_patch()
    if found == "strategic" and call.route is not None and "definition" in call.route.row:
        raise unsupported_body(
            tuple(media for media, name in PATCH_TYPES.items() if name != "strategic")
        )  # custom resources have no merge keys
    return found


def decode_object(call: Call, kind: Kind) -> Object:
    """The object in the body of a create or update. Raises ApiError 400 or 415."""
    media = media_of(call)
    if media == PROTOBUF:
        return decoding.decoded(kind, protobuf.decode(call.body, kind.api_version, kind.kind))
    validation = call.query.get("fieldValidation", "")
    if media != JSON or kind.is_custom or kind.verbatim_fields or validation == decoding.IGNORE:
        text = decoding.JSON if media == JSON else decoding.YAML
        return decoding.decode_object(kind, call.body, text, validation, call.warn, call.keep)
    found, key = _known.find(kind.schema, call.body)
    if found is not None:
        return found
    warned = len(call.warnings)
    obj = decoding.decode_object(kind, call.body, decoding.JSON, validation, call.warn, call.keep)
    if key is not None and len(call.warnings) == warned and call.decoded is None and isinstance(obj.get("metadata"), dict):
        _known.remember(key, obj)
    return obj


def check_micro_times(kind: Kind, sent: Object | None, old: Object | None) -> None:
    """Raise 400 for a MicroTime without exactly six fractional digits, unless it is the stored instant.

    Virtual times are often whole seconds, which Python's clients write back without a fraction.
    """
    for path in () if kind.is_custom else MICRO_TIMES.get(kind.kind, ()):
        text, stored = get_in(sent, *path), get_in(old, *path)
        if text and not re.match(r"\.\d{6}\D", text[19:]) and not (stored and parse_time(stored) == parse_time(text)):
            why = f'parsing time "{text}" as "2006-01-02T15:04:05.000000Z07:00": cannot parse "{text[19:]}" as ".000000"'
            raise bad_request(f'{kind.kind} in version "{kind.version}" cannot be handled as a {kind.kind}: {why}')


def decode_part(call: Call, api_version: str, kind: str) -> Object:
    """Decode the body of a subresource or review request; empty if there is none.

    It is checked as ``kind``. If it declares another type, that is kept for the caller to handle. Raises ApiError 400 or 415.
    """
    media = media_of(call)
    if not call.body:
        return {}
    if media == PROTOBUF:
        return decoding.decoded_part(protobuf.decode(call.body, api_version, kind), api_version, kind, SCHEMAS[api_version, kind])
    try:
        body = decoding.read(call.body, decoding.JSON if media == JSON else decoding.YAML)
    except ValueError as error:
        raise bad_request(f"couldn't get version/kind; json parse error: {error}") from None
    value, schema = body.value, SCHEMAS[api_version, kind]
    if not isinstance(value, dict):
        return {}
    found = decoding.decoded_part(value, api_version, kind, schema)
    validation = call.query.get("fieldValidation", "")
    if validation != decoding.IGNORE and (value.get("kind") or kind) == kind:
        decoding.report(kind, api_version.rpartition("/")[2], body.strict_errors(schema), validation, call.warn)
    return found


def decode_delete_options(call: Call) -> Object:
    """The DeleteOptions in the body of a delete. Raises ApiError 400 or 415."""
    if not call.body:
        return {}
    media = media_of(call)
    if media == PROTOBUF:
        return protobuf.decode(call.body, "v1", "DeleteOptions")
    return decoding.decode_delete_options(call.body, decoding.JSON if media == JSON else decoding.YAML)


def decode_patch(call: Call, type_: str) -> decoding.Body:
    """Decode a patch body according to its patch type. Raises ApiError 400."""
    return decoding.decode_patch(call.body, type_)
