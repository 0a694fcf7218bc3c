"""Read YAML as kubectl reads it (sigs.k8s.io/yaml, which is go-yaml v2).

Values are built straight from libyaml's events: that is several times faster than PyYAML's node tree, allows an anchor to be
redefined, and stops at the depth limit. Line numbers are found by a second pass, only when a message needs one.

For a duplicate key the last value wins. It is reported in ``Document.warnings``, because the usual cause is a forgotten ``---``.

A merge (``<<: *base``) overrides the keys before it, and the keys after it override the merge. ``!!binary`` gives the decoded string.

Scalars are resolved as in go-yaml's resolve.go, and then converted to JSON. Timestamps and ``22:22`` are strings, ``yes`` and ``on`` are
booleans, ``0644`` is octal, ``1e3`` is 1000, and ``1234e567`` is a string because no float can hold it.
"""

import json
import math
import re
from base64 import b64decode
from collections.abc import Iterator
from functools import cached_property, partial
from typing import Any, NoReturn

import yaml
from yaml import AliasEvent, MappingEndEvent, MappingStartEvent, ScalarEvent, SequenceEndEvent, SequenceStartEvent

from kubesim.api.plain import DEPTH_MAX
from kubesim.api.reading.documents import Document, TextError

NODES_MAX = 2_000_000  # the aliases of a text may expand to this many values, plus one per character of the text
_Parser: Any = getattr(yaml, "CBaseLoader", yaml.BaseLoader)
_UNFINISHED = object()  # the value of an anchor whose node has not ended
_LineTree = tuple[int, dict[str, Any]]  # a value's line (from 0), and the same pair for each child by key or index
TAG = "tag:yaml.org,2002:"
_KEYWORDS: dict[str, Any] = {
    **dict.fromkeys(("y", "Y", "yes", "Yes", "YES", "on", "On", "ON", "true", "True", "TRUE"), True),
    **dict.fromkeys(("n", "N", "no", "No", "NO", "off", "Off", "OFF", "false", "False", "FALSE"), False),
    **dict.fromkeys(("", "~", "null", "Null", "NULL"), None),
}
_INTEGER = re.compile(r"[-+]?(?:0[bB][01]+|0[xX][0-9a-fA-F]+|0[oO][0-7]+|(?P<octal>0[0-7]*)|[1-9][0-9]{0,19})")
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_NOT_FINITE = re.compile(r"[-+]?\.(?:inf|Inf|INF)|\.(?:nan|NaN|NAN)")
_TYPES_BY_TAG = {"int": (int,), "float": (int, float), "bool": (bool,), "null": (type(None),)}


def _resolve(text: str) -> Any:
    """Return the value of a scalar without quotes or a tag. Raises ValueError for a number that JSON cannot hold."""
    if text in _KEYWORDS:
        return _KEYWORDS[text]
    if text[0] not in "+-.0123456789":
        return text
    digits = text.replace("_", "")
    if match := _INTEGER.fullmatch(digits):
        integer = int(digits, 8 if match["octal"] else 0)
        if -(2**63) <= integer < 2**64:
            return integer if integer < 2**63 else float(integer)
    if _FLOAT.fullmatch(digits) and math.isfinite(number := float(digits)):
        return int(number) if number.is_integer() and abs(number) < 2**63 else number
    if _NOT_FINITE.fullmatch(text):
        raise ValueError(f"{text} is not a finite number; put it in quotes if it is a string")
    return text


def _resolve_tagged(text: str, tag: str) -> Any:
    """Return the value of a tagged scalar, or its text if the tag is unknown. Raise ValueError if the text does not fit the tag."""
    name = tag.removeprefix(TAG)
    if name == "binary":
        try:
            return b64decode("".join(text.split()), validate=True).decode(errors="replace")
        except ValueError:
            raise ValueError("!!binary value contains invalid base64 data") from None
    if name not in _TYPES_BY_TAG:
        return text
    value = _resolve(text)
    if type(value) not in _TYPES_BY_TAG[name]:
        raise ValueError(f"the value does not have the type of its tag {name!r}")
    return value


def read_yaml(text: str) -> Iterator[Document]:
    """Yield the documents of ``text``, including empty ones. Raise TextError if it is not valid YAML."""
    number, lines = 1, _LineIndex(text)
    try:
        parser = _Parser(text)
        builder = _Builder(parser, NODES_MAX + len(text))
        for root in _root_events(parser):
            value = builder.document(root, number)
            yield Document(number, value, partial(lines.find, number), builder.warnings, builder.duplicates)
            number += 1
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        line, column = (mark.line + 1, mark.column + 1) if mark else (0, 0)
        what = " ".join(part for part in (error.context, error.problem) if part)
        raise TextError(f"not YAML: {what}", number, line, column, _go_message(error)) from None
    except yaml.YAMLError as error:  # a character that YAML forbids: the reader's error carries no mark
        raise TextError(f"not YAML: {str(error).splitlines()[0]}", number, go_message=f"yaml: {_reader_problem(error)}") from None
    except UnicodeEncodeError:
        raise TextError("not YAML: the text has a lone surrogate", number) from None


def _root_events(parser: Any) -> Iterator[Any]:
    """Yield the first event of each document's value."""
    for event in iter(parser.get_event, None):
        if type(event) is yaml.DocumentStartEvent:
            yield parser.get_event()


def _go_message(error: yaml.MarkedYAMLError) -> str:
    """The message of go-yaml v2: it uses the first non-zero line number, plus one for scanner errors (decode.go, fail)."""
    line = next((mark.line for mark in (error.context_mark, error.problem_mark) if mark is not None and mark.line), 0)
    if line and isinstance(error, yaml.scanner.ScannerError):
        line += 1
    return f"yaml: line {line}: {error.problem}" if line else f"yaml: {error.problem}"


def _reader_problem(error: yaml.YAMLError) -> str:
    text = str(error).splitlines()[0]
    return "control characters are not allowed" if "control characters" in text or "special characters" in text else text


class _ScalarCache(dict[str, Any]):
    """A cache of unquoted scalars by their text: each is resolved once, and equal strings share their memory."""

    def __missing__(self, text: str) -> Any:
        value = self[text] = _resolve(text)
        return value


class _Builder:
    """Builds dicts, lists and scalars from a parser's events."""

    def __init__(self, parser: Any, expansion_max: int) -> None:
        self._next = parser.get_event
        self._expansion_left = expansion_max
        self._scalars = _ScalarCache()

    def document(self, root: Any, number: int) -> Any:
        """Build the value of one document; ``warnings`` and ``duplicates`` then describe it."""
        self._number = number
        self._anchors: dict[str, Any] = {}
        self.warnings: list[str] = []
        self.duplicates: list[tuple[int, str]] = []
        return self._value(root, 0)

    def _value(self, event: Any, depth: int) -> Any:
        kind, anchor = type(event), event.anchor
        if kind is ScalarEvent:
            try:
                if event.tag is not None:
                    value = _resolve_tagged(event.value, event.tag)
                else:
                    value = event.value if event.style else self._scalars[event.value]  # a quoted or block scalar is always a string
            except ValueError as error:
                self._fail(event, str(error))
            if anchor is not None:
                self._anchors[anchor] = value
            return value
        if kind is AliasEvent:
            return self._alias(event, depth)
        if depth > DEPTH_MAX:
            self._fail(event, f"the value is nested too deeply; expected at most {DEPTH_MAX} levels")
        if anchor is not None:
            self._anchors[anchor] = _UNFINISHED
        value = self._mapping(depth + 1) if kind is MappingStartEvent else self._sequence(depth + 1)
        if anchor is not None and self._anchors[anchor] is _UNFINISHED:  # unless it was redefined inside
            self._anchors[anchor] = value
        return value

    def _sequence(self, depth: int) -> list[Any]:
        result = []
        while type(event := self._next()) is not SequenceEndEvent:
            result.append(self._value(event, depth))
        return result

    def _mapping(self, depth: int) -> dict[str, Any]:
        result: dict[str, Any] = {}
        lines: dict[str, int] = {}  # the line of each key's first occurrence
        repeated: dict[str, int] = {}  # the line of each duplicate key's second occurrence
        while type(event := self._next()) is not MappingEndEvent:
            key = self._value(event, depth)
            if type(key) is not str:
                key = self._key(key, event)
            elif key == "<<" and type(event) is ScalarEvent and (event.implicit[0] or event.tag == TAG + "merge"):
                # ``implicit[0]`` means unquoted and untagged; a quoted "<<" is an ordinary key.
                self._merge(result, self._next(), depth)
                continue
            line = event.start_mark.line + 1
            if key in lines:
                self.duplicates.append((line, key))
                repeated.setdefault(key, line)
            else:
                lines[key] = line
            result[key] = self._value(self._next(), depth)
        if repeated:
            self.warnings.append(_duplicates_warning(repeated, lines))
        return result

    def _key(self, value: Any, event: Any) -> str:
        """Convert a key that is a number, a boolean or null to its JSON text."""
        if isinstance(value, dict | list):
            self._fail(event, "a key is a list or a mapping; expected a string")
        return json.dumps(value)

    def _merge(self, result: dict[str, Any], event: Any, depth: int) -> None:
        """go-yaml v2 merges in place, so ``<<`` overrides the keys before it. Of several mappings the first wins."""
        value = self._value(event, depth)
        for part in reversed(value) if isinstance(value, list) else [value]:
            if not isinstance(part, dict):
                self._fail(event, 'the value of "<<" is not a mapping')
            result.update(part)

    def _alias(self, event: Any, depth: int) -> Any:
        name = event.anchor
        if name not in self._anchors:
            # The message has no name, which may be a password that begins with an asterisk.
            self._fail(event, "undefined alias; put a string that begins with * in quotes", f"yaml: unknown anchor '{name}' referenced")
        if self._anchors[name] is _UNFINISHED:
            self._fail(event, f"the anchor &{name} contains itself", f"yaml: anchor '{name}' value contains itself")
        return self._expand(self._anchors[name], event, depth)

    def _expand(self, value: Any, event: Any, depth: int) -> Any:
        """Copy an anchor's value. A long string counts as several values, since it is written out in full later."""
        self._expansion_left -= 1 + (len(value) // 64 if type(value) is str else 0)
        if self._expansion_left < 0 or depth > DEPTH_MAX:
            self._fail(event, "the aliases expand to too many values or levels", "yaml: document contains excessive aliasing")
        if type(value) is dict:
            return {key: self._expand(item, event, depth + 1) for key, item in value.items()}
        return [self._expand(item, event, depth + 1) for item in value] if type(value) is list else value

    def _fail(self, event: Any, message: str, go_message: str = "") -> NoReturn:
        raise TextError(message, self._number, event.start_mark.line + 1, event.start_mark.column + 1, go_message) from None


def _duplicates_warning(repeated: dict[str, int], lines: dict[str, int]) -> str:
    names = ", ".join(f'"{key}"' for key in repeated)
    key, line = next(iter(repeated.items()))
    return (
        f"line {line}: {names} appear{'s' if len(repeated) == 1 else ''} twice in one mapping (the first time in line {lines[key]}); "
        'the last one counts, as with kubectl. Is a line "---" missing before it?'
    )


class _LineIndex:
    """Lazily computed line numbers of the values in a YAML string."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._documents: list[_LineTree] = []

    def __reduce__(self) -> tuple[Any, ...]:
        return _LineIndex, (self._text,)

    @cached_property
    def _parser(self) -> Any:
        return _Parser(self._text)

    def find(self, number: int, path: list[str]) -> int:
        """The line of the value at a path in a document, or of its nearest parent."""
        while len(self._documents) < number:
            root = next(_root_events(self._parser))
            self._documents.append((root.start_mark.line, self._children(root)))
        line, children = self._documents[number - 1]
        for token in path:
            if token not in children:
                break
            line, children = children[token]
        return line + 1

    def _children(self, start: Any) -> dict[str, _LineTree]:
        children: dict[str, _LineTree] = {}
        if type(start) is SequenceStartEvent:
            while type(event := self._parser.get_event()) is not SequenceEndEvent:
                children[str(len(children))] = event.start_mark.line, self._children(event)
        elif type(start) is MappingStartEvent:
            while type(event := self._parser.get_event()) is not MappingEndEvent:
                children[getattr(event, "value", "")] = event.start_mark.line, self._children(self._parser.get_event())
        return children
