"""The Cython extension modules that implement the hot paths of kubesim. This package is private."""

import os
import sys
from importlib import import_module
from pathlib import PurePath

if os.environ.get("KUBESIM_CHECKED") == "1":  # a variable, so that child processes get the checked build too
    from kubesim._core.checked import CheckedModules

    sys.meta_path.insert(0, CheckedModules())
elif os.path.exists(os.path.join(__path__[0], ".unfinished")):  # setup.py has built only the first half
    from kubesim._core.unfinished import MissingModules

    sys.meta_path.append(MissingModules())

try:
    import_module("kubesim._core._cython")  # every other extension needs this one
except ModuleNotFoundError as error:
    _FOLDER = PurePath(__path__[0]).parent.parent
    raise ModuleNotFoundError(
        f"kubesim was imported from the sources in {_FOLDER}, which are not compiled for this Python. "
        "To use an installed kubesim, start Python in another folder. To use these sources, run `pip install -e .` in that checkout.",
        name=error.name,
    ) from None
