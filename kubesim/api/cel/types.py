"""The static types that the type checker of CEL (Common Expression Language) uses: ``list(string)``, objects with named fields, and so on.

A ``Type`` is a name with parameters. ``dyn`` is the type that is known only at run time. In the signature of a function overload, a single
capital letter is a type parameter, as in ``list(A)``. A ``DeclType`` type comes from a schema and also has size bounds for cost estimation.

Upstream: cel-go common/types, apiserver/pkg/cel/types.go.
"""

import re
from collections.abc import Mapping
from functools import cache
from typing import NamedTuple


class Type(NamedTuple):
    """A CEL type. For a type with fields, ``name`` is "object" and ``of`` is the name of the object type."""

    name: str
    parameters: tuple["Type", ...] = ()
    of: str = ""  # the name of an object type

    def __str__(self) -> str:
        if self.name == "object":
            return self.of
        shown = DISPLAY_NAMES.get(self.name, self.name)
        return f"{shown}({', '.join(map(str, self.parameters))})" if self.parameters else shown

    @property
    def is_parameter(self) -> bool:
        """Whether this is a type parameter of an overload."""
        return len(self.name) == 1 and self.name.isupper()


DISPLAY_NAMES = {"timestamp": "google.protobuf.Timestamp", "duration": "google.protobuf.Duration", "optional": "optional_type"}
BOOL, INT, UINT, DOUBLE, STRING, BYTES = (Type(name) for name in ("bool", "int", "uint", "double", "string", "bytes"))
DYN, NULL, TIMESTAMP, DURATION = Type("dyn"), Type("null"), Type("timestamp"), Type("duration")
ERROR = Type("!error!")  # the type of an expression that has a type error; it is compatible with every type
SCALARS = frozenset((BOOL, INT, UINT, DOUBLE, TIMESTAMP, DURATION))


def list_of(item: Type) -> Type:
    """Return the type ``list(item)``."""
    return Type("list", (item,))


def map_of(key: Type, value: Type) -> Type:
    """Return the type ``map(key, value)``."""
    return Type("map", (key, value))


def optional_of(value: Type) -> Type:
    """Return the type of an optional, a value that may be absent."""
    return Type("optional", (value,))


class DeclType(NamedTuple):
    """A type from a schema. ``size_max`` bounds its elements or characters; ``bytes_min`` is its smallest size as JSON."""

    type: Type
    bytes_min: int
    size_max: int = 0
    fields: "Mapping[str, DeclType] | None" = None
    key: "DeclType | None" = None  # the type of a map's keys
    item: "DeclType | None" = None  # the type of a list's items or a map's values


_TOKEN = re.compile(r"[\w.]+|[(),]")


@cache
def parse_type(text: str) -> Type:
    """A type from its text: ``map(string, list(A))``. Raises ValueError."""
    found, rest = _parse(_TOKEN.findall(text))
    if rest:
        raise ValueError(f"type {text!r}: expected nothing after {found}")
    return found


def _parse(tokens: list[str]) -> tuple[Type, list[str]]:
    """Parse one type from the start of ``tokens``. Return it and the remaining tokens."""
    name, rest = tokens[0], tokens[1:]
    parameters: list[Type] = []
    if rest[:1] == ["("]:
        while rest[0] != ")":
            inner, rest = _parse(rest[1:])
            parameters.append(inner)
        rest = rest[1:]
    return Type(name, tuple(parameters)), rest


class Bindings:
    """The types bound to an overload's type parameters, inferred from the arguments."""

    def __init__(self) -> None:
        self.bound_types: dict[str, Type] = {}

    def accepts(self, wanted: Type, given: Type) -> bool:
        """Whether an argument of type ``given`` is assignable to ``wanted``."""
        if wanted.is_parameter:
            return self._bind(wanted.name, given)
        if given.is_parameter or ERROR in (wanted, given) or DYN in (wanted, given):
            return True
        if wanted.name == given.name == "type":
            return True
        if given == NULL and wanted.name in NULLABLE:
            return True
        if wanted == NULL and given.name in NULLABLE:
            return True
        if wanted.name != given.name or wanted.of != given.of or len(wanted.parameters) != len(given.parameters):
            return False
        return all(self.accepts(one, other) for one, other in zip(wanted.parameters, given.parameters))

    def _bind(self, name: str, given: Type) -> bool:
        """Unify the type parameter ``name`` with the type ``given``. Return False if they are incompatible."""
        bound = self.bound_types.get(name)
        if bound is None or bound == given or (_has_parameter(bound) and self.accepts(bound, given)):
            self.bound_types[name] = given
            return True
        if DYN in (bound, given) or _has_dyn(given):
            self.bound_types[name] = DYN if DYN in (bound, given) else bound
            return self.accepts(bound, given)
        if self.accepts(bound, given):
            return True
        if self.accepts(given, bound):
            self.bound_types[name] = given
            return True
        return False

    def resolved(self, type_: Type) -> Type:
        """Substitute the type parameters of a type. Unbound ones become dyn."""
        if type_.is_parameter:
            return self.bound_types.get(type_.name, DYN)
        if not type_.parameters:
            return type_
        return type_._replace(parameters=tuple(map(self.resolved, type_.parameters)))


# The names of the types that are compatible with null.
NULLABLE = frozenset((
    "object", "timestamp", "duration", "optional", "null", "any", "kubernetes.Quantity", "kubernetes.Semver", "kubernetes.URL", "net.IP",
    "net.CIDR", "kubernetes.NamedFormat",
))  # fmt: skip


def _has_parameter(type_: Type) -> bool:
    """Whether the type contains a type parameter, such as the element type of an empty list."""
    return type_.is_parameter or any(map(_has_parameter, type_.parameters))


def _has_dyn(type_: Type) -> bool:
    """Whether the type is dyn or contains dyn."""
    return type_ == DYN or any(map(_has_dyn, type_.parameters))
