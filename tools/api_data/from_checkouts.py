"""Add a version to ``kubesim/api/data`` from checkouts of kubernetes/api and kubernetes/website, without Kubernetes' own source.

New fields come from the Go types in kubernetes/api, and the defaults of feature gates from the pages of kubernetes/website. The resources,
the roles and the types of existing fields stay as in the previous version. ``[from-checkouts]`` in gates.toml names the version to add.
A second run changes nothing.

Example: ``python -m tools.api_data.from_checkouts ../api ../website``, with ../api at the tag v0.38.0.
"""

import argparse
import gzip
import json
import re
import sys
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml

from tools.api_data import gates, wire
from tools.api_data.__main__ import DATA, SETTINGS, write_files
from tools.api_data.definitions import EXTENSIONS, MAIN_CONTAINER, Node, Types, Union, referenced, with_routes
from tools.api_data.go_types import GoField, Structs, read_structs
from tools.api_data.modules import Upstream

GATE_PAGES = "content/en/docs/reference/command-line-tools-reference/feature-gates"
# The OpenAPI schema of each protobuf scalar type.
SCALARS: dict[str, Node] = {
    "bool": {"type": "boolean"},
    "bytes": {"format": "byte"},
    "int32": {"type": "integer"},
    "int64": {"format": "int64"},
    "string": {"type": "string"},
}
# The OpenAPI extension for each marker in a Go comment, such as ``+listType=map``.
MARKERS = {"listType": "list-type", "mapType": "map-type", "patchStrategy": "patch-strategy", "patchMergeKey": "patch-merge-key"}
Files = dict[str, Any]  # the decoded files of kubesim/api/data, by name without the suffix


class Checkout(Upstream):
    """An upstream release that is read from a checkout of kubernetes/api, whose path is ``cache``."""

    def packages(self) -> Iterator[tuple[str, Path]]:
        """Yield each package of API types: the prefix of its OpenAPI definitions, and its folder."""
        for proto in sorted(self.cache.glob("*/v*/generated.proto")):
            yield ".".join(("io.k8s.api", *proto.parts[-3:-1])), proto.parent


def main(arguments: list[str]) -> int:
    """Parse the command line, check the gates, and rewrite the data."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("api", type=Path, help="a checkout of kubernetes/api")
    parser.add_argument("website", type=Path, help="a checkout of kubernetes/website")
    options = parser.parse_args(arguments)
    for path in (options.api / "core/v1/types.go", options.website / GATE_PAGES):
        if not path.exists():
            parser.error(f"{path} does not exist")
    settings = tomllib.loads(SETTINGS.read_text(encoding="utf-8"))
    checkout = Checkout(settings["from-checkouts"]["tag"], options.api)
    files = {path.name.removesuffix(".json.gz"): json.loads(gzip.decompress(path.read_bytes())) for path in DATA.glob("*.json.gz")}
    merged_gates = dict.fromkeys(settings["from-checkouts"]["merged-gates"], True)
    changed = merged_gates | read_new_defaults(options.website, checkout.minor, files)
    defaults = with_defaults(files, checkout.minor, changed)
    if complaints := gates.complaints(defaults, settings):
        print(*complaints, f"Class each in {SETTINGS.name} as {', '.join(gates.CLASSES)}.", sep="\n", file=sys.stderr)
        return 1
    files["gates"] = gates.table(defaults, settings)
    files["roles"][str(checkout.minor)] = files["roles"][str(checkout.minor - 1)]
    add_types(files, checkout)
    write_files(files, DATA)
    return 0


def read_new_defaults(website: Path, minor: int, files: Files) -> dict[str, bool]:
    """Return the default of each gate that enters a new stage, such as beta, in the version ``minor``.

    The website has mistakes in the stages of earlier versions, so those are ignored.
    """
    defaults = {}
    for path in sorted((website / GATE_PAGES).glob("[A-Z]*.md")):
        page = yaml.safe_load(path.read_text(encoding="utf-8").split("---")[1])
        for position, stage in enumerate(page["stages"]):
            # Skip a gate that is neither new nor in the data: the website also lists the gates of client-go.
            is_server_gate = position == 0 or page["title"] in files["gates"]["onByDefault"]
            if is_server_gate and str(stage["fromVersion"]).split(".")[1] == str(minor):
                defaults[page["title"]] = stage["defaultValue"]
    return defaults


def with_defaults(files: Files, minor: int, changed: Mapping[str, bool]) -> gates.Defaults:
    """Return each gate's default in every version up to ``minor``. ``changed`` has the defaults that are new in that version."""
    on_by_default = files["gates"]["onByDefault"]
    earlier = [each for each in map(int, files["roles"]) if each < minor]
    by_minor = {each: {name: each in minors for name, minors in on_by_default.items()} for each in earlier}
    return gates.merged({**by_minor, minor: changed})


def add_types(files: Files, checkout: Checkout) -> None:
    """Add the checkout's new fields and types to ``files``, and record the last version of each field that it has removed."""
    schema = files["schema"]
    history = files["field-history"]["fields"]
    del history[MAIN_CONTAINER]  # ``with_routes`` derives it again
    structs = read_structs(checkout)
    messages = wire.read_messages(checkout, {name.rpartition(".")[0] for name in schema})
    for name in schema.keys() & structs.keys():
        for field in schema[name].get("fields", {}).keys() - structs[name].keys() - {"apiVersion", "kind", "metadata"}:
            history.setdefault(name, {}).setdefault(field, {}).setdefault("last", checkout.minor - 1)

    definitions = new_definitions(schema, structs, messages)
    new_structs = {name: {field: structs[name][field] for field in node["properties"]} for name, node in definitions.items()}
    union = Union([Types(checkout.minor, definitions, new_structs)])
    go_fields = union.go_fields()
    for name, fields in union.field_history({}).items():
        history.setdefault(name, {}).update(fields)
    for name in definitions.keys() & schema.keys():
        go_fields["alwaysWritten"].pop(name, None)  # earlier versions must not write the new fields
        for field in new_structs[name]:
            history.setdefault(name, {}).setdefault(field, {})["first"] = checkout.minor
    add_missing(schema, union.schema())
    add_missing(files["documentation"], union.documentation())
    add_missing(files["go-fields"], go_fields)
    files["field-history"] = with_routes(history, schema)
    used_messages = {name: messages[name] for name in messages.keys() & {*files["protobuf"], *map(_message_name, definitions)}}
    files["protobuf"] = wire.merged([used_messages, files["protobuf"]])  # the existing messages take precedence


def new_definitions(schema: Node, structs: Structs, messages: wire.Messages) -> dict[str, Node]:
    """Return OpenAPI definitions for the fields that the schema lacks, and for the new types that those fields refer to."""
    definitions = {}
    pending = sorted(schema.keys() & structs.keys())
    while pending:
        name = pending.pop()
        known = schema.get(name, {}).get("fields", {})
        fields = {field: go for field, go in structs[name].items() if field not in known}
        if name in definitions or (name in schema and not fields):
            continue
        # JSON inlines the fields of an embedded struct, but protobuf keeps them in a message of their own.
        own = messages[_message_name(name)]
        embedded = [inner for _, field, wire_type, _ in own if field not in structs[name] for inner in messages.get(wire_type, ())]
        wire_fields = {each[1]: each for each in (*embedded, *own)}
        properties = {field: _property(go, *wire_fields[field][2:]) for field, go in fields.items()}
        definitions[name] = {"properties": properties}
        required = [field for field, go in fields.items() if _is_required(go)]
        if required and name not in schema:
            definitions[name]["required"] = required
        pending += [inner for inner in map(referenced, properties.values()) if inner and inner not in schema]
    return definitions


def _message_name(definition: str) -> str:
    """Return the name of an OpenAPI definition's protobuf message."""
    return definition.replace("io.k8s", "k8s.io", 1)


def _is_required(go: GoField) -> bool:
    return "+required" in go.comments or not (go.omits_empty or "+optional" in go.comments)


def _property(go: GoField, wire_type: str, label: str) -> Node:
    """Return the OpenAPI schema of a field. Its protobuf type is simpler to read than its Go type, which may be an alias."""
    item_type = wire_type.removeprefix("map<string,").removesuffix(">")
    item = SCALARS.get(item_type) or {"$ref": item_type.replace("k8s.io", "io.k8s", 1)}
    node = {"optional": item, "repeated": {"items": item}, "map": {"additionalProperties": item}}[label]
    markers = [line[1:].split("=", 1) for line in go.comments if re.match(r"\+\w+=", line)]
    extensions: Node = {MARKERS[key]: value for key, value in markers if key in MARKERS}
    if keys := [value for key, value in markers if key == "listMapKey"]:
        extensions["list-map-keys"] = keys
    described = node | {"description": _description(go.comments)}
    return described | {f"x-kubernetes-{name}": extensions[name] for name in EXTENSIONS if name in extensions}


def _description(comments: Sequence[str]) -> str:
    """Return a Go comment as a description: without markers, TODOs and the text after ``---``, and with its lines unwrapped."""
    text = "\n".join(line for line in comments if not line.startswith(("+", "TODO"))).partition("---")[0]
    return re.sub(r"(?<!\n)\n(?![\n\s])", " ", text.strip())


def add_missing(known: Any, new: Any) -> None:
    """Merge ``new`` into the nested dicts and lists of ``known``, in place. Existing values stay."""
    if isinstance(known, list):
        known += [item for item in new if item not in known]
    elif isinstance(known, dict):
        for key, value in new.items():
            add_missing(known.setdefault(key, value), value)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
