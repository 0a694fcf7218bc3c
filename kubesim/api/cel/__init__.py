"""CEL, the expression language of device selectors, CRD validation rules and admission policies.

    program = cel.compile_expression('device.attributes["gpu.example.com"].memory >= 8', ["device"])
    program.evaluate({"device": {...}})          # takes JSON values; raises CelError with cel-go's message

The PyPI libraries do not fit. Google's cel-cpp binding has no custom types (quantity, semver), and its error messages differ from cel-go's,
which appear in API errors. The pure Python ones need re2 and a parser generator. Tests compare against Google's binding if it is installed.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from kubesim.api.cel.errors import CelError, CompileError
from kubesim.api.cel.values import type_of

if TYPE_CHECKING:
    from kubesim.api.cel.evaluation import Program, compile_expression

__all__ = ["CelError", "CompileError", "Program", "compile_expression", "type_of"]


def __getattr__(name: str) -> object:
    """Import the evaluator at its first use, since most clusters have no expression."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return globals().setdefault(name, getattr(import_module(f"{__name__}.evaluation"), name))
