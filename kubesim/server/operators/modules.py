"""Which modules are an operator's own. Those are imported anew at each start; libraries are imported once for the process."""

import os
import pkgutil
import sys
from collections.abc import Iterable
from functools import lru_cache
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path
from types import ModuleType
from typing import Any

import kopf

from kubesim.server.operators.program import SCRIPT, Program

SHARED = {"kubesim", "kopf", "__main__", *sys.stdlib_module_names}


def top(name: str) -> str:
    """The top-level package of a module."""
    return name.partition(".")[0]


def handler_packages(registry: kopf.OperatorRegistry) -> set[str]:
    """The top-level packages and modules that define a registry's handlers."""
    functions = (handler.fn for part in vars(registry).values() for handler in part.get_all_handlers())
    return {top(getattr(getattr(each, "func", each), "__module__", None) or "kopf") for each in functions} - SHARED


def in_the_way(program: Program) -> list[str]:
    """The imported modules that the operator must not get.

    Those are the ones whose handlers went to kopf's default registry, with the modules beside them, and namesakes of the modules
    beside its file. Other modules that a test has imported stay shared, so that it can mock them.
    """
    unusable = handler_packages(kopf.get_default_registry()) & sys.modules.keys()
    for directory in program.directories:
        beside = {each.name for each in pkgutil.iter_modules([directory])} & sys.modules.keys() - SHARED
        unusable |= beside if beside & unusable else {name for name in beside if _root(sys.modules[name]) != directory}
    return _members(unusable)


def own(imported: Iterable[str], packages: set[str]) -> list[str]:
    """Of the modules that an operator has imported, those that are not installed libraries, or belong to ``packages``."""
    found = {name: sys.modules[name] for name in imported if sys.modules.get(name) and top(name) not in SHARED}
    compiled = {top(name) for name, module in found.items() if _file(module).endswith(tuple(EXTENSION_SUFFIXES))}  # cannot be reloaded
    tops = {top(name) for name, module in found.items() if top(name) in packages or not _is_installed(_root(module))}
    scripts = [name for name in sys.modules.copy() if name.startswith(SCRIPT)]
    return scripts + [name for name in found if top(name) in tops - (compiled - packages)]


def _members(packages: set[str]) -> list[str]:
    return [name for name in sys.modules.copy() if top(name) in packages] if packages else []


def _file(module: Any) -> str:
    return getattr(module, "__dict__", {}).get("__file__") or ""


def _root(module: ModuleType) -> str:
    """The directory on ``sys.path`` in which a module was found; "" if it has no file."""
    if not _file(module):
        return ""
    parents = Path(os.path.realpath(_file(module))).parents
    return str(parents[min(module.__name__.count(".") + ("__path__" in vars(module)), len(parents) - 1)])


@lru_cache
def _is_installed(directory: str) -> bool:
    return not directory or "site-packages" in directory or "dist-packages" in directory or any(Path(directory).glob("*.dist-info"))
