"""The Event kind (core/v1): its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/registry/core/event/strategy.go, ValidateEventCreate.
"""

from collections.abc import Sequence
from functools import lru_cache

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, Strategy
from kubesim.api.kinds.parts.cells import field_cell
from kubesim.api.kinds.parts.checks import missing_fields_errors, syntax_errors
from kubesim.api.kinds.parts.columns import NAME
from kubesim.api.kinds.parts.copy_on_write import get_in, text_at, with_defaults
from kubesim.api.kinds.parts.metadata import IMMUTABLE, finalizer_errors, metadata_errors
from kubesim.api.kinds.parts.table import age_text
from kubesim.api.meta import without_keys
from kubesim.types import Object

_DEFAULTS: Object = {
    "source": {},
    "firstTimestamp": None,
    "lastTimestamp": None,
    "eventTime": None,
    "reportingComponent": "",
    "reportingInstance": "",
}

_ALWAYS_PRESENT_FIELDS = frozenset(_DEFAULTS)
_DEPRECATED_FIELDS = ("firstTimestamp", "lastTimestamp", "count", "source")
_EMPTY_REFERENCE: Object = {}
SHORT_FIELD_SIZE_MAX, MESSAGE_SIZE_MAX = 128, 1024
_SIZE_LIMITS = {
    "reportingInstance": SHORT_FIELD_SIZE_MAX,
    "action": SHORT_FIELD_SIZE_MAX,
    "reason": SHORT_FIELD_SIZE_MAX,
    "message": MESSAGE_SIZE_MAX,
}
_IMMUTABLE_FIELDS = ("involvedObject", "type", "eventTime", "related", "reportingComponent", *_SIZE_LIMITS)


def _default(event: Object) -> Object:
    """Add the fields that upstream serializes even when they are empty."""
    if event.keys() >= _ALWAYS_PRESENT_FIELDS:
        return event
    # A null ``source`` becomes {} too. The other fields are set only if they are absent.
    return with_defaults(event, {"source": {}}) | without_keys(_DEFAULTS, "source", *event)


_check_dns_subdomain_cached = lru_cache(maxsize=1024)(names.check_dns_subdomain)


def size_limits(event: Object) -> dict[str, int]:
    """Return the maximum size in bytes of each free-text field. Only Events with an ``eventTime`` have limits."""
    return _SIZE_LIMITS if event.get("eventTime") else {}


def _validate(event: Object) -> Sequence[FieldError]:
    errs = metadata_errors(event, check=names.check_path_segment, allows_bare_finalizers=True)
    object_namespace = (event.get("involvedObject") or _EMPTY_REFERENCE).get("namespace") or ""
    event_namespace = event["metadata"].get("namespace", "")
    is_new_style = bool(event.get("eventTime"))  # in the style of events.k8s.io, which has stricter rules than the legacy style
    if object_namespace:
        is_mismatch = object_namespace != event_namespace and not is_new_style
    else:  # an Event about a cluster-scoped object
        allowed_namespaces = ("", "default", "kube-system") if is_new_style else ("", "default")
        is_mismatch = event_namespace not in allowed_namespaces
    if is_mismatch:
        errs.append(field.invalid("involvedObject.namespace", object_namespace, "does not match event.namespace"))
    if is_new_style:
        errs += _reporter_errors(event)
    # Upstream checks the namespace again, as a DNS subdomain. That cannot fail unless the stricter DNS label check above failed.
    if errs:
        errs += syntax_errors(event_namespace, "metadata.namespace", _check_dns_subdomain_cached)
    return errs


def _reporter_errors(event: Object) -> list[FieldError]:
    """Validate a new-style Event (one with ``eventTime``): reporter, action and reason are required and limited in length."""
    errs = syntax_errors(event.get("reportingComponent") or "", "reportingComponent", names.check_qualified_name)
    if not event.get("reportingComponent"):
        errs.insert(0, field.required("reportingComponent"))
    for name, size_max in _SIZE_LIMITS.items():
        text = event.get(name) or ""
        if not text and name != "message":
            errs.append(field.required(name))
        if len(text.encode()) > size_max:
            errs.append(field.invalid(name, "", f"can have at most {size_max} characters"))
    return errs


def strict_errors(event: Object, old: Object | None) -> list[FieldError]:
    """Validate what only events.k8s.io/v1 requires of an Event, which is given in the form of core/v1."""
    errs = metadata_errors(event) if old is None else finalizer_errors(event["metadata"].get("finalizers", ()))
    series = event.get("series")
    if series is not None and series != get_in(old, "series"):
        if series.get("count", 0) < 2:
            errs.append(field.invalid("series.count", "", "should be at least 2"))
        errs += missing_fields_errors(series, "series", "lastObservedTime")
    if old is not None:
        changed = [name for name in (*_DEPRECATED_FIELDS, *_IMMUTABLE_FIELDS) if _content(event, name) != _content(old, name)]
        return errs + [field.invalid(name, event.get(name, ""), IMMUTABLE) for name in changed]
    if not event.get("eventTime"):
        errs.append(field.required("eventTime"))
    if event.get("type") not in ("Normal", "Warning"):
        errs.append(field.invalid("type", "", f"has invalid value: {event.get('type', '')}"))
    return errs + [field.invalid(name, "", "needs to be unset") for name in _DEPRECATED_FIELDS if event.get(name)]


def _content(event: Object, name: str) -> object:
    """Return a field's value, or None if Go cannot tell it from an absent one."""
    return event.get(name) if name == "related" else event.get(name) or None


def _first_seen_cell(event: Object, now_ns: int) -> str:
    return age_text(event.get("firstTimestamp") or event.get("eventTime"), now_ns)


def _last_seen_cell(event: Object, now_ns: int) -> str:
    series, last = event.get("series"), event.get("lastTimestamp")
    if series is not None:
        return age_text(series.get("lastObservedTime"), now_ns)
    return age_text(last, now_ns) if last else _first_seen_cell(event, now_ns)


def _count_cell(event: Object, now_ns: int) -> int:
    series = event.get("series")
    count: int = (event.get("count") or 1) if series is None else series.get("count", 0)
    return count


def _object_cell(event: Object, now_ns: int) -> str:
    involved = event.get("involvedObject") or {}
    kind: str = involved.get("kind", "").lower()
    return f"{kind}/{involved['name']}" if involved.get("name") else kind


def _source_cell(event: Object, now_ns: int) -> str:
    """Format the source component and host, or else the reporting controller and instance."""
    source = event.get("source") or {}
    component: str = source.get("component") or event.get("reportingComponent") or ""
    host = source.get("host") or event.get("reportingInstance")
    return f"{component}, {host}" if host else component


def _source_component(event: Object) -> str:
    return get_in(event, "source", "component") or event.get("reportingComponent") or ""


STRATEGY = Strategy(
    default=_default,
    validate=_validate,
    columns=(
        Column("Last Seen", _last_seen_cell),
        Column("Type", field_cell("type")),
        Column("Reason", field_cell("reason")),
        Column("Object", _object_cell),
        Column("Subobject", field_cell("involvedObject", "fieldPath"), priority=1),
        Column("Source", _source_cell, priority=1),
        Column("Message", lambda event, now_ns: (event.get("message") or "").strip()),
        Column("First Seen", _first_seen_cell, priority=1),
        Column("Count", _count_cell, priority=1),
        NAME._replace(priority=1),
    ),
    selectable_fields={
        **{
            f"involvedObject.{name}": text_at("involvedObject", name)
            for name in ("kind", "namespace", "name", "uid", "apiVersion", "resourceVersion", "fieldPath")
        },
        "reason": text_at("reason"),
        "reportingComponent": text_at("reportingComponent"),
        "source": _source_component,
        "type": text_at("type"),
    },
    has_generation=False,
    allow_create_on_update=True,
)
