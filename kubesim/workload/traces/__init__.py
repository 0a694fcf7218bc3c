"""Read traces: tables of recorded jobs with arrival times, durations and requests. ``reading.read_trace`` is the entry point."""

from importlib import import_module
from importlib.util import find_spec


def __getattr__(name: str) -> object:
    """Return a public name of ``reading``, which released manuals import from this package."""
    if name.startswith("_") or find_spec(f"{__name__}.{name}"):  # a submodule is left to the import system
        raise AttributeError(name)
    return getattr(import_module(f"{__name__}.reading"), name)
