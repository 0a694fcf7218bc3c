"""The OpenAPI schemas of custom resources.

Upstream: apiextensions-apiserver/pkg/controller/openapi (builder, v2/conversion.go).
"""

from kubesim.api import schema
from kubesim.types import Object

REFERENCE = "#/components/schemas/"
META = "io.k8s.apimachinery.pkg.apis.meta.v1."
DESCRIBED = "io.k8s.api.core.v1.ConfigMap"  # has the descriptions of the fields that every object has
PRESERVE = "x-kubernetes-preserve-unknown-fields"
NOT_IN_VERSION_2 = ("allOf", "anyOf", "oneOf", "not", "nullable", "default")


def custom_schemas(name: str, row: Object, is_version_2: bool = False) -> Object:
    """The schemas of one served version and of its list, by name."""
    given = _for_version_2(row["schema"]) if is_version_2 else row["schema"]
    kind = _typed(given, row, row["kind"], "ObjectMeta")
    if is_version_2 and given.get(PRESERVE):  # kubectl would refuse every field that is not listed
        del kind["properties"]
    list_kind = row.get("listKind", f"{row['kind']}List")
    items = {"description": f"List of {row['plural']}.", "type": "array", "items": {"$ref": REFERENCE + name}}
    listed = {"description": f"{list_kind} is a list of {row['kind']}", "required": ["items"], "properties": {"items": items}}
    return {name: kind, f"{name}List": _typed(listed, row, list_kind, "ListMeta")}


def _typed(given: Object, row: Object, kind: str, metadata: str) -> Object:
    common: Object = {name: {"description": schema.description(DESCRIBED, name)} for name in ("apiVersion", "kind", "metadata")}
    common["apiVersion"]["type"] = common["kind"]["type"] = "string"
    common["metadata"]["allOf"] = [{"$ref": REFERENCE + META + metadata}]
    types = [{"group": row["group"], "version": row["version"], "kind": kind}]
    return {**given, "type": "object", "properties": (given.get("properties") or {}) | common, "x-kubernetes-group-version-kind": types}


def _for_version_2(given: Object) -> Object:
    """A schema without what version 2 cannot express, loosened so that client-side validation refuses no valid object."""
    found = {key: value for key, value in given.items() if key not in NOT_IN_VERSION_2}
    if given.get("nullable") or given.get(PRESERVE) or given.get("x-kubernetes-embedded-resource"):
        return {key: value for key, value in found.items() if key not in ("type", "items", "properties")}
    for key in ("items", "additionalProperties"):
        if isinstance(given.get(key), dict):
            found[key] = _for_version_2(given[key])
    if properties := given.get("properties"):
        found["properties"] = {name: _for_version_2(each) for name, each in properties.items()}
        if required := [name for name in found.pop("required", ()) if not properties.get(name, {}).get("nullable")]:
            found["required"] = required
    return found
