"""Encode the OpenAPI v2 document as protobuf, the only encoding in which kubectl reads it.

The messages are gnostic's (openapiv2/OpenAPIv2.proto): maps are lists of named values, and ``x-`` extensions are YAML strings. Only the
parts that Kubernetes uses are encoded, and responses are left empty.
"""

import orjson

from kubesim.etcd.wire.schema import schema as read_messages
from kubesim.types import Object, ReadOnlyObject

# Each line is a message: ``Name: field=number type, ...``. A ``*`` marks a repeated field.
MESSAGES = read_messages("""
Document: swagger=1 string, info=2 Info, paths=8 Paths, definitions=9 Schemas
Info: title=1 string, version=2 string
Paths: entries=2 NamedPath*
NamedPath: name=1 string, value=2 Path
Path: get=2 Operation, put=3 Operation, post=4 Operation, delete=5 Operation, options=6 Operation, head=7 Operation, patch=8 Operation
Operation: tags=1 string*, consumes=7 string*, parameters=8 ParametersItem*, responses=9 Responses, extensions=13 NamedAny*
Responses:
ParametersItem: parameter=1 Parameter
Parameter: body=1 BodyParameter, other=2 OtherParameter
BodyParameter: name=2 string, in=3 string, schema=5 Schema
OtherParameter: query=3 QueryParameter, path=4 PathParameter
QueryParameter: required=1 bool, in=2 string, name=4 string, type=6 string
PathParameter: required=1 bool, in=2 string, name=4 string, type=5 string
Schemas: entries=1 NamedSchema*
NamedSchema: name=1 string, value=2 Schema
Schema: $ref=1 string, format=2 string, title=3 string, description=4 string, required=19 string*, enum=20 Any*, \
additionalProperties=21 OneSchema, type=22 Type, items=23 OneSchema, allOf=24 Schema*, properties=25 Schemas, extensions=31 NamedAny*
OneSchema: schema=1 Schema
Type: value=1 string
NamedAny: name=1 string, value=2 Any
Any: yaml=2 string
""")


def version_2_protobuf(document: ReadOnlyObject) -> bytes:
    """Encode an OpenAPI v2 document as gnostic's Document message. O(size)."""
    paths = [{"name": name, "value": _path(item)} for name, item in document["paths"].items()]
    return MESSAGES["Document"].layout.encode({**document, "paths": {"entries": paths}, "definitions": _schemas(document["definitions"])})


def _any(value: object) -> Object:
    return {"yaml": orjson.dumps(value).decode()}  # JSON is valid YAML


def _extensions(value: Object) -> list[Object]:
    return [{"name": key, "value": _any(each)} for key, each in value.items() if key.startswith("x-")]


def _path(item: Object) -> Object:
    return {
        method: {**operation, "parameters": map(_parameter, operation.get("parameters") or ()), "extensions": _extensions(operation)}
        for method, operation in item.items()
        if method in MESSAGES["Path"].by_name
    }


def _parameter(parameter: Object) -> Object:
    if parameter["in"] == "body":
        return {"parameter": {"body": {**parameter, "schema": _schema(parameter["schema"])}}}
    return {"parameter": {"other": {parameter["in"]: {"type": "string", **parameter}}}}


def _schemas(schemas: Object) -> Object:
    return {"entries": [{"name": name, "value": _schema(schema)} for name, schema in schemas.items()]}


def _schema(schema: Object) -> Object:
    nested = ("items", "additionalProperties")
    return {
        **schema,
        **{key: {"schema": _schema(schema[key])} if isinstance(schema.get(key), dict) else None for key in nested},
        "enum": map(_any, schema.get("enum") or ()),
        "type": {"value": schema["type"]} if schema.get("type") else None,
        "allOf": map(_schema, schema.get("allOf") or ()),
        "properties": _schemas(schema["properties"]) if schema.get("properties") else None,
        "extensions": _extensions(schema),
    }
