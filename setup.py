"""Build the compiled extensions of ``kubesim/_core``; everything else is declared in pyproject.toml.

``KUBESIM_DEBUG=1`` builds with every Cython check and C assertion on (``make debug``); the tests run on that build too. ``KUBESIM_BUILT=1``
leaves the extensions as they stand: the Makefile builds them once, in place, and then only has the package linked.
"""

import os
import sys
from pathlib import Path

from Cython.Build import cythonize
from setuptools import Extension, setup

DEBUG = os.environ.get("KUBESIM_DEBUG") == "1"
DIRECTIVES = {
    "language_level": 3,
    "boundscheck": DEBUG,
    "wraparound": False,
    "initializedcheck": DEBUG,
    "nonecheck": DEBUG,
    "overflowcheck": DEBUG,
    "cdivision": not DEBUG,
    "embedsignature": True,
    "auto_pickle": False,
}
COMPILE_ARGS = ["-O1", "-g", "-UNDEBUG", "-ffp-contract=off"] if DEBUG else ["-O3", "-g0", "-ffp-contract=off"]
if sys.platform == "linux":
    COMPILE_ARGS.append("-fno-plt")
METADATA_COMMANDS = {"sdist", "egg_info", "dist_info"}  # need no C files; MANIFEST.in puts the Cython sources into the sdist
SHARED = "kubesim._core._cython"  # what Cython needs in every module, compiled once; first, because it takes longest

extensions = [
    Extension(SHARED, ["kubesim/_core/_cython.c"], extra_compile_args=COMPILE_ARGS),
    *(
        Extension(".".join(path.with_suffix("").parts), [str(path)], extra_compile_args=COMPILE_ARGS)
        for path in sorted(Path("kubesim/_core").rglob("*.pyx"))
    ),
]


def main() -> None:
    """Run setuptools, with the extensions if this command builds them."""
    if os.environ.get("KUBESIM_BUILT") == "1" or METADATA_COMMANDS.intersection(sys.argv):
        setup()
        return
    if len(extensions) == 1:
        sys.exit("kubesim/_core has no .pyx files: the source distribution is incomplete")
    jobs = os.cpu_count() or 1
    modules = cythonize(
        extensions, nthreads=jobs, compiler_directives=DIRECTIVES, force="--force" in sys.argv, shared_utility_qualified_name=SHARED
    )
    setup(ext_modules=modules, options={"build_ext": {"parallel": jobs}})


if __name__ == "__main__":  # on macOS, Cython's worker processes import this file
    main()
