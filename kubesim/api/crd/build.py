"""Helpers that build CustomResourceDefinitions concisely in code, for the CRDs that come with kubesim.

The constants are the OpenAPI schemas of common field types. ``object_schema`` and ``array_schema`` combine them into objects and arrays.
"""

from collections.abc import Sequence
from typing import Any

Schema = dict[str, Any]
STRING: Schema = {"type": "string"}
NON_NEGATIVE_INT: Schema = {"type": "integer", "format": "int64", "minimum": 0}
BOOLEAN: Schema = {"type": "boolean"}
INT_OR_STRING: Schema = {"x-kubernetes-int-or-string": True}
STRING_LIST: Schema = {"type": "array", "items": STRING}
STRING_MAP: Schema = {"type": "object", "additionalProperties": STRING}
ANY_OBJECT: Schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}


def object_schema(required: Sequence[str] = (), /, **properties: Schema) -> Schema:
    """The schema of an object with these fields."""
    return {"type": "object", "properties": properties, **({"required": list(required)} if required else {})}


def array_schema(item: Schema) -> Schema:
    return {"type": "array", "items": item}


LABEL_REQUIREMENT = object_schema(("key", "operator"), key=STRING, operator=STRING, values=STRING_LIST)


def definition(
    kind: str, group: str, version: str, fields: dict[str, Schema], *, namespaced: bool = True, columns: Sequence[tuple[str, str, str]] = ()
) -> dict[str, Any]:
    """Build a CRD with these top-level fields. A ``status`` field enables the status subresource.

    ``columns`` are the printer columns, as (name, type, JSONPath).
    """
    singular = kind.lower()
    if singular.endswith("y"):
        plural = f"{singular[:-1]}ies"
    else:
        plural = f"{singular}es" if singular.endswith("s") else f"{singular}s"
    version_spec: dict[str, Any] = {
        "name": version,
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": object_schema(**fields)},
    }
    if "status" in fields:
        version_spec["subresources"] = {"status": {}}
    if columns:
        version_spec["additionalPrinterColumns"] = [{"name": name, "type": type_, "jsonPath": path} for name, type_, path in columns]
    names = {"kind": kind, "listKind": f"{kind}List", "plural": plural, "singular": singular}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {"group": group, "names": names, "scope": "Namespaced" if namespaced else "Cluster", "versions": [version_spec]},
    }
