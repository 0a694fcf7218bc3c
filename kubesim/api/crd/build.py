"""Helpers that build CustomResourceDefinitions concisely in code, for the CRDs that come with kubesim.

The constants are the OpenAPI schemas of common field types. ``mapping`` and ``listing`` combine them into objects and arrays.
"""

from collections.abc import Sequence
from typing import Any

Schema = dict[str, Any]
TEXT: Schema = {"type": "string"}
WHOLE: Schema = {"type": "integer", "format": "int64", "minimum": 0}
FLAG: Schema = {"type": "boolean"}
INT_OR_TEXT: Schema = {"x-kubernetes-int-or-string": True}
TEXTS: Schema = {"type": "array", "items": TEXT}
TEXT_BY_TEXT: Schema = {"type": "object", "additionalProperties": TEXT}
ANYTHING: Schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}


def mapping(required: Sequence[str] = (), /, **properties: Schema) -> Schema:
    """The schema of an object with these fields."""
    return {"type": "object", "properties": properties, **({"required": list(required)} if required else {})}


def listing(item: Schema) -> Schema:
    """The schema of a list with this item schema."""
    return {"type": "array", "items": item}


LABEL_REQUIREMENT = mapping(("key", "operator"), key=TEXT, operator=TEXT, values=TEXTS)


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
    version_spec: dict[str, Any] = {"name": version, "served": True, "storage": True, "schema": {"openAPIV3Schema": mapping(**fields)}}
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
