"""JSON decoding with the behaviour and error messages of Go's encoding/json.

``loads`` wraps orjson. ``pairs`` keeps all members of each object, so that strict decoding can report duplicate keys.
"""

import json
import math
import re
from typing import Any

import orjson

from kubesim.api.field import quote

DEPTH_MAX = 400  # for input that orjson rejects: the fallback parser recurses
WHOLE_DIGITS_MAX = 20
_HALF = re.compile("[\ud800-\udfff]")
_SPACE = re.compile(r"[ \t\r\n]*")
_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?")
_LITERALS = {"t": "true", "f": "false", "n": "null"}
_ESCAPES = '"\\/bfnrt'
_HEX = "0123456789abcdefABCDEF"


class JsonError(ValueError):
    """Invalid JSON. The message is Go's."""


class Pairs(list[tuple[str, Any]]):
    """An object as the list of its members, in the order of the text."""


def loads(raw: bytes) -> Any:
    """Decode JSON. For duplicate keys the last value wins. Raises JsonError."""
    try:
        return orjson.loads(raw)
    except orjson.JSONDecodeError:
        pass
    _check(raw.decode("latin-1"))  # Go's scanner looks at bytes
    try:  # Go accepts more than orjson: invalid UTF-8, lone surrogates, numbers beyond 64 bits
        value = json.loads(raw.decode("utf-8", "replace"), parse_int=_whole, parse_float=_float)
    except RecursionError:
        raise JsonError("exceeded max depth") from None
    return _as_text(value) if b"\\u" in raw else value


def _whole(digits: str) -> int | float:
    """An integer; beyond 64 bits it is a float, as in Go."""
    return int(digits) if len(digits) <= WHOLE_DIGITS_MAX and -(2**63) <= int(digits) < 2**63 else _float(digits)


def _float(digits: str) -> float:
    value = float(digits)
    if math.isinf(value):
        raise JsonError(f"json: cannot unmarshal number {digits} into Go value of type float64")
    return value


def _as_text(value: Any) -> Any:
    """Replace every lone surrogate in a value with U+FFFD."""
    if isinstance(value, str):
        return value if value.isascii() else _HALF.sub("\ufffd", value)
    if isinstance(value, dict):
        return {_as_text(key): _as_text(item) for key, item in value.items()}
    return [_as_text(item) for item in value] if isinstance(value, list) else value


def pairs(raw: bytes) -> Any:
    """Decode valid JSON, with every object as ``Pairs``."""
    return json.loads(raw.decode("utf-8", "replace"), object_pairs_hook=Pairs)


def member_text(raw: bytes, name: str) -> str:
    """The raw JSON of the last member called ``name`` in a valid JSON object; empty if there is none."""
    text, decoder = raw.decode("utf-8", "replace"), json.JSONDecoder()
    at, found = _space(text, 0) + 1, ""
    while text[at := _space(text, at)] != "}":
        key, at = decoder.raw_decode(text, at)
        start = _space(text, _space(text, at) + 1)
        _, at = decoder.raw_decode(text, start)
        if key == name:
            found = text[start:at]
        at = _space(text, at)
        at += text[at] == ","
    return found


def quoted(character: str) -> str:
    """A character as Go's scanner shows it."""
    if character == "'":
        return r"'\''"
    if character == '"':
        return "'\"'"
    return f"'{quote(character)[1:-1]}'"


def _fail(text: str, at: int, where: str) -> JsonError:
    if at >= len(text):
        return JsonError("unexpected end of JSON input")
    return JsonError(f"invalid character {quoted(text[at])} {where}")


def _space(text: str, at: int) -> int:
    match = _SPACE.match(text, at)
    return match.end() if match else at


def _check(text: str) -> None:
    """Raise the error of Go's scanner for the first invalid character. Uses an explicit stack, so deep nesting is safe."""
    at, stack, expects = 0, [], "value"
    while True:
        at = _space(text, at)
        if expects == "value":
            character = text[at : at + 1]
            if character in ("{", "["):
                stack.append(character)
                if len(stack) > DEPTH_MAX:
                    raise JsonError("exceeded max depth")
                at = _space(text, at + 1)
                closing = "}" if character == "{" else "]"
                if text[at : at + 1] == closing:
                    stack.pop()
                    at, expects = at + 1, "end"
                else:
                    expects = "key" if character == "{" else "value"
                continue
            at, expects = _scalar(text, at), "end"
        elif expects == "key":
            if text[at : at + 1] != '"':
                raise _fail(text, at, "looking for beginning of object key string")
            at = _space(text, _string(text, at))
            if text[at : at + 1] != ":":
                raise _fail(text, at, "after object key")
            at, expects = at + 1, "value"
        elif not stack:
            if at < len(text):
                raise _fail(text, at, "after top-level value")
            return
        elif text[at : at + 1] == ",":
            at, expects = at + 1, "key" if stack[-1] == "{" else "value"
        elif text[at : at + 1] == ("}" if stack[-1] == "{" else "]"):
            stack.pop()
            at += 1
        else:
            raise _fail(text, at, "after object key:value pair" if stack[-1] == "{" else "after array element")


def _scalar(text: str, at: int) -> int:
    """The end of the string, number or literal at ``at``."""
    character = text[at : at + 1]
    if character == '"':
        return _string(text, at)
    if character in _LITERALS and character:
        word = _LITERALS[character]
        for offset, letter in enumerate(word):
            if text[at + offset : at + offset + 1] != letter:
                raise _fail(text, at + offset, f"in literal {word} (expecting {quoted(letter)})")
        return at + len(word)
    if character and character in "-0123456789":
        return _number(text, at)
    raise _fail(text, at, "looking for beginning of value")


def _number(text: str, at: int) -> int:
    match = _NUMBER.match(text, at)
    if match is None:
        raise _fail(text, at + 1, "in numeric literal")
    end = match.end()
    if text[end : end + 1] == "." and "." not in match[0] and "e" not in match[0].lower():
        raise _fail(text, end + 1, "after decimal point in numeric literal")
    if text[end : end + 1] in ("e", "E") and "e" not in match[0].lower():
        sign = end + 1 + (text[end + 1 : end + 2] in ("+", "-"))
        raise _fail(text, sign, "in exponent of numeric literal")
    return end


def _string(text: str, at: int) -> int:
    at += 1
    while True:
        character = text[at : at + 1]
        if character == '"':
            return at + 1
        if not character or ord(character) < 32:
            raise _fail(text, at, "in string literal")
        at += 1
        if character != "\\":
            continue
        escape = text[at : at + 1]
        if escape == "u":
            for offset in range(1, 5):
                if text[at + offset : at + offset + 1] not in _HEX or not text[at + offset : at + offset + 1]:
                    raise _fail(text, at + offset, "in \\u hexadecimal character escape")
            at += 5
        elif escape and escape in _ESCAPES:
            at += 1
        else:
            raise _fail(text, at, "in string escape code")
