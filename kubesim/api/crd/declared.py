"""Map the structural schema of a CRD to CEL types, and convert values to those types, for the rules in ``x-kubernetes-validations``.

As in upstream, a ``DeclType`` holds a CEL type, the smallest size of such a value in bytes of JSON, and its largest number of items
or characters. The sizes serve to estimate the cost of a rule. If the schema sets no maximum, the bound is how many of the smallest items
fit into one request.

Upstream: apiserver/pkg/cel/common/schemas.go, apiserver/pkg/cel/limits.go, escaping.go.
"""

import base64
from collections.abc import Callable, Mapping
from typing import Any

from kubesim.api.cel.types import BOOL, BYTES, DOUBLE, DURATION, DYN, INT, STRING, TIMESTAMP, DeclType, Type, list_of, map_of
from kubesim.api.cel.values import Duration, KeyedList, Timestamp
from kubesim.kernel.time import parse_duration, parse_time
from kubesim.types import Object

REQUEST_BYTES_MAX = 3 * 1024 * 1024
DELIMITER_BYTES = 2  # the quotes, brackets or braces that enclose a value
CONTENT_BYTES_MAX = REQUEST_BYTES_MAX - DELIMITER_BYTES
CHARACTER_BYTES_MAX = 4  # in UTF-8
# The length of the shortest JSON text of each type, as upstream counts it.
STRING_BYTES_MIN = 2
BOOL_BYTES_MIN = 4
NUMBER_BYTES_MIN = 1
DURATION_BYTES_MIN = 3
DATE_TIME_BYTES_MIN = 21
DATE_BYTES = 12
DURATION_SIZE_MAX = DATE_TIME_SIZE_MAX = 32
_TIME_FORMATS = {  # string format -> (CEL type, minimum bytes, maximum size)
    "duration": (DURATION, DURATION_BYTES_MIN, DURATION_SIZE_MAX),
    "date": (TIMESTAMP, DATE_BYTES, DATE_BYTES),
    "date-time": (TIMESTAMP, DATE_TIME_BYTES_MIN, DATE_TIME_SIZE_MAX),
}
_SCALARS = {
    "boolean": DeclType(BOOL, BOOL_BYTES_MIN),
    "number": DeclType(DOUBLE, NUMBER_BYTES_MIN),
    "integer": DeclType(INT, NUMBER_BYTES_MIN),
}
MAP_KEY = DeclType(STRING, STRING_BYTES_MIN, size_max=0)  # upstream gives the keys of maps no size
TEXT: Object = {"type": "string"}  # the schema of a string
ROOT_FIELDS: Object = {  # rules can always read these fields of a resource, whether top-level or embedded
    "apiVersion": TEXT, "kind": TEXT, "metadata": {"type": "object", "properties": {"name": TEXT, "generateName": TEXT}},
}  # fmt: skip
RESERVED = frozenset((  # CEL's reserved words
    "as", "break", "const", "continue", "else", "false", "for", "function", "if", "import", "in", "let", "loop", "namespace", "null",
    "package", "return", "true", "var", "void", "while",
))  # fmt: skip
_ESCAPES = {"_": "__underscores__", ".": "__dot__", "-": "__dash__", "/": "__slash__"}


def escaped(name: str) -> str | None:
    """A property name as escaped in CEL rules, or None if rules cannot reference it."""
    if name in RESERVED:
        return f"__{name}__"
    cel_name = name.replace("__", _ESCAPES["_"])
    for character in ".-/":
        cel_name = cel_name.replace(character, _ESCAPES[character])
    return cel_name if cel_name.isidentifier() and cel_name.isascii() else None


def _cel_names(name: str) -> tuple[str, ...]:
    """The names by which rules can reference a property. A reserved word also works unescaped."""
    return (f"__{name}__", name) if name in RESERVED else (escaped(name) or name,)


def declared(schema: Object, name: str = "selfType", is_root: bool = False) -> DeclType | None:
    """Return the CEL type of a schema, or None if it is not accessible to rules.

    ``name`` is the type name for an object. ``is_root`` says that the schema is of a whole resource, top-level or embedded, which has the
    ``ROOT_FIELDS``.
    """
    if schema.get("x-kubernetes-int-or-string"):
        limit = schema.get("maxLength")
        return DeclType(DYN, NUMBER_BYTES_MIN, CONTENT_BYTES_MAX if limit is None else max(limit, 0) * CHARACTER_BYTES_MAX)
    type_ = schema.get("type")
    if type_ == "array":
        return _list_type(schema, name)
    if type_ == "object":
        additional = schema.get("additionalProperties")
        return _map_type(schema, additional, name) if isinstance(additional, dict) else _object_type(schema, name, is_root)
    if type_ == "string":
        return _string_type(schema)
    return _SCALARS.get(type_ or "")


def _list_type(schema: Object, name: str) -> DeclType | None:
    items = schema.get("items")
    item = declared(items, f"{name}.@idx", _is_embedded(items)) if isinstance(items, dict) else None
    if item is None:
        return None
    limit = schema.get("maxItems")
    size = max(limit, 0) if limit is not None else CONTENT_BYTES_MAX // (item.bytes_min + 1)  # 1 comma per item
    return DeclType(list_of(item.type), bytes_min=DELIMITER_BYTES, size_max=size, item=item)


def _map_type(schema: Object, additional: Object, name: str) -> DeclType | None:
    value = declared(additional, f"{name}.@elem", _is_embedded(additional))
    if value is None:
        return None
    limit = schema.get("maxProperties")
    size = max(limit, 0) if limit is not None else CONTENT_BYTES_MAX // (value.bytes_min + 6)  # 6 for key and punctuation
    return DeclType(map_of(STRING, value.type), bytes_min=DELIMITER_BYTES, size_max=size, key=MAP_KEY, item=value)


def _object_type(schema: Object, name: str, is_root: bool) -> DeclType:
    properties = schema.get("properties") or {}
    if is_root and not _has_root_fields(properties):
        properties = {**properties, **ROOT_FIELDS}
    required = schema.get("required") or ()
    fields: dict[str, DeclType] = {}
    bytes_min = DELIMITER_BYTES
    for key, property_schema in properties.items():
        field = escaped(key)
        field_type = declared(property_schema, f"{name}.{field or key}", _is_embedded(property_schema))
        if field_type is None:
            continue
        if field is not None:
            fields |= dict.fromkeys(_cel_names(key), field_type)
        if key in required and property_schema.get("default") is None:
            bytes_min += len(key.encode()) + field_type.bytes_min + 4  # two quotes, a colon and a comma
    return DeclType(Type("object", of=name), bytes_min, fields=fields)


def _has_root_fields(properties: Object) -> bool:
    metadata = (properties.get("metadata") or {}).get("properties") or {}
    return {"kind", "apiVersion"} <= properties.keys() and {"name", "generateName"} <= metadata.keys()


def _is_embedded(schema: Object) -> bool:
    return schema.get("x-kubernetes-embedded-resource") is True


def _string_type(schema: Object) -> DeclType:
    format_name, limit = schema.get("format", ""), schema.get("maxLength")
    if format_name in _TIME_FORMATS:
        return DeclType(*_TIME_FORMATS[format_name])
    if format_name == "byte":
        return DeclType(BYTES, STRING_BYTES_MIN, max(limit, 0) if limit is not None else CONTENT_BYTES_MAX)
    if limit is not None:
        return DeclType(STRING, STRING_BYTES_MIN, max(limit, 0) * CHARACTER_BYTES_MAX)
    if schema.get("enum"):
        return DeclType(STRING, STRING_BYTES_MIN, max((len(each.encode()) for each in schema["enum"] if isinstance(each, str)), default=0))
    return DeclType(STRING, STRING_BYTES_MIN, CONTENT_BYTES_MAX)


def cardinality_max(type_: DeclType) -> int:
    """Return how many values of a type fit into one request at most."""
    return REQUEST_BYTES_MAX // (type_.bytes_min + 1)


def nested_object_fields(type_: DeclType) -> dict[str, Mapping[str, DeclType]]:
    """Return the fields of every object type nested in a type, keyed by the object type's name."""
    found: dict[str, Mapping[str, DeclType]] = {}
    _collect(type_, found)
    return found


def _collect(type_: DeclType, found: dict[str, Mapping[str, DeclType]]) -> None:
    if type_.fields is not None:
        found[type_.type.of] = type_.fields  # for an object type, ``of`` is its name
        for field in type_.fields.values():
            _collect(field, found)
    elif type_.item is not None:
        _collect(type_.item, found)


# -- values --

Convert = Callable[[Any], Any]
_FORMAT_CONVERTERS: dict[str, Convert] = {
    "byte": base64.b64decode,
    "date": lambda text: Timestamp(parse_time(f"{text}T00:00:00Z")),
    "date-time": lambda text: Timestamp(parse_time(text)),
    "duration": lambda text: Duration(parse_duration(text)),
}


def converter(schema: Object) -> Convert | None:
    """A function that converts valid values of a schema to their CEL types, or None if no conversion is needed."""
    type_ = schema.get("type")
    if type_ == "number":
        return lambda value: float(value) if isinstance(value, int) and not isinstance(value, bool) else value
    if type_ == "string":
        convert_value = _FORMAT_CONVERTERS.get(schema.get("format", ""))
        return None if convert_value is None else lambda value: convert_value(value) if isinstance(value, str) else value
    if type_ == "array" and isinstance(schema.get("items"), dict):
        return _list_converter(schema)
    return _object_converter(schema) if type_ == "object" else None


def _list_converter(schema: Object) -> Convert | None:
    convert_item = converter(schema["items"])
    is_keyed = schema.get("x-kubernetes-list-type") in ("set", "map")
    if convert_item is None and not is_keyed:
        return None
    keys = tuple(_cel_names(key)[0] for key in schema.get("x-kubernetes-list-map-keys") or ())

    def convert(value: Any) -> Any:
        if not isinstance(value, list):
            return value
        items = value if convert_item is None else [*map(convert_item, value)]
        return KeyedList(items, keys) if is_keyed else items

    return convert


def _object_converter(schema: Object) -> Convert | None:
    """Build a converter that escapes property names and drops null properties."""
    additional, properties = schema.get("additionalProperties"), schema.get("properties") or {}
    converters = {key: convert_value for key, inner in properties.items() if (convert_value := converter(inner)) is not None}
    convert_additional = converter(additional) if isinstance(additional, dict) else None
    cel_names = {key: _cel_names(key) for key in properties if _cel_names(key) != (key,)}
    if not converters and convert_additional is None and not cel_names and not any(inner.get("nullable") for inner in properties.values()):
        return None

    def convert(value: Any) -> Any:
        if not isinstance(value, dict):
            return value
        result = {}
        for key, inner in value.items():
            if inner is not None or key not in properties:
                convert_value = converters.get(key, convert_additional)
                cel_value = inner if convert_value is None else convert_value(inner)
                result.update(dict.fromkeys(cel_names.get(key, (key,)), cel_value))
        return result

    return convert
