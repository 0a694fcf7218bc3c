"""The schemas of the built-in kinds, and checking and pruning of manifests against them.

The data is upstream's published OpenAPI schema of v1.36, made compact by tools/make_schema.py and loaded at the first use. It knows
types, list map keys and patch strategies; it does not know which values are allowed (that is a kind's ``validate``).

====  ==========================================================
code  type of a field
====  ==========================================================
s     string            y  base64 bytes      t  time
i     int32             l  int64             u  time with microseconds
b     boolean           n  number            q  quantity
x     int or string     o  any object        *  anything
@N    the definition N
a, m  a list of, a map from string to, the type that follows
====  ==========================================================
"""

import base64
import gzip
import re
from collections.abc import Iterator
from functools import cache
from operator import is_
from pkgutil import get_data
from sys import intern
from typing import Any, NamedTuple

import orjson

from kubesim._core.support.canonical import CanonicalForm
from kubesim.api import field, quantity
from kubesim.api.errors import ApiError, bad_request
from kubesim.api.pointers import omitted_zeros, text_pointers
from kubesim.kernel.time import SECOND, SECOND_MAX, SECOND_MIN, format_micro_time, format_time, parse_time
from kubesim.types import Object

DATA = "schema-v1.36.json.gz"
DESCRIPTIONS = "descriptions-v1.36.json.gz"
PROBLEMS_MAX = 100
_INTEGERS = {"i": 2**31, "l": 2**63}
_ZERO = {"s": "", "y": "", "i": 0, "l": 0, "b": False, "n": 0, "q": "0", "x": 0}  # Go's zero values
_GO_TYPES = {"s": "string", "i": "int32", "l": "int64", "b": "bool", "n": "float64", "y": "[]uint8", "o": "map[string]interface {}"}
_GO_TYPES |= {"t": "string", "u": "string", "x": "int32"}  # the types that their custom unmarshallers decode into
_EXPECTED = {
    "s": "a string",
    "i": "an integer",
    "l": "an integer",
    "b": "true or false",
    "n": "a number",
    "q": 'a quantity such as "500m" or "1Gi"',
    "x": "an integer or a string",
    "t": "a time such as 2026-01-01T00:00:00Z",
    "u": "a time such as 2026-01-01T00:00:00.000000Z",
    "y": "base64 text",
    "o": "an object",
    "@": "an object",
    "a": "a list",
    "m": "an object",
}


class Field(NamedTuple):
    """A field: the code of its type, what it is a list or map of or refers to, and how patches treat it."""

    code: str  # one of the table above; "@" for a definition, "a" for a list, "m" for a map
    item: "Field | None" = None  # of "a" and "m"
    ref: str = ""  # of "@"
    list_type: str = ""  # "map", "set", "atomic" or ""
    list_keys: tuple[str, ...] = ()
    map_type: str = ""  # "atomic" or ""
    patch_strategies: tuple[str, ...] = ()  # of "merge", "replace", "retainKeys"
    merge_key: str = ""
    is_custom: bool = False  # in a custom resource, a wrong type is not a decoding error
    key_defaults: tuple[tuple[str, Any], ...] = ()  # of the ``list_keys`` of a custom resource


class Definition(NamedTuple):
    """A type with named fields. ``fields`` is empty for a free-form object, whose ``code`` tells its type."""

    name: str
    fields: dict[str, Field]
    required: tuple[str, ...]
    code: str
    map_type: str
    is_custom: bool = False  # a custom resource: checks field names, but not types
    is_open: bool = False  # fields that it does not name are kept
    is_below_open: bool = False  # server-side apply accepts such fields, which are then pruned


class Problem(NamedTuple):
    """Something wrong in a manifest.

    ``kind`` is "unknown", "type" or "duplicate"; ``message`` is kube-apiserver v1.36's message.
    """

    path: str
    kind: str
    value: Any
    expected: str
    message: str
    at: Field = Field("*")  # what should be there

    def __str__(self) -> str:
        """Say it in one sentence: path, value, expectation."""
        if self.kind == "type":
            return f"{self.path}: {_shown(self.value)}: expected {self.expected}"
        return self.message


def _shown(value: Any) -> str:
    text = field.show(value)
    return text if len(text) <= 100 else text[:97] + "..."


@cache
def _raw() -> dict[str, Any]:
    raw: dict[str, Any] = orjson.loads(gzip.decompress(get_data("kubesim.api.data", DATA) or b""))
    return raw


def _type(compact: Any) -> Field:
    if isinstance(compact, list):
        return Field(compact[0], _type(compact[1]))
    return Field("@", ref=compact[1:]) if compact[0] == "@" else Field(compact)


def _field(compact: Any) -> Field:
    if not isinstance(compact, dict):
        return _type(compact)
    return _type(compact["type"])._replace(
        list_type=compact.get("list", ""),
        list_keys=tuple(compact.get("keys", ())),
        map_type=compact.get("map", ""),
        patch_strategies=tuple(compact["patch"].split(",")) if "patch" in compact else (),
        merge_key=compact.get("key", ""),
    )


_CUSTOM: dict[str, Definition] = {}  # names derive from content, so clusters can share this table


def learn(custom: Definition) -> None:
    """Register a custom resource's definition. Names are derived from content, so an entry never changes."""
    _CUSTOM.setdefault(custom.name, custom)


def definition(name: str) -> Definition | None:
    """The definition of this name ("io.k8s.api.core.v1.Pod"), or None when the schema has none."""
    return _CUSTOM[name] if name in _CUSTOM else _published(name)


@cache
def _published(name: str) -> Definition | None:
    raw = _raw().get(name)
    if raw is None:
        return None
    fields = {intern(key): _field(compact) for key, compact in raw.get("fields", {}).items()}
    return Definition(name, fields, tuple(raw.get("required", ())), raw.get("type", "@"), raw.get("map", ""))


_is_canonical = CanonicalForm(_published, quantity.canonical).holds


def group_version_kind(name: str) -> tuple[str, str, str] | None:
    """The type that a definition describes, or None when it is only a part of others."""
    found = _raw().get(name, {}).get("gvk")
    return tuple(found) if found else None


@cache
def _by_type() -> dict[tuple[str, str, str], str]:
    return {tuple(raw["gvk"]): name for name, raw in _raw().items() if raw.get("gvk")}


def name_of(group: str, version: str, kind: str) -> str | None:
    """The name of the definition that describes a type, or None when the schema has none."""
    return _by_type().get((group, version, kind))


def field_at(name: str, path: tuple[str, ...]) -> Field | None:
    """The field at a path of names from a definition; lists are passed through. None when there is none."""
    at: Field | None = Field("@", ref=name)
    for step in path:
        while at is not None and at.code == "a":
            at = at.item
        if at is None or at.code not in "@m":
            return None
        if at.code == "m":
            at = at.item
            continue
        known = definition(at.ref)
        at = known.fields.get(step) if known else None
    return at


@cache
def _descriptions() -> dict[str, dict[str, str]]:
    texts: dict[str, dict[str, str]] = orjson.loads(gzip.decompress(get_data("kubesim.api.data", DESCRIPTIONS) or b""))
    return texts


def description(name: str, field_name: str = "") -> str:
    """Upstream's description of a definition or of one of its fields; empty if there is none."""
    return _descriptions().get(name, {}).get(field_name, "")


def _json_kind(value: Any) -> str:
    if isinstance(value, bool):
        return "bool"
    if isinstance(value, (int, float)):
        return "number"
    return "string" if isinstance(value, str) else "array" if isinstance(value, list) else "object"


def go_type(at: Field) -> str:
    """The type as upstream's decoder names it."""
    if at.code == "@":
        version, _, name = at.ref.rpartition(".")
        return f"{version.rpartition('.')[2]}.{name}"
    if at.code in "am":
        assert at.item is not None
        return ("[]" if at.code == "a" else "map[string]") + go_type(at.item)
    return _GO_TYPES.get(at.code, "interface {}")


# A path as a linked list, formatted only on error: (parent, field name or key or index, definition of a field).
_Place = tuple[Any, str | int, str] | None


def _path(place: _Place) -> str:
    if place is None:
        return ""
    parent, step = _path(place[0]), place[1]
    return f"{parent}[{step}]" if isinstance(step, int) else f"{parent}.{step}" if parent else step


def _go_location(place: _Place) -> str:
    """How Go's decoder names a place: the innermost struct, and the field names without indices and keys."""
    fields = []
    while place is not None:
        place, step, owner = place
        if owner:
            fields.append((str(step), owner.rpartition(".")[2]))
    return f"Go struct field {fields[0][1]}.{'.'.join(name for name, _ in reversed(fields))}" if fields else "Go value"


def _mistyped(value: Any, at: Field, place: _Place) -> Problem:
    kind = _json_kind(value)
    if kind == "number" and (at.code in _INTEGERS or at.code == "x"):
        kind = f"number {value}"
    message = f"json: cannot unmarshal {kind} into {_go_location(place)} of type {go_type(at)}"
    return Problem(_path(place), "type", value, _EXPECTED[at.code], message, at)


def canonical_time(text: str, code: str) -> str | None:
    """A time as upstream stores it: in UTC, in seconds ("t") or microseconds ("u"). Go's zero time is None. Raises ValueError."""
    time_ns = parse_time(text)
    if not SECOND_MIN <= time_ns // SECOND <= SECOND_MAX:
        raise ValueError(f"time {text!r} is outside the years 0001 to 9999")
    canonical = format_time(time_ns) if code == "t" else format_micro_time(time_ns)
    return None if time_ns // SECOND == SECOND_MIN else text if canonical == text else canonical


def _scalar_message(value: Any, code: str) -> str:
    """Why a string is not a quantity, a time or base64; empty when it is, or when another rule decides."""
    if code == "q":
        try:
            quantity.parse(quantity.as_text(value))
        except ValueError as error:
            return str(error)
    elif code in "tu" and isinstance(value, str):
        try:
            canonical_time(value, code)
        except ValueError:
            layout = "2006-01-02T15:04:05Z07:00" if code == "t" else "2006-01-02T15:04:05.000000Z07:00"
            return f'parsing time "{value}" as "{layout}": cannot parse "{value}" as "2006"'
    elif code == "y" and isinstance(value, str):
        return _base64_message(value)
    return ""


def _base64_message(text: str) -> str:
    """Go's base64 error, which gives the offset of the first invalid byte."""
    packed = text.replace("\n", "").replace("\r", "")
    try:
        base64.b64decode(packed, validate=True)
    except ValueError:
        match = re.match(r"[A-Za-z0-9+/]*", packed)
        good = match.end() if match else 0
        return f"illegal base64 data at input byte {good if good < len(packed.rstrip('=')) else good - good % 4}"
    return ""


def _fits(value: Any, code: str) -> bool:
    """Whether a value has the JSON type that a scalar code asks for."""
    if code in _INTEGERS:
        whole = isinstance(value, int) and not isinstance(value, bool)
        return whole and -_INTEGERS[code] <= value < _INTEGERS[code]
    if code in "styu":
        return isinstance(value, str)
    if code == "y":
        return isinstance(value, str)
    if code == "b":
        return isinstance(value, bool)
    if code == "n":
        return isinstance(value, (int, float)) and not isinstance(value, bool)
    if code == "x":
        return isinstance(value, str) or _fits(value, "i")
    return code != "o" or isinstance(value, dict)


def _problems(value: Any, at: Field, place: _Place) -> Iterator[Problem]:
    """Depth first, in the order of the manifest. Null is fine everywhere: it means that the field is not there."""
    if value is None or at.code == "*" or (at.is_custom and at.code not in "am"):
        return
    if at.code == "@":
        if not _is_canonical(value, at):
            yield from _definition_problems(value, at, place)
    elif at.code == "a":
        assert at.item is not None
        if not isinstance(value, list):
            if not at.is_custom:
                yield _mistyped(value, at, place)
            return
        for index, item in enumerate(value):
            yield from _problems(item, at.item, (place, index, ""))
    elif at.code == "m":
        assert at.item is not None
        if not isinstance(value, dict):
            if not at.is_custom:
                yield _mistyped(value, at, place)
            return
        for key, item in value.items():
            yield from _problems(item, at.item, (place, str(key), ""))
    elif at.code == "q":
        if message := _scalar_message(value, "q"):
            yield Problem(_path(place), "type", value, _EXPECTED["q"], message, at)
    elif not _fits(value, at.code):
        yield _mistyped(value, at, place)
    elif message := _scalar_message(value, at.code):
        yield Problem(_path(place), "type", value, _EXPECTED[at.code], message, at)


def _definition_problems(value: Any, at: Field, place: _Place) -> Iterator[Problem]:
    known = definition(at.ref)
    if known is None:
        return
    if not known.fields and not known.is_custom:
        if known.code != "@":
            yield from _problems(value, Field(known.code), place)
        return
    if not isinstance(value, dict):
        if not known.is_custom:
            yield _mistyped(value, at, place)
        return
    for name, item in value.items():
        child = (place, str(name), at.ref)
        inner = known.fields.get(name)
        if inner is None:
            if known.is_open:
                continue
            yield Problem(_path(child), "unknown", item, "a known field", f'unknown field "{_path(child)}"')
        elif inner.code != "s" or type(item) is not str:
            yield from _problems(item, inner, child)


def check(obj: Any, name: str) -> list[Problem]:
    """Check a decoded manifest against a definition: types, numbers in range, quantities, times, unknown fields.

    Returns at most PROBLEMS_MAX problems in the order of the manifest; none for a definition that the schema does not have.
    """
    found: list[Problem] = []
    for problem in _problems(obj, Field("@", ref=name), None):
        found.append(problem)
        if len(found) == PROBLEMS_MAX:
            break
    return found


def decode_error(kind: str, version: str, problems: list[Problem]) -> ApiError | None:
    """The 400 of a server that decodes strictly: the first wrong type, or else all unknown and duplicate fields; None if none."""
    head = f'{kind} in version "{version}" cannot be handled as a {kind}: '
    for problem in problems:
        if problem.kind == "type":
            return bad_request(head + problem.message)
    messages = list(dict.fromkeys(problem.message for problem in problems))
    return bad_request(head + "strict decoding error: " + ", ".join(messages)) if messages else None


def clean(obj: Object, name: str) -> Object:
    """A manifest as the apiserver decodes it: without unknown fields, nulls or empty lists, and with canonical quantities and times.

    The object itself when there is nothing to change; its types must be right (see ``check``).
    """
    cleaned: Object = _clean(obj, Field("@", ref=name))
    return cleaned


def _is_nothing(value: Any, at: Field, name: str, owner: Definition) -> bool:
    """Whether a field disappears when Go decodes and stores it: null, or a zero value with ``omitempty``."""
    if value is None:
        return True
    if at.code in "ilb":
        return name in omitted_zeros(owner.name)
    if value == "" and at.code == "s":  # empty bytes are stored, though not served: protobuf tells them from nil
        return name not in owner.required and name not in text_pointers(owner.name)
    return at.code in "am" and not value and isinstance(value, (list, dict)) and name != "managedFields"  # [] resets managedFields


def _clean(value: Any, at: Field) -> Any:
    if at.code == "s":
        return value
    if at.code in "tu":
        return canonical_time(value, at.code)
    if at.code == "q":
        text = quantity.as_text(value)
        canonical = quantity.canonical(text)
        return value if canonical == value else canonical
    if at.code == "a" and at.item is not None:
        if not isinstance(value, list) or (at.item.code not in "@amq" and None not in value):
            return value
        items = [_element(item, at.item) for item in value]
        return value if all(map(is_, items, value)) else items
    if at.code == "m" and at.item is not None:
        if not isinstance(value, dict):
            return value
        inner = at.item
        return _same_or({key: _element(item, inner) for key, item in value.items()}, value)
    if at.code != "@" or _is_canonical(value, at):
        return value
    known = definition(at.ref)
    if known is not None and known.is_custom:
        return _clean_custom(value, known)
    if known is None or not known.fields:
        return value
    fields = known.fields
    kept = {
        key: _clean(item, fields[key])
        for key, item in value.items()
        if key in fields and (item or not _is_nothing(item, fields[key], key, known))
    }
    return _same_or(kept, value)


def _element(value: Any, at: Field) -> Any:
    """Clean an element of a list or map. A null element becomes Go's zero value."""
    known = definition(at.ref) if at.code == "@" else None
    if known is not None and known.fields and not known.is_custom:
        return _with_required_strings(_clean(value or {}, at), known)
    return _clean(value, at) if value is not None else _ZERO.get(at.code if known is None else known.code)


def _with_required_strings(item: Object, known: Definition) -> Object:
    """Validation lets some "required" strings be absent, such as a condition's type. Components read them, and in Go they are ""."""
    for name in known.required:
        if name not in item and known.fields[name].code == "s" and name not in text_pointers(known.name):
            item = {**item, name: ""}
    return item


def _clean_custom(value: Any, known: Definition) -> Any:
    """Prune a custom resource. Declared fields are kept even if empty; nulls are handled by defaulting."""
    if not isinstance(value, dict):
        return value
    fields = known.fields
    kept = {key: _clean(item, fields[key]) if key in fields else item for key, item in value.items() if key in fields or known.is_open}
    return _same_or(kept, value)


def _same_or(new: Object, old: Object) -> Object:
    return old if len(new) == len(old) and all(map(is_, new.values(), old.values())) else new
