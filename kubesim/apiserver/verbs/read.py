"""The apiserver's handlers for get and list, at the latest or at an earlier etcd revision.

All pages of a list show the same revision: a continue token holds the revision of the first page and the next key. If that revision is
compacted, the response is 410 with a token that continues at the latest revision.

The handlers are generators. They yield the etcd requests ``("get", key)`` and ``Range``, and the apiserver
resumes them with each response. A revision of 0 means the latest, and a limit of 0 means none.

Upstream: registry/generic/registry/store.go (Get, List), storage/etcd3/store.go and storage/continue.go.
"""

import base64
from collections.abc import Generator, Mapping
from string import ascii_letters, digits
from typing import Any

import orjson

from kubesim.api import field
from kubesim.api.errors import ApiError, FieldError, bad_request, gone, invalid, not_found
from kubesim.api.go.json_text import loads
from kubesim.apiserver.lazy_leases import LAZILY_RENEWED, renew
from kubesim.apiserver.pipeline import Pipeline
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.selection import candidate_keys, compile_selection
from kubesim.etcd.requests import Range
from kubesim.types import Object

TOKEN_VERSION = "meta.k8s.io/v1"
_BASE64 = frozenset(ascii_letters + digits + "-_")
LIST_TOO_OLD = "The resourceVersion for the provided list is too old."
TOKEN_TOO_OLD = (
    "The provided continue parameter is too old to display a consistent list result. You can start a new list without "
    "the continue parameter, or use the continue token in this response to retrieve the remainder of the results. "
    "Continuing with the provided token results in an inconsistent list - objects that were created, modified, or deleted between "
    "the time the first chunk was returned and now may show up in the list."
)
UINT64_MAX = 2**64 - 1


def get(api: Pipeline, resource: Resource, request: Request) -> Generator[Any, Any, Object]:
    """Read one object. Raises 404, or 504 for a version that does not exist yet."""
    version = _parse_version(request.options.get("resourceVersion"), list_prefix="")
    if version > api.storage.store.revision:
        raise too_large(version, api.storage.store.revision)
    record = yield ("get", resource.key(request.namespace, request.name))
    if record is None:
        raise not_found(resource.name, request.name)
    if resource.name in LAZILY_RENEWED:  # to save time, a Lease's periodic renewals may be written only when it is read
        return (yield from renew(api.storage, resource, record))
    return (yield from api.storage.read(request, resource, [record]))[0]


def list_(api: Pipeline, resource: Resource, request: Request) -> Generator[Any, Any, Object]:
    """List objects in key order. Raises 400 for a bad selector or token, 410 when the version asked for is compacted."""
    options = request.options
    selection = (request.namespace, options.get("labelSelector", ""), options.get("fieldSelector", ""))
    matches = compile_selection(resource, *selection)
    revision, start_key = _list_start(request, api.storage.store.revision)
    start, end = resource.range(request.namespace)
    # Upstream serves resourceVersion=0 from its watch cache, which ignores the limit.
    limit = 0 if options.get("resourceVersion") == "0" else max(0, int(options.get("limit") or 0))
    if not revision and resource.name in LAZILY_RENEWED:
        # Write the pending renewals of all Leases first. The zeros ask for the latest revision and no limit.
        for record in (yield Range(start, end)).kvs:
            yield from renew(api.storage, resource, record)
    may_fail = resource.codec is not None and not resource.codec.is_plain  # for an object in a dropped version, even if it is not selected
    keys = None if revision or start_key or may_fail else candidate_keys(api.storage.indexes, resource, *selection)
    listing: Object = {"kind": resource.list_kind, "apiVersion": resource.api_version}
    if keys is not None and (not limit or len(keys) < limit):  # so the list has one page, and no continue token
        listing["metadata"] = {"resourceVersion": str(api.storage.store.revision)}
        candidates = yield from api.storage.read(request, resource, api.storage.indexes.records(keys))
        return listing | {"items": list(filter(matches, candidates))}
    items: list[Object] = []
    cursor = start + start_key.encode() if start_key else start
    while True:
        page = yield from _page(api, request, cursor, end, revision, limit - len(items) if limit else 0)
        revision = revision or page.revision
        items += filter(matches, (yield from api.storage.read(request, resource, page.kvs)))
        if not page.more or (limit and len(items) >= limit):
            break
        cursor = page.kvs[-1].key + b"\0"
    metadata: Object = {"resourceVersion": str(revision)}
    if page.more:
        metadata["continue"] = encode_token(revision, page.kvs[-1].key[len(start) :].decode() + "\0")
        if matches is None or (request.namespace and not options.get("labelSelector") and not options.get("fieldSelector")):
            metadata["remainingItemCount"] = page.count - len(page.kvs)
    return listing | {"metadata": metadata, "items": items}


def _page(api: Pipeline, request: Request, start: bytes, end: bytes, revision: int, limit: int) -> Generator[Any, Any, Any]:
    """Read one range from etcd. Raises 410 if ``revision`` is compacted."""
    if revision and revision < api.storage.store.compact_revision:
        if not request.options.get("continue"):
            raise gone(LIST_TOO_OLD)
        error = gone(TOKEN_TOO_OLD)
        rest = start[len(_range_start(api, request)) :].decode()
        error.details = {}
        error.continue_token = encode_token(-1, rest)  # type: ignore[attr-defined]  # -1: continue at the latest revision
        raise error
    page = yield Range(start, end, revision, limit)
    return page


def _range_start(api: Pipeline, request: Request) -> bytes:
    return api.storage.registry.resource(request.resource).range(request.namespace)[0]


def _list_start(request: Request, latest: int) -> tuple[int, str]:
    """Return the revision to list at (0 for the latest) and the key to start at (empty for the first)."""
    options = request.options
    version_text, match, token = options.get("resourceVersion"), options.get("resourceVersionMatch"), options.get("continue")
    _check_options(options)
    if token:
        revision, start_key = decode_token(token)
        if version_text and version_text != "0":
            raise bad_request("specifying resource version is not allowed when using continue")
        return max(revision, 0), start_key
    version = _parse_version(version_text, list_prefix="invalid resource version: ")
    if version > latest:
        raise too_large(version, latest)
    exact = match == "Exact" or (not match and bool(options.get("limit")) and version > 0)
    return (version, "") if exact else (0, "")


def _check_options(options: Mapping[str, Any]) -> None:
    version, match, token = options.get("resourceVersion"), options.get("resourceVersionMatch"), options.get("continue")
    if not match:
        return
    errors: list[FieldError] = []
    if not version:
        errors.append(field.forbidden("resourceVersionMatch", "resourceVersionMatch is forbidden unless resourceVersion is provided"))
    if token:
        errors.append(field.forbidden("resourceVersionMatch", "resourceVersionMatch is forbidden when continue is provided"))
    if match not in ("Exact", "NotOlderThan"):
        errors.append(field.not_supported("resourceVersionMatch", match, ("Exact", "NotOlderThan", "")))
    if match == "Exact" and version == "0":
        errors.append(field.forbidden("resourceVersionMatch", 'resourceVersionMatch "exact" is forbidden for resourceVersion "0"'))
    if errors:
        raise invalid("ListOptions", "", errors, "meta.k8s.io")


def _parse_version(text: str | None, list_prefix: str) -> int:
    """Parse a resourceVersion; return 0 if it is empty.

    As upstream, an invalid version is a 400 for a list and a 500 for a get. ``list_prefix`` starts the message of a list, and is "" for a
    get.
    """
    if not text:
        return 0
    if text.isdecimal() and len(text) <= len(str(UINT64_MAX)) and int(text) <= UINT64_MAX:
        return int(text)
    why = "value out of range" if text.isdecimal() else "invalid syntax"
    message = f"resourceVersion: Invalid value: {field.quote(text)}: strconv.ParseUint: parsing {field.quote(text)}: {why}"
    raise bad_request(list_prefix + message) if list_prefix else ApiError(500, "", message)


def too_large(version: int, latest: int) -> ApiError:
    """The 504 for a future resourceVersion. Upstream first waits three seconds for it."""
    details = {"causes": [{"reason": "ResourceVersionTooLarge", "message": "Too large resource version"}], "retryAfterSeconds": 1}
    return ApiError(504, "Timeout", f"Timeout: Too large resource version: {version}, current: {latest}", details)


def encode_token(revision: int, start: str) -> str:
    """A continue token: base64 (URL alphabet, no padding) of upstream's JSON."""
    text = orjson.dumps({"v": TOKEN_VERSION, "rv": revision, "start": start})
    return base64.urlsafe_b64encode(text).rstrip(b"=").decode()


def decode_token(token: str) -> tuple[int, str]:
    """Return the revision and the start key in a continue token. Raises 400 if the token is malformed."""
    try:
        content = loads(_from_base64(token))
    except ValueError as error:
        raise _bad_token(str(error)) from None
    if not isinstance(content, dict) or content.get("v") != TOKEN_VERSION:
        version = content.get("v", "") if isinstance(content, dict) else ""
        raise _bad_token(f"server does not recognize this encoded version {version}")
    start, revision = content.get("start", ""), content.get("rv", 0)
    if not isinstance(revision, int) or revision == 0:
        raise _bad_token(f"incorrect encoded start resourceVersion (version {TOKEN_VERSION})")
    if not start:
        raise _bad_token(f"encoded start key empty (version {TOKEN_VERSION})")
    if not isinstance(start, str) or any(part in ("", ".", "..") for part in start.removeprefix("/").split("/")):
        raise _bad_token(str(start))
    return revision, start


def _from_base64(token: str) -> bytes:
    """Decode unpadded base64. Raises ValueError with Go's message."""
    valid_count = next((index for index, letter in enumerate(token) if letter not in _BASE64), len(token))
    if valid_count < len(token) or valid_count % 4 == 1:
        position = min(valid_count, len(token) - 1)  # the first invalid letter, or the last letter if only the length is wrong
        raise ValueError(f"illegal base64 data at input byte {position}")
    return base64.urlsafe_b64decode(token + "=" * (-valid_count % 4))


def _bad_token(why: str) -> ApiError:
    return bad_request(f"invalid continue token: continue key is not valid: {why}")
