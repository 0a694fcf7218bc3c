"""Convert a CRD's OpenAPI schema to the form in which upstream prints it in validation errors.

That form is Go's internal JSONSchemaProps struct as JSON, with all fields present and under their Go names.

Upstream: apiextensions-apiserver/pkg/apis/apiextensions/types_jsonschema.go.
"""

from collections.abc import Callable, Mapping
from typing import Any

from kubesim.types import Object


def _schema_list(value: Any) -> Any:
    return [as_go_struct(item) for item in value]


def _schema_map(value: Any) -> Any:
    return {key: as_go_struct(value[key]) for key in sorted(value)}


def _single_schema(value: Any) -> Any:
    return as_go_struct(value)


def _schema_or_array(value: Any) -> Any:
    if isinstance(value, list):
        return {"Schema": None, "JSONSchemas": _schema_list(value)}
    return {"Schema": as_go_struct(value), "JSONSchemas": None}


def _schema_or_bool(value: Any) -> Any:
    return {"Allows": value, "Schema": None} if isinstance(value, bool) else {"Allows": True, "Schema": as_go_struct(value)}


def rules_as_go_structs(value: Any) -> Any:
    """Convert ``x-kubernetes-validations`` to the form of Go's ValidationRule structs."""
    return [
        {
            "Rule": each.get("rule", ""), "Message": each.get("message", ""), "MessageExpression": each.get("messageExpression", ""),
            "Reason": each.get("reason"), "FieldPath": each.get("fieldPath", ""), "OptionalOldSelf": each.get("optionalOldSelf"),
        }
        for each in value
    ]  # fmt: skip


def _external_docs(value: Any) -> Any:
    return {"Description": value.get("description", ""), "URL": value.get("url", "")}


FIELDS = (  # (JSON name, Go name, zero value), in struct order
    ("id", "ID", ""), ("$schema", "Schema", ""), ("$ref", "Ref", None), ("description", "Description", ""), ("type", "Type", ""),
    ("nullable", "Nullable", False), ("format", "Format", ""), ("title", "Title", ""), ("default", "Default", None),
    ("maximum", "Maximum", None), ("exclusiveMaximum", "ExclusiveMaximum", False), ("minimum", "Minimum", None),
    ("exclusiveMinimum", "ExclusiveMinimum", False), ("maxLength", "MaxLength", None), ("minLength", "MinLength", None),
    ("pattern", "Pattern", ""), ("maxItems", "MaxItems", None), ("minItems", "MinItems", None), ("uniqueItems", "UniqueItems", False),
    ("multipleOf", "MultipleOf", None), ("enum", "Enum", None), ("maxProperties", "MaxProperties", None),
    ("minProperties", "MinProperties", None), ("required", "Required", None), ("items", "Items", None), ("allOf", "AllOf", None),
    ("oneOf", "OneOf", None), ("anyOf", "AnyOf", None), ("not", "Not", None), ("properties", "Properties", None),
    ("additionalProperties", "AdditionalProperties", None), ("patternProperties", "PatternProperties", None),
    ("dependencies", "Dependencies", None), ("additionalItems", "AdditionalItems", None), ("definitions", "Definitions", None),
    ("externalDocs", "ExternalDocs", None), ("example", "Example", None),
    ("x-kubernetes-preserve-unknown-fields", "XPreserveUnknownFields", None),
    ("x-kubernetes-embedded-resource", "XEmbeddedResource", False), ("x-kubernetes-int-or-string", "XIntOrString", False),
    ("x-kubernetes-list-map-keys", "XListMapKeys", None), ("x-kubernetes-list-type", "XListType", None),
    ("x-kubernetes-map-type", "XMapType", None), ("x-kubernetes-validations", "XValidations", None),
)  # fmt: skip
# The converters for the keywords whose values contain nested schemas or structs.
NESTED_CONVERTERS: Mapping[str, Callable[[Any], Any]] = {
    "items": _schema_or_array, "allOf": _schema_list, "oneOf": _schema_list, "anyOf": _schema_list, "not": _single_schema,
    "properties": _schema_map, "definitions": _schema_map, "patternProperties": _schema_map,
    "additionalProperties": _schema_or_bool, "additionalItems": _schema_or_bool, "externalDocs": _external_docs,
    "x-kubernetes-validations": rules_as_go_structs,
}  # fmt: skip


def as_go_struct(schema: Object) -> Object:
    """Convert a schema to the form of Go's JSONSchemaProps struct."""
    found: Object = {}
    for name, go_name, zero in FIELDS:
        value = schema.get(name, zero)
        convert = NESTED_CONVERTERS.get(name)
        found[go_name] = value if convert is None or value is None else convert(value)
    return found
