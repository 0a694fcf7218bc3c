"""Explain a missing compiled module. ``make run`` builds in two halves, and may have been interrupted between them."""

from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]


class MissingModules:
    """The last finder of ``sys.meta_path``, which is asked only for a module that no other has found."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        """Raise ModuleNotFoundError if the module has a Cython source."""
        if name.startswith("kubesim._core.") and (CHECKOUT / f"{name.replace('.', '/')}.pyx").exists():
            raise ModuleNotFoundError(f"{name} is not compiled yet. To finish the build, run `make build` in {CHECKOUT}.", name=name)
