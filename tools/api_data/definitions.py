"""Merge the OpenAPI definitions of several versions into one compact schema. ``kubesim/api/schema.py`` explains its type codes."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from tools.api_data.go_types import GoField, Structs

Node = dict[str, Any]  # a schema of OpenAPI v2
SPECIAL_TYPES = {
    "io.k8s.apimachinery.pkg.api.resource.Quantity": "q",
    "io.k8s.apimachinery.pkg.util.intstr.IntOrString": "x",
    "io.k8s.apimachinery.pkg.apis.meta.v1.Time": "t",
    "io.k8s.apimachinery.pkg.apis.meta.v1.MicroTime": "u",
}
FORMATS = {"date-time": "t", "byte": "y", "int64": "l"}
SCALARS = {"string": "s", "integer": "i", "boolean": "b", "number": "n", "object": "o", "": "*"}
EXTENSIONS = {"list-type": "list", "list-map-keys": "keys", "map-type": "map", "patch-strategy": "patch", "patch-merge-key": "key"}
CONTAINER, MAIN_CONTAINER = "io.k8s.api.core.v1.Container", "io.k8s.api.core.v1.Container of the main list"


class Types(NamedTuple):
    """The API types of one minor version."""

    minor: int
    definitions: dict[str, Node]
    structs: Structs


def type_code(node: Node) -> Any:
    """Return the compact type of a schema."""
    if "$ref" in node:
        target = node["$ref"].rpartition("/")[2]
        return SPECIAL_TYPES.get(target, f"@{target}")
    if "items" in node:
        return ["a", type_code(node["items"])]
    if "additionalProperties" in node:
        return ["m", type_code(node["additionalProperties"])]
    return FORMATS.get(node.get("format", "")) or SCALARS[node.get("type", "")]


def _compact_field(node: Node) -> Any:
    extensions = {short: node[f"x-kubernetes-{name}"] for name, short in EXTENSIONS.items() if f"x-kubernetes-{name}" in node}
    return {"type": type_code(node), **extensions} if extensions else type_code(node)


def _compact_definition(name: str, node: Node) -> Node:
    if "properties" not in node:
        return {"type": "*" if SPECIAL_TYPES.get(name) in ("q", "x") else type_code(node)}  # OpenAPI v2 calls these two strings
    compact = {"fields": {field: _compact_field(child) for field, child in node["properties"].items()}}
    if "required" in node:
        compact["required"] = node["required"]
    if "x-kubernetes-map-type" in node:
        compact["map"] = node["x-kubernetes-map-type"]
    kinds = node.get("x-kubernetes-group-version-kind", ())
    if len(kinds) == 1:
        compact["gvk"] = [kinds[0]["group"], kinds[0]["version"], kinds[0]["kind"]]
    return compact


class Union:
    """The types of all versions. Where they differ, the first of ``versions`` that has a type or a field decides."""

    def __init__(self, versions: Sequence[Types]) -> None:
        self._versions = versions
        self.definitions: dict[str, Node] = {}
        self.structs: Structs = {}
        for types in versions:
            for name, node in types.definitions.items():
                self._add_definition(name, node)
            for name, fields in types.structs.items():
                self.structs[name] = fields | self.structs.get(name, {})

    def _add_definition(self, name: str, node: Node) -> None:
        known = self.definitions.setdefault(name, dict(node))
        if "properties" not in node:
            return
        for field, child in node["properties"].items():
            other = known.get("properties", {}).get(field, child)
            if type_code(other) != type_code(child):
                raise SystemExit(f"{name}.{field} has changed its type, which one schema for all versions cannot express")
        known["properties"] = node["properties"] | known.get("properties", {})

    def schema(self) -> Node:
        """Return the compact form of every definition."""
        return {name: _compact_definition(name, node) for name, node in self.definitions.items()}

    def documentation(self) -> Node:
        """Return the descriptions and the values of enumerations, which only the OpenAPI documents need."""
        descriptions, enums = {}, {}
        for name, node in self.definitions.items():
            texts = {field: child["description"] for field, child in node.get("properties", {}).items() if "description" in child}
            descriptions[name] = {"": node.get("description", ""), **texts}
            enums |= {f"{name}.{field}": go.values for field, go in self.structs.get(name, {}).items() if go.values}
        return {"descriptions": descriptions, "enums": enums}

    def go_fields(self) -> Node:
        """Return the fields of each struct that are pointers, that are left out when zero, and that are always written."""
        table: Node = {"pointers": {}, "omittedZeros": {}, "alwaysWritten": {}}
        for name, fields in self.structs.items():
            first = next((types.definitions[name] for types in self._versions if name in types.definitions), {})
            properties = first.get("properties", {})  # a field that only other versions have is not always written
            for field, go in fields.items():
                for trait in _traits(go, properties.get(field, {})):
                    table[trait].setdefault(name, []).append(field)
        return table

    def field_history(self, marks: Mapping[str, Sequence[str]]) -> Node:
        """Return the first and the last version and the gates of each field that has any. ``marks`` replaces the gates in the source."""
        history: Node = {}
        for name, node in self.definitions.items():
            with_definition = [types for types in self._versions if name in types.definitions]
            for field in node.get("properties", ()):
                entry = _lifetime(name, field, with_definition)
                go = self.structs.get(name, {}).get(field)
                if gates := marks.get(f"{name}.{field}", go.gates if go else ()):
                    entry["gates"] = list(gates)
                if entry:
                    history.setdefault(name, {})[field] = entry
        return history


def with_routes(history: Node, schema: Node) -> Node:
    """Return the file ``field-history``: the history, and for each definition the fields that lead to one with a history."""
    routes: Node = {}
    count = -1
    while count < (count := sum(map(len, routes.values()))):  # until a pass finds nothing new
        for name, definition in schema.items():
            for field, compact in definition.get("fields", {}).items():
                code = compact["type"] if isinstance(compact, dict) else compact
                container, item = code if isinstance(code, list) else ("a", code)
                inner = item[1:] if isinstance(item, str) else ""
                if inner in history or inner in routes:
                    routes.setdefault(name, {})[field] = f"m{inner}" if container == "m" else inner
    # Only outside ``initContainers`` does a container's ``restartPolicy`` need a gate, so those containers get rules of their own.
    main_rules = history[CONTAINER] | {"restartPolicy": {"gates": ["ContainerRestartRules"]}}
    routes[MAIN_CONTAINER] = routes[CONTAINER]
    routes["io.k8s.api.core.v1.PodSpec"]["containers"] = MAIN_CONTAINER
    return {"fields": history | {MAIN_CONTAINER: main_rules}, "routes": routes}


def referenced(node: Node) -> str:
    """Return the definition of a field, or of the items of its list or map, or ""."""
    inner = node.get("items") or node.get("additionalProperties") or node
    return inner.get("$ref", "").rpartition("/")[2]


def _traits(go: GoField, node: Node) -> list[str]:
    code = type_code(node)[0]
    is_struct = code in "@tuqx" and not go.is_pointer  # ``omitempty`` has no effect on a struct
    traits = {
        "pointers": go.is_pointer,
        "omittedZeros": go.omits_empty and not go.is_pointer and (code in "ilb" or go.type in ("bool", "int32", "int64")),
        "alwaysWritten": bool(node) and not go.omits_zero and (is_struct or not go.omits_empty),
    }
    return [trait for trait, applies in traits.items() if applies]


def _lifetime(name: str, field: str, with_definition: Sequence[Types]) -> Node:
    minors = [types.minor for types in with_definition]
    with_field = [types.minor for types in with_definition if field in types.definitions[name].get("properties", ())]
    lifetime = {}
    if min(with_field) > min(minors):
        lifetime["first"] = min(with_field)
    if max(with_field) < max(minors):
        lifetime["last"] = max(with_field)
    return lifetime
