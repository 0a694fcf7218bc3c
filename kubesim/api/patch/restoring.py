"""The errors of Go's unstructured-to-typed converter for values of the wrong type.

Strategic merge patch and server-side apply use that converter. Other bodies get the JSON decoder's errors (``api.schema``).

Upstream: apimachinery/pkg/runtime/converter.go.
"""

import re
from typing import Any

from kubesim.api.schema import Problem, go_type

_KINDS = {bool: "bool", str: "string", int: "int64", float: "float64", list: "slice", dict: "map"}
_OWN_DECODERS = "qtux"  # quantities, times and int-or-strings have custom JSON unmarshallers
_FIELD = re.compile("Go struct field [^ ]+ of")


def restore_message(problem: Problem) -> str:
    """The converter's message for a value of the wrong type."""
    value, at = problem.value, problem.at
    kind = _KINDS[type(value)]
    if at.code in _OWN_DECODERS:
        return _FIELD.sub("Go value of", problem.message)
    if at.code == "y" and kind == "string":
        return f"error decoding from json: {problem.message}"
    if at.code in "ay":
        return f"cannot restore slice from {kind}"
    if at.code == "m":
        return f"cannot restore map from {kind}"
    if at.code in "@o":
        return f"cannot restore struct from: {kind}"
    name = go_type(at)
    return f"cannot convert {kind} to {name}" if _is_convertible(value, at.code) else f"unrecognized type: {name}"


def _is_convertible(value: Any, code: str) -> bool:
    """Whether Go's reflect considers the types convertible (number to number, integer to string), though the converter refuses."""
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        return False
    return code in "iln" or (code == "s" and isinstance(value, int))
