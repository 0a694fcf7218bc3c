"""CEL's string formatting, such as ``"%s is %d".format([name, count])``, in the version of the extension that Kubernetes uses.

A clause is one placeholder, such as ``%d`` or ``%.2f``, and its letter is the verb. Upstream: cel-go ext/formatting.go.
"""

import re
from typing import Any

from kubesim.api.cel.conversions import text_of
from kubesim.api.cel.errors import CelError
from kubesim.api.cel.table import method, require_types
from kubesim.api.cel.texts import quoted
from kubesim.api.cel.values import Duration, Timestamp, type_of

CLAUSE = re.compile(r"%(?:\.(\d{1,3}))?(.?)", re.DOTALL)
SUPERSCRIPTS = str.maketrans("0123456789-", "⁰¹²³⁴⁵⁶⁷⁸⁹⁻", "+")  # for an exponent; a plus sign is dropped
# For each verb except "s": the accepted types, and the error for any other. "f" and "e" accept a string for values such as "NaN".
ACCEPTED = {
    "d": (("int", "uint"), "decimal clause can only be used on integers"),
    "f": (("double", "string"), "fixed-point clause can only be used on doubles"),
    "e": (("double", "string"), "scientific clause can only be used on doubles"),
    "b": (("int", "uint", "bool"), "only integers and bools can be formatted as binary"),
    "o": (("int", "uint"), "octal clause can only be used on integers"),
    **dict.fromkeys("xX", (("int", "uint", "string", "bytes"), "only integers, byte buffers, and strings can be formatted as hex")),
}


def check_clauses(template: str, types: list[str]) -> int:
    """Return the number of arguments that a format string uses. Raises CelError if a clause does not match its type."""
    verbs = [verb for _, verb in CLAUSE.findall(template) if verb != "%"]
    for index, verb in enumerate(verbs):
        if index >= len(types):
            raise CelError(f"index {index} out of range")
        if verb != "s" and verb not in ACCEPTED:
            raise CelError(f'could not parse formatting clause: unrecognized formatting clause "{verb}"')
        if verb != "s":
            accepted_types, message = ACCEPTED[verb]
            if types[index] not in (*accepted_types, "dyn"):  # "dyn" is a type that is not known until evaluation
                raise CelError(f"error during formatting: {message}, was given {types[index]}")
    return len(verbs)


@method("format")
def _format(template: str, values: list[Any]) -> str:
    require_types(isinstance(template, str) and isinstance(values, list))
    check_clauses(template, [*map(type_of, values)])
    remaining = iter(values)

    def replace(match: re.Match[str]) -> str:
        precision, verb = match.groups()
        return "%" if verb == "%" else _format_clause(verb, int(precision or 6), next(remaining))

    return CLAUSE.sub(replace, template)


def _format_clause(verb: str, precision: int, value: Any) -> str:
    if verb == "s":
        return _format_element(value) if isinstance(value, list | dict) or value is None else text_of(value)
    if verb == "f":
        return f"{float(value):,.{precision}f}"  # Go prints for the locale en-US
    if verb == "e":
        return re.sub("e(.*)", lambda match: "×10" + match[1].translate(SUPERSCRIPTS), f"{float(value):e}")
    if isinstance(value, str | bytes):
        digits = (value.encode() if isinstance(value, str) else value).hex()
        return digits.upper() if verb == "X" else digits
    return f"{int(value):{verb}}"


def _format_element(value: Any) -> str:
    """Format a value that is an element of a list or map."""
    if isinstance(value, list):
        return f"[{', '.join(map(_format_element, value))}]"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_format_element(key)}:{_format_element(value[key])}" for key in sorted(value, key=_format_element)) + "}"
    if isinstance(value, str | bytes):
        prefix = "b" if isinstance(value, bytes) else ""
        return prefix + quoted(text_of(value))
    if isinstance(value, Timestamp | Duration):
        return f'{type(value).__name__.lower()}("{text_of(value)}")'
    if value is None:
        return "null"
    return f"{value:.6f}" if isinstance(value, float) else text_of(value)
