"""Reword a wrong-type error as Go's unstructured-to-typed converter reports it, such as "cannot restore slice from string".

Upstream uses that converter for strategic merge patches and server-side apply. Other request bodies get the JSON decoder's errors, which
come from ``api/schema.py``.

Upstream: apimachinery/pkg/runtime/converter.go.
"""

import re
from typing import Any

from kubesim.api.schema import Problem, go_type

_GO_KINDS = {bool: "bool", str: "string", int: "int64", float: "float64", list: "slice", dict: "map"}
# The type codes of ``api/schema.py``, which has one character for each type.
_LIST, _MAP, _BYTES, _STRING = "a", "m", "y", "s"
_STRUCT_CODES = "@o"  # a struct, or any object
_NUMBER_CODES = "iln"  # int32, int64 and float
_CUSTOM_DECODER_CODES = "qtux"  # quantities, times and int-or-strings have custom JSON unmarshallers
_STRUCT_FIELD_PHRASE = re.compile("Go struct field [^ ]+ of")


def restore_message(problem: Problem) -> str:
    """Return the converter's message for ``problem``, which describes a value of the wrong type."""
    value, expected = problem.value, problem.at
    kind = _GO_KINDS[type(value)]
    if expected.code in _CUSTOM_DECODER_CODES:
        return _STRUCT_FIELD_PHRASE.sub("Go value of", problem.message)
    if expected.code == _BYTES and kind == "string":
        return f"error decoding from json: {problem.message}"
    if expected.code in _LIST + _BYTES:
        return f"cannot restore slice from {kind}"
    if expected.code == _MAP:
        return f"cannot restore map from {kind}"
    if expected.code in _STRUCT_CODES:
        return f"cannot restore struct from: {kind}"
    name = go_type(expected)
    return f"cannot convert {kind} to {name}" if _is_convertible(value, expected.code) else f"unrecognized type: {name}"


def _is_convertible(value: Any, code: str) -> bool:
    """Whether Go's reflect considers the types convertible (number to number, integer to string), though the converter refuses."""
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        return False
    return code in _NUMBER_CODES or (code == _STRING and isinstance(value, int))
