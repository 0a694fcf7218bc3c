"""With ``KUBESIM_CHECKED=1``, imports the compiled modules from the *checked build* of a checkout.

``make build-checked`` compiles them a second time, with Cython's run-time checks. An index that is out of bounds then raises an exception,
where the ordinary build would read the wrong memory. Its caches and buffers have their least valid size, so that tiny inputs overflow them.
"""

from importlib.machinery import EXTENSION_SUFFIXES, ModuleSpec
from importlib.util import spec_from_file_location
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
LIBRARIES = CHECKOUT / "build/checked/lib"
CYTHON_RUNTIME = "kubesim._core._cython"  # the code that all compiled modules share; it has no .pyx file


class CheckedModules:
    """A finder for ``sys.meta_path``. It never falls back to the ordinary build, since a run would then pass without the checks."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """Return the spec of a compiled module's checked version, or None for any other module. Raises ImportError if it is not built."""
        if not name.startswith("kubesim._core."):
            return None
        stem = name.replace(".", "/")
        is_compiled = name == CYTHON_RUNTIME or (CHECKOUT / f"{stem}.pyx").exists()
        if not is_compiled:
            return None
        library = LIBRARIES / f"{stem}{EXTENSION_SUFFIXES[0]}"
        if not library.exists():
            raise ImportError(f"KUBESIM_CHECKED is set, but {library} is missing. Run `make build-checked`, or unset it.", name=name)
        return spec_from_file_location(name, library)
