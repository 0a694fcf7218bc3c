"""The built-in scheduler plugins, one per file. A profile decides which are enabled, in which order and with which weights."""

import importlib
import pkgutil
from functools import cache

from kubesim.scheduler.framework.contract import Plugin


@cache
def registry() -> dict[str, type[Plugin]]:
    """Return the built-in plugin classes by their upstream names, in the order of their file names. Raises AssertionError on duplicates."""
    found: dict[str, type[Plugin]] = {}
    for module in sorted(pkgutil.iter_modules(__path__), key=lambda module: module.name):
        if module.ispkg:
            continue
        plugin: type[Plugin] = importlib.import_module(f"{__name__}.{module.name}").PLUGIN
        assert plugin.name and plugin.name not in found, f"plugin {plugin.name!r} of {module.name} exists twice or has no name"
        found[plugin.name] = plugin
    return found
