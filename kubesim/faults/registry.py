"""The registry of the kinds of faults that can be injected. Each module in ``kinds/`` lists its kinds in ``FAULTS``."""

from functools import cache
from importlib import import_module
from pkgutil import iter_modules

from kubesim.faults import kinds
from kubesim.faults.contract import Kind


@cache
def all_kinds() -> dict[str, Kind]:
    """Return the kinds by name, in sorted order. Raises ValueError if two kinds have the same name."""
    by_name: dict[str, Kind] = {}
    for module in sorted(each.name for each in iter_modules(kinds.__path__)):
        for kind in import_module(f"{kinds.__name__}.{module}").FAULTS:
            if kind.name in by_name:
                raise ValueError(f"two kinds of faults are called {kind.name!r}")
            by_name[kind.name] = kind
    return dict(sorted(by_name.items()))
