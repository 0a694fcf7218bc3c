"""Make ``kubesim/api/data`` from upstream's Go modules: the schema of all versions, resources, roles, wire numbers and gates.

It needs ``go`` to download the modules, and neither a build nor a server. The same modules give the same bytes.
Afterwards, ``from_checkouts.py`` adds the version that gates.toml names under ``[from-checkouts]``.
Exit status 1: a gate has changed its default and has no class in ``gates.toml``. Nothing is written then.
Example: ``python -m tools.api_data --with v1.39.0`` lists what a new version needs.
"""

import argparse
import gzip
import json
import sys
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from tools.api_data import gates, resources, roles, wire
from tools.api_data.definitions import Types, Union, referenced, with_routes
from tools.api_data.go_types import read_structs
from tools.api_data.modules import Upstream, download, is_stable

DATA = Path(__file__).resolve().parents[2] / "kubesim" / "api" / "data"
SETTINGS = Path(__file__).with_name("gates.toml")


def main(arguments: list[str]) -> int:
    """Parse the command line, check the gates, and write the data."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--with", dest="tags", action="append", default=[], metavar="TAG", help="a release beside those of gates.toml")
    parser.add_argument("--output", type=Path, default=DATA, metavar="DIR", help="where to write")
    options = parser.parse_args(arguments)
    settings = tomllib.loads(SETTINGS.read_text(encoding="utf-8"))
    versions = [download(tag) for tag in (*settings["releases"], *options.tags)]
    defaults = gates.merged({upstream.minor: gates.read_defaults(upstream) for upstream in versions})
    later_gates = settings["from-checkouts"]["new-gates"]
    if complaints := gates.complaints(defaults, settings, later_gates):
        print(*complaints, f"Class each in {SETTINGS.name} as {', '.join(gates.CLASSES)}.", sep="\n", file=sys.stderr)
        return 1
    write_files(make_files(versions, defaults, settings), options.output)
    return 0


def write_files(files: Mapping[str, Any], folder: Path) -> None:
    """Write each data file."""
    for name, value in files.items():
        text = json.dumps(value, separators=(",", ":"), sort_keys=True).encode()
        (folder / f"{name}.json.gz").write_bytes(gzip.compress(text, 9, mtime=0))


def make_files(versions: Sequence[Upstream], defaults: gates.Defaults, settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the content of each data file."""
    rows = resources.merged([resources.read_rows(upstream) for upstream in versions], settings["resources"])
    served = {f"io.k8s.api.{row['group'].partition('.')[0]}.{row['version']}" for row in rows}
    served |= set(settings["embedded-packages"])
    union = Union([_types_of(upstream, served) for upstream in versions])
    marks = {f"io.k8s.api.{field}": names for field, names in settings["fields"].items()}
    history = union.field_history(marks)
    named = {gate for fields in history.values() for entry in fields.values() for gate in entry.get("gates", ())}
    if unknown := sorted(named - defaults.keys()):
        raise SystemExit(f"fields are marked with {', '.join(unknown)}, which no version has; correct them under [fields] in gates.toml")
    for node in union.definitions.values():
        for inner in filter(None, map(referenced, node.get("properties", {}).values())):
            if inner not in union.definitions:
                raise SystemExit(f"a served type refers to {inner}; add its package to embedded-packages in gates.toml")
    oldest_first = sorted(versions, key=lambda upstream: upstream.minor)
    return {
        "schema": union.schema(),
        "field-history": with_routes(history, union.schema()),
        "go-fields": union.go_fields(),
        "documentation": union.documentation(),
        "resources": rows,
        "protobuf": wire.merged([wire.read_messages(upstream, served) for upstream in oldest_first]),
        "roles": {upstream.minor: roles.read_roles(upstream) for upstream in versions},
        "gates": gates.table(defaults, settings),
    }


def _types_of(upstream: Upstream, served_packages: set[str]) -> Types:
    """Return the types that are stable, or that a served resource can reach."""
    definitions = upstream.json("api/openapi-spec/swagger.json")["definitions"]
    structs = read_structs(upstream)

    def is_kept(name: str) -> bool:
        return is_stable(name) or name.rpartition(".")[0] in served_packages

    kept_definitions = {name: node for name, node in definitions.items() if is_kept(name)}
    return Types(upstream.minor, kept_definitions, {name: fields for name, fields in structs.items() if is_kept(name)})


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
