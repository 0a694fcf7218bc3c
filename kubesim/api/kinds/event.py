"""Event of the core group. Upstream: pkg/registry/core/event/strategy.go, ValidateEventCreate."""

from collections.abc import Sequence
from functools import lru_cache
from typing import Any

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, Kind
from kubesim.api.kinds.parts.checks import text_errors
from kubesim.api.kinds.parts.columns import NAME
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.shape import fill, get_in
from kubesim.api.kinds.parts.table import UNKNOWN, human_duration
from kubesim.kernel.time import parse_time
from kubesim.types import Object

_DEFAULTS: Object = {
    "source": {},
    "firstTimestamp": None,
    "lastTimestamp": None,
    "eventTime": None,
    "reportingComponent": "",
    "reportingInstance": "",
}

_ALWAYS = frozenset(_DEFAULTS)
_NOBODY: Object = {}
WORD_SIZE_MAX, MESSAGE_SIZE_MAX = 128, 1024
_SIZE_LIMITS = {"reportingInstance": WORD_SIZE_MAX, "action": WORD_SIZE_MAX, "reason": WORD_SIZE_MAX, "message": MESSAGE_SIZE_MAX}


def _default(event: Object) -> Object:
    """Upstream writes these fields even when they are empty."""
    if event.keys() >= _ALWAYS:
        return event
    missing = {name: value for name, value in _DEFAULTS.items() if name not in event}
    return {**fill(event, {"source": {}}), **{name: value for name, value in missing.items() if name != "source"}} if missing else event


_namespace_check = lru_cache(1024)(names.check_dns_subdomain)


def size_limits(event: Object) -> dict[str, int]:
    """The largest size in bytes of each free-text field; only Events with an ``eventTime`` have limits."""
    return _SIZE_LIMITS if event.get("eventTime") else {}


def _validate(event: Object) -> Sequence[FieldError]:
    wrong = metadata_errors(event)
    involved, own = (event.get("involvedObject") or _NOBODY).get("namespace") or "", event["metadata"].get("namespace", "")
    is_new = bool(event.get("eventTime"))
    without_namespace = ("", "default", "kube-system") if is_new else ("", "default")
    if (involved != own and not is_new) if involved else own not in without_namespace:
        wrong.append(field.invalid("involvedObject.namespace", involved, "does not match event.namespace"))
    if is_new:
        wrong += _reporter_errors(event)
    if wrong:  # upstream checks the namespace twice; without an error so far it is a DNS label, which is a subdomain
        wrong += [field.invalid("metadata.namespace", own, message) for message in _namespace_check(own)]
    return wrong


def _reporter_errors(event: Object) -> list[FieldError]:
    """Validate a new-style Event (one with ``eventTime``): reporter, action and reason are required and limited in length."""
    wrong = text_errors(event.get("reportingComponent") or "", "reportingComponent", names.check_qualified_name)
    if not event.get("reportingComponent"):
        wrong.insert(0, field.required("reportingComponent"))
    for name, size_max in _SIZE_LIMITS.items():
        text = event.get(name) or ""
        if not text and name != "message":
            wrong.append(field.required(name))
        if len(text.encode()) > size_max:
            wrong.append(field.invalid(name, "", f"can have at most {size_max} characters"))
    return wrong


def _since(time: str | None, now_ns: int) -> str:
    return human_duration((now_ns - parse_time(time)) // 1_000_000_000) if time else UNKNOWN


def _first_cell(event: Object, now_ns: int) -> str:
    return _since(event.get("firstTimestamp") or event.get("eventTime"), now_ns)


def _last_cell(event: Object, now_ns: int) -> str:
    series, last = event.get("series"), event.get("lastTimestamp")
    if series is not None:
        return _since(series.get("lastObservedTime"), now_ns)
    return _since(last, now_ns) if last else _first_cell(event, now_ns)


def _count_cell(event: Object, now_ns: int) -> int:
    series = event.get("series")
    found: int = event.get("count") or 1 if series is None else series.get("count", 0)
    return found


def _object_cell(event: Object, now_ns: int) -> str:
    involved = event.get("involvedObject") or {}
    kind: str = involved.get("kind", "").lower()
    return f"{kind}/{involved['name']}" if involved.get("name") else kind


def _source_cell(event: Object, now_ns: int) -> str:
    """The source component and host, or the reporting controller and instance."""
    source = event.get("source") or {}
    component: str = source.get("component") or event.get("reportingComponent") or ""
    host = source.get("host") or event.get("reportingInstance")
    return f"{component}, {host}" if host else component


def _involved(name: str) -> Any:
    return lambda event: get_in(event, "involvedObject", name) or ""


def _source(event: Object) -> str:
    return get_in(event, "source", "component") or event.get("reportingComponent") or ""


KIND = Kind(
    group="",
    version="v1",
    kind="Event",
    plural="events",
    short_names=("ev",),
    schema="io.k8s.api.core.v1.Event",
    default=_default,
    validate=_validate,
    validate_update=metadata_update_errors,
    columns=(
        Column("Last Seen", "string", _last_cell),
        Column("Type", "string", lambda event, now_ns: event.get("type", "")),
        Column("Reason", "string", lambda event, now_ns: event.get("reason", "")),
        Column("Object", "string", _object_cell),
        Column("Subobject", "string", lambda event, now_ns: get_in(event, "involvedObject", "fieldPath") or "", 1),
        Column("Source", "string", _source_cell, 1),
        Column("Message", "string", lambda event, now_ns: (event.get("message") or "").strip()),
        Column("First Seen", "string", _first_cell, 1),
        Column("Count", "string", _count_cell, 1),
        NAME._replace(priority=1),
    ),
    selectable_fields={
        **{
            f"involvedObject.{name}": _involved(name)
            for name in ("kind", "namespace", "name", "uid", "apiVersion", "resourceVersion", "fieldPath")
        },
        "reason": lambda event: event.get("reason") or "",
        "reportingComponent": lambda event: event.get("reportingComponent") or "",
        "source": _source,
        "type": lambda event: event.get("type") or "",
    },
    has_generation=False,
    allow_create_on_update=True,
)
