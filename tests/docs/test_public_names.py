"""The manual and the examples import only what the Python reference lists."""

import ast
import re
from pathlib import Path
from pkgutil import resolve_name
from types import ModuleType

import pytest
import yaml

ROOT = Path(__file__).parents[2]
ENTRY = re.compile(r"^::: (\S+)\n(?: +options: (.*))?", re.MULTILINE)
IMPORT = re.compile(r"^[ >]*((?:from|import) kubesim\b(?:.*\([^)]*\)|.*))", re.MULTILINE)


@pytest.fixture(scope="module")
def public_names():
    """Each entry, the members of an entry that is a module, and the modules that hold an entry."""
    names = set()
    for page in ROOT.glob("docs/reference/python*.md"):
        for name, options in ENTRY.findall(page.read_text()):
            names |= {name, name.rpartition(".")[0]}
            entry = resolve_name(name)
            if isinstance(entry, ModuleType):
                members = yaml.safe_load(options or "{}").get("members", dir(entry))
                names |= {f"{name}.{member}" for member in members if not member.startswith("_")}
    return names


def imported_names(text):
    names = set()
    for line in IMPORT.findall(text):
        statement = ast.parse(line).body[0]
        prefix = f"{statement.module}." if isinstance(statement, ast.ImportFrom) else ""
        names |= {prefix + alias.name for alias in statement.names}
    return names


def test_the_manual_and_the_examples_import_only_public_names(public_names):
    unlisted = {}
    for path in (ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("examples/**/*.py"), *ROOT.glob("examples/**/*.md")):
        if names := imported_names(path.read_text()) - public_names:
            unlisted[str(path.relative_to(ROOT))] = names
    assert unlisted == {}


def test_a_deep_path_to_a_public_name_is_not_public(public_names):
    text = "from kubesim.scheduler import SKIP\nfrom kubesim.scheduler.framework.contract import (\n    SKIP,\n)\n"
    assert imported_names(text) - public_names == {"kubesim.scheduler.framework.contract.SKIP"}
