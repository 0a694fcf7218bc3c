"""Check the values of a workload file against ``fields.py``, and collect every problem with its line."""

from typing import Any, get_args, get_origin

from kubesim.api.documents import Document
from kubesim.api.problems import Problem
from kubesim.kernel.time import HOUR, parse_duration
from kubesim.types import Object
from kubesim.workload.manifests import shown
from kubesim.workload.scheduling.fields import COUNT_MAX, DURATION, Record

TYPE_NAMES = {str: "a string", int: "a whole number", bool: "true or false", list: "a list", dict: "a mapping"}


class Checker:
    """The problems of one document."""

    def __init__(self, source: str, document: Document) -> None:
        self._source, self._document = source, document
        self.problems: list[Problem] = []

    def complain(self, at: str, message: str) -> None:
        """Record a problem at a path such as ``[0].workloads[1].name``."""
        text = f"{at}: {message}" if at else message
        self.problems.append(Problem(self._source, text, self._document.number, "", self._document.line_of(at)))

    def invalid(self, at: str, value: Any, expected: str) -> None:
        """Record a wrong value."""
        self.complain(at, f"Invalid value: {shown(value)}: expected {expected}")

    def record(self, at: str, value: Any, record: Record) -> Object | None:
        """The fields of a mapping, or None if any is wrong. As in Go's decoder, names match in any case and null means absent."""
        if not isinstance(value, dict):
            self.invalid(at, value, f"a mapping of {', '.join(record.fields)}")
            return None
        before, names = len(self.problems), {name.lower(): name for name in record.fields}
        found: Object = {}
        for key, item in value.items():
            name = names.get(key.lower())
            if name is None:
                self.complain(f"{at}.{key}", f"unknown field; expected one of {', '.join(record.fields)}")
            elif item is not None:
                found[name] = self.value(f"{at}.{key}", item, record.fields[name])
        for name in record.required:
            if name not in found and f"{name}Param" not in found:
                self.complain(f"{at}.{name}", "missing")
        return found if len(self.problems) == before else None

    def value(self, at: str, value: Any, kind: Any) -> Any:
        """Check a value of any type that a ``Record`` may name, and return it."""
        if isinstance(kind, Record):
            return self.record(at, value, kind)
        expected = _expectation(value, get_origin(kind) or kind)
        if expected:
            self.invalid(at, value, expected)
        elif get_args(kind):
            for key, item in value.items() if isinstance(value, dict) else enumerate(value):
                self.value(f"{at}.{key}" if isinstance(value, dict) else f"{at}[{key}]", item, get_args(kind)[-1])
        return value


def _expectation(value: Any, kind: Any) -> str:
    """What the value should have been, or "" if it is right."""
    if isinstance(kind, tuple):
        return "" if value in kind else f"one of {', '.join(kind)}"
    if kind == DURATION:
        return "" if _is_duration(value) else 'a duration of at most 1h, such as "10s"'
    if kind is not object and type(value) is not kind:
        return TYPE_NAMES[kind]
    return f"0 to {COUNT_MAX}" if kind is int and not 0 <= value <= COUNT_MAX else ""


def _is_duration(value: Any) -> bool:
    try:
        return isinstance(value, str) and 0 <= parse_duration(value) <= HOUR
    except ValueError:
        return False
