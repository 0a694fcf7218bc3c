"""Read from upstream's ``types.go`` what the OpenAPI schema lacks: pointers, ``omitempty``, enumerations and feature gates."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from tools.api_data.modules import Upstream

STRUCT = re.compile(r"^type (\w+) struct \{\n(.*?)^\}", re.MULTILINE | re.DOTALL)
FIELD = re.compile(r'\t(?:[A-Z]\w*\s+)?(?P<pointer>\*?)(?P<type>[\w.\[\]*]+)\s+`.*?json:"(?P<tag>[^"]*)"')
COMMENT = re.compile(r"\s*// ?(.*)")
GATE = re.compile(r"\+featureGate=([\w,]+)")
ENUM = re.compile(r"^// \+(?:k8s:)?enum\s*\n(?://.*\n|\n)*type (\w+) string", re.MULTILINE)
CONSTANT = re.compile(r'^(?:\t|const )\w+\s+(\w+)\s*= "(.*?)"', re.MULTILINE)


class GoField(NamedTuple):
    """A field of a Go struct. ``type`` has no package, and ``gates`` must all be on for the apiserver to store the field."""

    type: str
    is_pointer: bool
    omits_empty: bool
    omits_zero: bool
    gates: tuple[str, ...]
    values: tuple[str, ...] = ()  # of an enumeration
    comments: tuple[str, ...] = ()  # the lines above the field, without their slashes


Structs = dict[str, dict[str, GoField]]  # by the name of the OpenAPI definition, then by the JSON name of the field


def read_structs(upstream: Upstream) -> Structs:
    """Return the structs of all API packages. Each has the fields of the structs that it embeds too."""
    sources = {prefix: _source_of(folder) for prefix, folder in upstream.packages()}
    enums = {prefix: _enums_of(source) for prefix, source in sources.items()}
    bodies = {f"{prefix}.{name}": body for prefix, source in sources.items() for name, body in STRUCT.findall(source)}

    def fields_of(definition: str) -> dict[str, GoField]:
        prefix = definition.rpartition(".")[0]
        fields: dict[str, GoField] = {}
        for name, field in _declared_fields(bodies.get(definition, "")):
            if not name:
                fields |= fields_of(f"{prefix}.{field.type}")
                continue
            package, _, type_name = field.type.rpartition(".")
            home = "io.k8s.api.core.v1" if package in ("v1", "corev1", "apiv1") else prefix
            fields[name] = field._replace(values=enums[home].get(type_name, ()))
        return fields

    return {definition: fields_of(definition) for definition in bodies}


def _source_of(folder: Path) -> str:
    paths = [path for path in sorted(folder.glob("*.go")) if not re.search("generated|_test", path.name)]
    return "\n".join(path.read_text(encoding="utf-8") for path in paths)


def _enums_of(source: str) -> dict[str, tuple[str, ...]]:
    constants = set(CONSTANT.findall(source))
    return {name: tuple(sorted(value for type_name, value in constants if type_name == name)) for name in ENUM.findall(source)}


def _declared_fields(body: str) -> Iterator[tuple[str, GoField]]:
    """Yield the fields in the body of a struct, with their JSON names. An embedded struct has none."""
    comments: list[str] = []
    for line in body.splitlines():
        if comment := COMMENT.match(line):
            comments.append(comment[1])
        elif declared := FIELD.match(line):
            name, *options = declared["tag"].split(",")
            gates = tuple(gate for mark in map(GATE.match, comments) if mark for gate in mark[1].split(","))
            field = GoField(declared["type"], bool(declared["pointer"]), "omitempty" in options, "omitzero" in options, gates)
            if name != "-":
                yield name, field._replace(comments=tuple(comments))
            comments = []
