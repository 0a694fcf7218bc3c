"""Rules about the source that ruff and import-linter cannot express: one test per rule."""

import ast
from pathlib import Path

import pytest

from kubesim._core.kernel.long_call import IMPORT, LongCall

pytestmark = pytest.mark.slow

PACKAGE = Path(__file__).resolve().parents[2] / "kubesim"
IO_LAYER = (
    "hosting/threads/",
    "hosting/external/",
    "hosting/private_home.py",
    "hosting/real_clusters.py",
    "workload/render.py",
    "snapshot/kubectl.py",
    "drive/",
    "forking/",
    "cli/",
    "server/",
    "studies/",
    "_base/output.py",
    "_base/filesystem.py",
    "__main__.py",
    "_core/__init__.py",  # a variable of the environment selects the checked build
)
SHORT_FUNCTION_LINES_MAX = 12  # the name and the body of such a function can say all that a docstring would
AMBIENT = {"time", "random", "os", "threading", "asyncio", "socket", "uuid", "secrets", "multiprocessing", "subprocess"}
WITHOUT_NUMPY = (
    "kernel/",
    "api/",
    "etcd/",
    "apiserver/",
    "client/",
    "controllers/",
    "kubelet/",
    "network/",
    "cluster/programs/",
    "server/",
)


@pytest.fixture(scope="module")
def modules():
    paths = (path for path in sorted(PACKAGE.rglob("*.py")) if path.stat().st_size)
    with LongCall(kind=IMPORT):  # collections would take most of the time
        return {path.relative_to(PACKAGE).as_posix(): ast.parse(path.read_text(encoding="utf-8")) for path in paths}


def imports(tree):
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name.partition(".")[0] for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            yield node.module.partition(".")[0]


def public(parent):
    """(parent, definition) of each public class, function and method."""
    for node in parent.body:
        if isinstance(node, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef) and not node.name.startswith("_"):
            if not any(ast.unparse(mark).endswith((".setter", "overload")) for mark in node.decorator_list):
                yield parent, node
            if isinstance(node, ast.ClassDef):
                yield from public(node)


def test_only_the_io_layer_uses_clocks_randomness_threads_and_sockets(modules):
    assert [(name, each) for name, tree in modules.items() if not name.startswith(IO_LAYER) for each in AMBIENT & {*imports(tree)}] == []


def test_plain_python_components_do_not_import_numpy(modules):
    assert [name for name, tree in modules.items() if name.startswith((*WITHOUT_NUMPY, "hosting/")) and "numpy" in imports(tree)] == []


def is_short_function(node):
    return not isinstance(node, ast.ClassDef) and node.end_lineno - node.body[0].lineno < SHORT_FUNCTION_LINES_MAX


def test_public_names_have_a_docstring_unless_they_are_short_or_implement_a_documented_interface(modules):
    documented = {node.name for name, tree in modules.items() if name.endswith("contract.py") for _, node in public(tree)}
    missing = [
        f"{name}:{node.name}"
        for name, tree in modules.items()
        for parent, node in public(tree)
        if not ast.get_docstring(node) and not is_short_function(node) and not (getattr(parent, "bases", None) and node.name in documented)
    ]
    assert missing == []
