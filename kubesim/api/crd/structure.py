"""Validate a CustomResourceDefinition's schema: structural schema rules, list types and defaults.

Upstream: apiextensions-apiserver/pkg/apiserver/schema/validation.go (ValidateStructural, whose errors are sorted by their text),
pkg/apis/apiextensions/validation/validation.go (ValidateCustomResourceDefinitionOpenAPISchema) and schema/defaulting/validation.go.
"""

from collections.abc import Iterator
from typing import Any

from kubesim.api import field
from kubesim.api.crd import go_schema, rule_checks, values
from kubesim.api.errors import FieldError
from kubesim.api.go_regexp import BadPattern, compile_pattern
from kubesim.types import Object

ROOT, ITEM, FIELD = "at the root", "for specified array items", "for specified object fields"
SELF_FIELDS = ("apiVersion", "kind", "metadata")  # a CRD may not set defaults for these
TYPES = ("array", "boolean", "integer", "number", "object", "string")
INT_OR_STRING = [{"type": "integer"}, {"type": "string"}]
UNSUPPORTED = ("id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref")
AT_ROOT_WITH_STATUS = (  # in upstream's order, by their Go names
    "Description", "Type", "Format", "Title", "Maximum", "ExclusiveMaximum", "Minimum", "ExclusiveMinimum", "MaxLength", "MinLength",
    "Pattern", "MaxItems", "MinItems", "UniqueItems", "MultipleOf", "Required", "Items", "Properties", "ExternalDocs", "Example",
    "XPreserveUnknownFields", "XValidations",
)  # fmt: skip
_FORBIDDEN_INSIDE = (  # not allowed inside allOf, anyOf, oneOf and not
    ("type", "must be empty to be structural"),
    ("additionalProperties", "must be undefined to be structural"),
    ("default", "must be undefined to be structural"),
    ("title", "must be empty to be structural"),
    ("description", "must be empty to be structural"),
    ("nullable", "must be false to be structural"),
    ("externalDocs", "must be undefined to be structural"),
    ("x-kubernetes-preserve-unknown-fields", "must be false to be structural"),
    ("x-kubernetes-embedded-resource", "must be false to be structural"),
    ("x-kubernetes-int-or-string", "must be false to be structural"),
    ("x-kubernetes-list-map-keys", "must be empty to be structural"),
    ("x-kubernetes-list-type", "must be undefined to be structural"),
    ("x-kubernetes-map-type", "must be undefined to be structural"),
    ("x-kubernetes-validations", "must be empty to be structural"),
)


def schema_errors(given: Any, path: str, has_status: bool) -> list[FieldError]:
    """Every error of a version's ``openAPIV3Schema``, in upstream's order."""
    if not isinstance(given, dict):
        return [field.required(path)]
    wrong = [*_root_errors(given, path)] if has_status else []
    if given.get("nullable"):
        wrong.append(field.forbidden(f"{path}.nullable", "nullable cannot be true at the root"))
    is_readable = not _is_unsupported(given)
    structural = [*_structural_errors(given, ROOT, path), *_completeness_errors(given, given, path)] if is_readable else []
    structural.sort(key=lambda error: f"{error.field}: {error.message}")
    if is_readable and not structural:
        structural = [*_default_errors(given, path)]
    each = [*_openapi_errors(given, path, is_root=True)]
    rules = rule_checks.schema_rule_errors(given, path) if is_readable and not structural and not each else []
    return [*wrong, *structural, *each, *rules]


def _root_errors(given: Object, path: str) -> Iterator[FieldError]:
    """With the status subresource, only some keywords are allowed at the root. Only the first violation is reported."""
    for name, shown, _ in go_schema.FIELDS:
        value = given.get(name)
        if value in (None, "", False) or (value == "object" and name == "type"):
            continue
        if name == "type":
            why = 'only "object" is allowed as the type at the root of the schema if the status subresource is enabled'
            yield field.invalid(f"{path}.type", value, why)
            return
        if shown not in AT_ROOT_WITH_STATUS:
            names = " ".join(AT_ROOT_WITH_STATUS)
            why = f"only [{names}] fields are allowed at the root of the schema if the status subresource is enabled"
            yield field.invalid(path, go_schema.shown(given), why)
            return


# -- each schema by itself --


def _is_unsupported(given: Object) -> bool:
    """Whether a schema uses, at any depth, a keyword that structural schemas forbid. Structural validation is then skipped."""
    if any(given.get(name) for name in UNSUPPORTED) or isinstance(given.get("items"), list):
        return True
    if given.get("x-kubernetes-preserve-unknown-fields") is False:
        return True
    return any(_is_unsupported(inner) for inner, _, _ in _inner(given, "")) or any(_is_unsupported(inner) for inner, _ in _parts(given, ""))


def _parts(given: Object, path: str) -> Iterator[tuple[Object, str]]:
    """The subschemas of allOf, anyOf, oneOf and not, as (schema, path)."""
    if isinstance(given.get("not"), dict):
        yield given["not"], f"{path}.not"
    for name in ("allOf", "oneOf", "anyOf"):
        for index, inner in enumerate(given.get(name) or ()):
            yield inner, f"{path}.{name}[{index}]"


def _openapi_errors(given: Object, path: str, no_default: str = "", is_root: bool = False) -> Iterator[FieldError]:
    """Validate each schema node. ``no_default`` describes the location if defaults are forbidden there."""
    yield from _field_errors(given, path, no_default)
    for inner, place, _ in _inner(given, path):
        name = place.removeprefix(f"{path}.properties[").removesuffix("]")
        yield from _openapi_errors(inner, place, f"in top-level {name}" if is_root and name in SELF_FIELDS else no_default)
    for inner, place in _parts(given, path):
        yield from _openapi_errors(inner, place, no_default)
    if given.get("x-kubernetes-preserve-unknown-fields") is False:
        yield field.invalid(f"{path}.x-kubernetes-preserve-unknown-fields", False, "must be true or undefined")
    yield from _map_errors(given, path)
    yield from _list_errors(given, path)
    yield from rule_checks.form_errors(given, path)


def _field_errors(given: Object, path: str, no_default: str) -> Iterator[FieldError]:
    type_, more = given.get("type"), given.get("additionalProperties")
    if type_ and type_ not in TYPES:
        yield field.not_supported(f"{path}.type", type_, TYPES)
    if no_default and given.get("default") is not None:
        yield field.forbidden(f"{path}.default", f"must not be set {no_default}")
    for name in UNSUPPORTED:
        if given.get(name):
            yield field.forbidden(f"{path}.{name}", f"{name} is not supported")
    if type_ == "null":
        yield field.forbidden(f"{path}.type", "type cannot be set to null, use nullable as an alternative")
    if isinstance(given.get("items"), list):
        yield field.forbidden(f"{path}.items", "items must be a schema object and not an array")
    if given.get("uniqueItems") is True:
        yield field.forbidden(f"{path}.uniqueItems", "uniqueItems cannot be set to true since the runtime complexity becomes quadratic")
    if more is not None and given.get("properties") and more is not True:
        yield field.forbidden(f"{path}.additionalProperties", "additionalProperties and properties are mutual exclusive")


def _inner(given: Object, path: str) -> Iterator[tuple[Object, str, str]]:
    """The schemas of map values, properties and items, as (schema, path, location)."""
    if isinstance(given.get("additionalProperties"), dict):
        yield given["additionalProperties"], f"{path}.additionalProperties", FIELD
    for key, inner in sorted((given.get("properties") or {}).items()):
        yield inner, f"{path}.properties[{key}]", FIELD
    if isinstance(given.get("items"), dict):
        yield given["items"], f"{path}.items", ITEM


def _list_errors(given: Object, path: str) -> Iterator[FieldError]:
    kind, keys, type_ = given.get("x-kubernetes-list-type"), given.get("x-kubernetes-list-map-keys") or [], given.get("type", "")
    items = given.get("items")
    if kind is not None and type_ != "array":
        why = "must be array if x-kubernetes-list-type is specified"
        yield field.invalid(f"{path}.type", type_, why) if type_ else field.required(f"{path}.type", why)
    elif kind == "set" and isinstance(items, dict):
        own = {"array": "x-kubernetes-list-type", "object": "x-kubernetes-map-type"}.get(items.get("type", ""))
        if own and items.get(own, "atomic" if own == "x-kubernetes-list-type" else None) != "atomic":
            why = "must be atomic as item of a list with x-kubernetes-list-type=set"
            yield field.invalid(f"{path}.items.{own}", items.get("x-kubernetes-list-type"), why)  # the list type in both cases, as upstream
    if kind is not None and kind not in ("atomic", "set", "map"):
        yield field.not_supported(f"{path}.x-kubernetes-list-type", kind, ("atomic", "set", "map"))
    if keys and kind != "map":
        why = "must be map if x-kubernetes-list-map-keys is non-empty"
        yield field.invalid(f"{path}.x-kubernetes-list-type", kind, why) if kind else field.required(f"{path}.x-kubernetes-list-type", why)
    if kind == "map":
        yield from _key_errors(given, keys, path)
    if kind in ("set", "map") and isinstance(items, dict):
        if items.get("nullable"):
            yield field.forbidden(f"{path}.items.nullable", f"cannot be nullable when x-kubernetes-list-type is {kind}")
        yield from _key_field_errors(items, keys if kind == "map" else [], f"{path}.items")


def _key_errors(given: Object, keys: list[str], path: str) -> Iterator[FieldError]:
    """Validate list-map keys: they must be distinct names of scalar fields."""
    items = given.get("items")
    place = f"{path}.x-kubernetes-list-map-keys"
    if not keys:
        yield field.required(place, "must not be empty if x-kubernetes-list-type is map")
    if not isinstance(items, dict):
        yield field.required(f"{path}.items", "must have a schema if x-kubernetes-list-type is map")
        return
    if items.get("type") != "object":
        why = "must be object if parent array's x-kubernetes-list-type is map"
        yield field.invalid(f"{path}.items.type", items.get("type", ""), why)
        return
    for index, key in enumerate(keys):
        inner = (items.get("properties") or {}).get(key)
        if inner is None:
            yield field.invalid(place, keys, "entries must all be names of item properties")
        elif inner.get("type") in ("array", "object"):
            why = "must be a scalar type if parent array's x-kubernetes-list-type is map"
            yield field.invalid(f"{path}.items.properties[{key}].type", "object", why)  # upstream shows the type of the items
        if key in keys[:index]:
            yield field.invalid(place, keys, "must not contain duplicate entries")


def _key_field_errors(items: Object, keys: list[str], path: str) -> Iterator[FieldError]:
    """Validate that list-map key fields are always present in an item."""
    for key in keys:
        inner = (items.get("properties") or {}).get(key)
        if inner is None:
            continue
        if key not in (items.get("required") or ()) and inner.get("default") is None:
            why = "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property"
            yield field.required(f"{path}.properties[{key}].default", why)
        if inner.get("nullable"):
            why = "this property is in x-kubernetes-list-map-keys, so it cannot be nullable"
            yield field.forbidden(f"{path}.properties[{key}].nullable", why)


def _map_errors(given: Object, path: str) -> Iterator[FieldError]:
    kind, type_ = given.get("x-kubernetes-map-type"), given.get("type", "")
    if kind is None:
        return
    if type_ != "object":
        why = "must be object if x-kubernetes-map-type is specified"
        yield field.invalid(f"{path}.type", type_, why) if type_ else field.required(f"{path}.type", why)
    if kind not in ("atomic", "granular"):
        yield field.not_supported(f"{path}.x-kubernetes-map-type", kind, ("atomic", "granular"))


# -- structure --


def _structural_errors(given: Object, level: str, path: str) -> Iterator[FieldError]:
    type_, properties = given.get("type", ""), given.get("properties") or {}
    is_embedded, is_open = given.get("x-kubernetes-embedded-resource") is True, given.get("x-kubernetes-preserve-unknown-fields") is True
    is_either = given.get("x-kubernetes-int-or-string") is True
    if type_ == "array" and not isinstance(given.get("items"), dict):
        yield field.required(f"{path}.items", "must be specified")
    for inner, place, where in _inner(given, path):
        yield from _structural_errors(inner, where, place)
    if given.get("additionalProperties") is not None and level == ROOT:
        yield field.forbidden(f"{path}.additionalProperties", "must not be used at the root")
    if is_either and is_open:
        why = "must be false if x-kubernetes-int-or-string is true"
        yield field.invalid(f"{path}.x-kubernetes-preserve-unknown-fields", True, why)
    if is_either and is_embedded:
        yield field.invalid(f"{path}.x-kubernetes-embedded-resource", True, "must be false if x-kubernetes-int-or-string is true")
    yield from _junctor_errors(given, path, _is_either_pattern(given))
    if is_embedded and type_ != "object":
        why = "must be object if x-kubernetes-embedded-resource is true"
        yield field.invalid(f"{path}.type", type_, why) if type_ else field.required(f"{path}.type", why)
    elif not type_ and not is_either and not is_open:
        yield field.required(f"{path}.type", f"must not be empty {level}")
    if is_embedded and given.get("additionalProperties") is not None:
        yield field.forbidden(f"{path}.additionalProperties", "must not be used if x-kubernetes-embedded-resource is set")
    if level == ROOT and type_ and type_ != "object":
        yield field.invalid(f"{path}.type", type_, "must be object at the root")
    if level == ROOT or is_embedded:
        yield from _type_field_errors(properties, path)
    if "metadata" in properties:
        yield from _metadata_errors(properties["metadata"], level, level == ROOT or is_embedded, f"{path}.properties[metadata]")
    if is_embedded and not is_open and not properties:
        why = "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields"
        yield field.required(f"{path}.properties", why)


def _type_field_errors(properties: Object, path: str) -> Iterator[FieldError]:
    for name in ("kind", "apiVersion"):
        if name in properties and properties[name].get("type") != "string":
            yield field.invalid(f"{path}.properties[{name}].type", properties[name].get("type", ""), "must be string")


def _metadata_errors(given: Object, level: str, checked: bool, path: str) -> Iterator[FieldError]:
    if checked and given.get("type") != "object":
        yield field.invalid(f"{path}.type", given.get("type", ""), "must be object")
    if level == ROOT:
        rest = {key: value for key, value in given.items() if key not in ("type", "default", "properties")}
        if rest or set(given.get("properties") or ()) - {"name", "generateName"}:
            why = "must not specify anything other than name and generateName, but metadata is implicitly specified"
            yield field.forbidden(path, why)


def _is_either_pattern(given: Object) -> bool:
    """The two ways in which ``x-kubernetes-int-or-string`` may be written out."""
    all_of = given.get("allOf") or ()
    return given.get("anyOf") == INT_OR_STRING or bool(all_of and all_of[0].get("anyOf") == INT_OR_STRING)


def _junctor_errors(given: Object, path: str, skips_any_of: bool) -> Iterator[FieldError]:
    for name in ("anyOf", "allOf", "oneOf"):
        for index, inner in enumerate(given.get(name) or ()):
            if name == "anyOf" and given["anyOf"] == INT_OR_STRING and skips_any_of:
                continue
            yield from _nested_errors(inner, f"{path}.{name}[{index}]", skips_any_of and name == "allOf" and index == 0)
    if isinstance(given.get("not"), dict):
        yield from _nested_errors(given["not"], f"{path}.not", False)
    if given.get("pattern"):
        try:
            compile_pattern(given["pattern"])
        except BadPattern as error:
            yield field.invalid(f"{path}.pattern", given["pattern"], f"must be a valid regular expression, but isn't: {error}")


def _nested_errors(given: Object, path: str, skips_any_of: bool) -> Iterator[FieldError]:
    yield from _junctor_errors(given, path, skips_any_of)
    if isinstance(given.get("items"), dict):
        yield from _nested_errors(given["items"], f"{path}.items", False)
    for key, inner in sorted((given.get("properties") or {}).items()):
        yield from _nested_errors(inner, f"{path}.properties[{key}]", False)
    for name, why in _FORBIDDEN_INSIDE:
        if given.get(name) not in (None, False, "", []):
            yield field.forbidden(f"{path}.{name}", why)
    if "metadata" in (given.get("properties") or {}):
        yield field.forbidden(f"{path}.properties[metadata]", "must not be specified in a nested context")


def _completeness_errors(part: Object, outer: Object, path: str) -> Iterator[FieldError]:
    """A field validated inside allOf, anyOf, oneOf or not must also be specified outside it."""
    for name in ("anyOf", "allOf", "oneOf"):
        for index, inner in enumerate(part.get(name) or ()):
            yield from _specified_errors(inner, outer, f"{path}.{name}[{index}]", path)
    if isinstance(part.get("not"), dict):
        yield from _specified_errors(part["not"], outer, f"{path}.not", path)
    if part is outer:
        for inner, place, _ in _inner(part, path):
            yield from _completeness_errors(inner, inner, place)


def _specified_errors(inner: Object, outer: Object, path: str, outer_path: str) -> Iterator[FieldError]:
    items = inner.get("items")
    if isinstance(items, dict):
        if not isinstance(outer.get("items"), dict):
            yield field.required(f"{outer_path}.items", f"because it is defined in {path}.items")
        else:
            yield from _specified_errors(items, outer["items"], f"{path}.items", f"{outer_path}.items")
    for key, each in sorted((inner.get("properties") or {}).items()):
        known = (outer.get("properties") or {}).get(key)
        if known is None:
            yield field.required(f"{outer_path}.properties[{key}]", f"because it is defined in {path}.properties[{key}]")
        else:
            yield from _specified_errors(each, known, f"{path}.properties[{key}]", f"{outer_path}.properties[{key}]")
    yield from _completeness_errors(inner, outer, path) if inner is not outer else ()


# -- defaults --


def _default_errors(given: Object, path: str) -> Iterator[FieldError]:
    if given.get("default") is not None:
        value = given["default"]
        if _has_unknown(value, given):
            yield field.invalid(f"{path}.default", value, "must not have unknown fields")
        for error in values.validate(value, given):
            inner = f".{error.field}" if error.field and not error.field.startswith("[") else error.field
            yield FieldError(f"{path}.default{inner}", error.reason, error.message)
    for inner_schema, place, _ in _inner(given, path):
        yield from _default_errors(inner_schema, place)


def _has_unknown(value: Any, given: Object) -> bool:
    """Whether pruning would remove a field."""
    if isinstance(value, list):
        return isinstance(given.get("items"), dict) and any(_has_unknown(item, given["items"]) for item in value)
    if not isinstance(value, dict):
        return False
    properties, more = given.get("properties") or {}, given.get("additionalProperties")
    is_open = given.get("x-kubernetes-preserve-unknown-fields") is True
    for key, item in value.items():
        inner = properties.get(key, more if isinstance(more, dict) else None)
        if inner is not None:
            if _has_unknown(item, inner):
                return True
        elif not is_open and not more:
            return True
    return False
