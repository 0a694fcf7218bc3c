"""Label and field selectors, compiled once into a function of the labels.

The grammar and error messages are those of apimachinery/pkg/labels/selector.go and pkg/fields/selector.go. Compiled ``LabelSelector``
objects (matchLabels, matchExpressions) are cached by identity, and selector strings by value. A label selector string looks like this:

    app=web,tier!=db,env in (a,b),zone notin (x),gpu,!spot,size>3
"""

from __future__ import annotations  # avoids evaluating annotations for every closure

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.memo import IdentityMemo
from kubesim.types import Labels

Matcher = Callable[[Labels], bool]
IN, NOT_IN, EQUALS, DOUBLE_EQUALS, NOT_EQUALS = "in", "notin", "=", "==", "!="
EXISTS, DOES_NOT_EXIST, GREATER, LESS = "exists", "!", "gt", "lt"
_CACHE_SIZE = 8192
_BINARY_OPERATORS = "in, notin, =, ==, !=, gt, lt"
_OPERATORS = {"In": IN, "NotIn": NOT_IN, "Exists": EXISTS, "DoesNotExist": DOES_NOT_EXIST, "Gt": GREATER, "Lt": LESS}
_TOKEN = re.compile(r"\s*(==|=|!=|!|\(|\)|,|>|<|[^\s=!(),><]+)")
_INTEGER = re.compile(r"[+-]?[0-9]+\Z", re.ASCII)
_SYMBOLS = frozenset(("==", "=", "!=", "!", "(", ")", ",", ">", "<"))

SelectorSource = str | Mapping[str, Any]  # as users pass it; see ``as_text``


class Requirement(NamedTuple):
    """One term of a label selector. ``values`` are sorted and have no duplicates."""

    key: str
    operator: str
    values: tuple[str, ...]


class Selector:
    """A compiled label selector. Call ``matches(labels)`` to test a set of labels.

    If ``requirements`` is None, the selector matches nothing. If it is empty, the selector matches everything. ``pairs`` lists the
    label pairs that every matching object must have. ``choices`` has a list of pairs for each ``in`` with several values, and a matching
    object has one pair of each list. ``keys`` are the labels that must exist, with any value.
    """

    __slots__ = ("choices", "keys", "matches", "pairs", "requirements")

    def __init__(self, requirements: tuple[Requirement, ...] | None) -> None:
        self.requirements = requirements
        self.pairs: list[tuple[str, str]] = []
        self.choices: list[list[tuple[str, str]]] = []
        self.keys: list[str] = []
        for key, operator, values in requirements or ():
            if _is_exact(operator, values):
                self.pairs.append((key, values[0]))
            elif operator == IN:
                self.choices.append([(key, value) for value in dict.fromkeys(values)])
            elif operator == EXISTS:
                self.keys.append(key)
        self.matches: Matcher = _compile(requirements, self.pairs)

    @property
    def is_empty(self) -> bool:
        """Whether it selects everything."""
        return self.requirements == ()

    def __str__(self) -> str:
        return ",".join(_format_requirement(requirement) for requirement in self.requirements or ())

    def __repr__(self) -> str:
        return f"<Selector {'(nothing)' if self.requirements is None else self}>"


def _format_requirement(requirement: Requirement) -> str:
    key, operator, values = requirement
    if operator == EXISTS:
        return key
    if operator == DOES_NOT_EXIST:
        return f"!{key}"
    if operator in (IN, NOT_IN):
        return f"{key} {operator} ({','.join(values)})"
    symbol = {GREATER: ">", LESS: "<"}.get(operator, operator)
    return f"{key}{symbol}{values[0]}".replace(" ", "")


def _everything(_: Labels) -> bool:
    return True


def _nothing(_: Labels) -> bool:
    return False


def _compile(requirements: tuple[Requirement, ...] | None, pairs: list[tuple[str, str]]) -> Matcher:
    """Compile a selector into one closure. Its equality terms, ``pairs``, are the common case and are checked in a single pass."""
    if requirements is None:
        return _nothing
    exact = _exact_matcher(tuple(pairs))
    if len(pairs) == len(requirements):
        return exact
    rest = [_matcher(requirement) for requirement in requirements if not _is_exact(requirement.operator, requirement.values)]
    if not pairs and len(rest) == 1:
        return rest[0]
    return lambda labels: exact(labels) and all(matches(labels) for matches in rest)


def _is_exact(operator: str, values: tuple[str, ...]) -> bool:
    """Whether a requirement allows exactly one value for its label."""
    return operator in (EQUALS, DOUBLE_EQUALS) or (operator == IN and len(values) == 1)


def _exact_matcher(pairs: tuple[tuple[str, str], ...]) -> Matcher:
    if not pairs:
        return _everything
    if len(pairs) == 1:
        ((key, value),) = pairs
        return lambda labels: labels.get(key) == value

    def matches(labels: Labels) -> bool:
        for name, wanted in pairs:  # noqa: SIM110 - all() with a generator costs three times as much
            if labels.get(name) != wanted:
                return False
        return True

    return matches


def _matcher(requirement: Requirement) -> Matcher:
    key, operator, values = requirement
    value_set = frozenset(values)
    if operator == IN:
        return lambda labels: labels.get(key) in value_set
    if operator in (NOT_IN, NOT_EQUALS):
        return lambda labels: key not in labels or labels[key] not in value_set
    if operator == EXISTS:
        return lambda labels: key in labels
    if operator == DOES_NOT_EXIST:
        return lambda labels: key not in labels
    bound = int(values[0])
    if operator == GREATER:
        return lambda labels: _is_integer(labels.get(key)) and int(labels[key]) > bound
    return lambda labels: _is_integer(labels.get(key)) and int(labels[key]) < bound


def _is_integer(text: str | None) -> bool:
    return text is not None and _INTEGER.match(text) is not None and -(2**63) <= int(text) < 2**63


selector_of = lru_cache(_CACHE_SIZE)(Selector)  # one compiled selector for equal requirements
EVERYTHING = Selector(())
NOTHING = Selector(None)


def _aggregate_message(errors: list[FieldError]) -> str:
    texts = list(dict.fromkeys(f"{error.field}: {error.message}" for error in errors))
    return texts[0] if len(texts) == 1 else f"[{', '.join(texts)}]"


def _requirement(key: str, operator: str, values: Iterable[str], path: str = "") -> Requirement:
    """Validate and build one term, as upstream's NewRequirement does.

    Raises:
        ValueError: with upstream's message.
    """
    ordered = tuple(sorted(set(values)))
    values_path = f"{path}.values" if path else "values"
    errors = [field.invalid(f"{path}.key" if path else "key", key, message) for message in names.check_qualified_name(key)]
    if operator in (IN, NOT_IN) and not ordered:
        errors.append(field.invalid(values_path, [], "for 'in', 'notin' operators, values set can't be empty"))
    elif operator in (EXISTS, DOES_NOT_EXIST) and ordered:
        errors.append(field.invalid(values_path, list(ordered), "values set must be empty for exists and does not exist"))
    elif operator in (GREATER, LESS):
        if len(ordered) != 1:
            errors.append(field.invalid(values_path, list(ordered), "for 'Gt', 'Lt' operators, exactly one value is required"))
        errors += [
            field.invalid(f"{values_path}[{index}]", value, "for 'Gt', 'Lt' operators, the value must be an integer")
            for index, value in enumerate(ordered)
            if not _is_integer(value)
        ]
    for index, value in enumerate(ordered):
        errors += [field.invalid(f"{values_path}[{index}][{key}]", value, message) for message in names.check_label_value(value)]
    if errors:
        raise ValueError(_aggregate_message(errors))
    return Requirement(key, operator, ordered)


class _Parser:
    """A parser for upstream's label selector grammar. At the end of the input, ``peek`` and ``take`` return ""."""

    def __init__(self, text: str) -> None:
        self._tokens = [match[1] for match in _TOKEN.finditer(text)]
        self._position = 0

    def peek(self) -> str:
        return self._tokens[self._position] if self._position < len(self._tokens) else ""

    def take(self) -> str:
        token = self.peek()
        self._position += 1
        return token

    def requirements(self) -> Iterator[Requirement]:
        while token := self.peek():
            if token in _SYMBOLS and token != "!":
                raise ValueError(f"found '{token}', expected: !, identifier, or 'end of string'")
            try:
                yield self._requirement()
            except ValueError as error:
                raise ValueError(f"unable to parse requirement: {error}") from None
            separator = self.take()
            if not separator:
                return
            if separator != ",":
                raise ValueError(f"found '{separator}', expected: ',' or 'end of string'")
            after = self.peek()
            if not after or (after in _SYMBOLS and after != "!"):
                raise ValueError(f"found '{after}', expected: identifier after ','")

    def _requirement(self) -> Requirement:
        key = self.take()
        absent = key == "!"
        if absent:
            key = self.take()
        if not key or key in _SYMBOLS:
            raise ValueError(f"found '{key}', expected: identifier")
        errors = [field.invalid("<nil>", key, message) for message in names.check_qualified_name(key)]
        if errors:
            raise ValueError(_aggregate_message(errors))
        if absent:
            return _requirement(key, DOES_NOT_EXIST, ())
        if self.peek() in ("", ","):
            return _requirement(key, EXISTS, ())
        operator = self.take()
        if operator in (IN, NOT_IN):
            return _requirement(key, operator, self._values())
        if operator in (EQUALS, DOUBLE_EQUALS, NOT_EQUALS):
            return _requirement(key, operator, [self._value()])
        if operator in (">", "<"):
            return _requirement(key, GREATER if operator == ">" else LESS, [self._value()])
        raise ValueError(f"found '{operator}', expected: {_BINARY_OPERATORS}")

    def _value(self) -> str:
        if self.peek() in ("", ","):
            return ""
        token = self.take()
        if token in _SYMBOLS:
            raise ValueError(f"found '{token}', expected: identifier")
        return token

    def _values(self) -> set[str]:
        opening = self.take()
        if opening != "(":
            raise ValueError(f"found '{opening}' expected: '('")
        token = self.peek()
        if token == ")":
            self.take()
            return {""}
        if token != "," and (not token or token in _SYMBOLS):
            raise ValueError(f"found '{token}', expected: ',', ')' or identifier")
        values = self._identifiers()
        self.take()
        return values

    def _identifiers(self) -> set[str]:
        """Parse comma-separated values up to the closing parenthesis. As upstream, an omitted value is the empty string."""
        values: set[str] = set()
        while True:
            token = self.take()
            if token == ",":
                if not values:
                    values.add("")
                after = self.peek()
                if after == ")":
                    values.add("")
                    return values
                if after == ",":
                    self.take()
                    values.add("")
            elif token and token not in _SYMBOLS:
                values.add(token)
                after = self.peek()
                if after == ")":
                    return values
                if after != ",":
                    raise ValueError(f"found '{after}', expected: ',' or ')'")
            else:
                raise ValueError(f"found '{token}', expected: ',', or identifier")


@lru_cache(_CACHE_SIZE)
def parse(text: str) -> Selector:
    """Compile a label selector string; the empty string selects everything.

    Raises:
        ValueError: with upstream's message.
    """
    if not text:
        return EVERYTHING
    return Selector(tuple(sorted(_Parser(text).requirements(), key=lambda requirement: requirement.key)))


def from_labels(labels: Labels | None) -> Selector:
    """Return the selector for a map of labels, such as a Service's ``spec.selector``. An empty map or None selects everything."""
    return _from_labels(labels) if labels else EVERYTHING


def _selector_of_labels(labels: Labels) -> Selector:
    return selector_of(tuple([Requirement(key, EQUALS, (labels[key],)) for key in sorted(labels)]))


def _selector_of_object(selector: Mapping[str, Any]) -> Selector:
    labels, expressions = selector.get("matchLabels") or {}, selector.get("matchExpressions") or ()
    if not labels and not expressions:
        return EVERYTHING
    if not expressions and not names.label_errors(labels, ""):
        return _selector_of_labels(labels)
    terms = [_requirement(key, EQUALS, [value]) for key, value in labels.items()]
    for expression in expressions:
        operator = expression.get("operator", "")
        if operator not in _OPERATORS or operator in ("Gt", "Lt"):
            raise ValueError(f"{field.quote(operator)} is not a valid label selector operator")
        terms.append(_requirement(expression.get("key", ""), _OPERATORS[operator], expression.get("values") or ()))
    return selector_of(tuple(sorted(terms, key=lambda requirement: requirement.key)))


_from_labels: IdentityMemo[Selector] = IdentityMemo(_selector_of_labels)
_from_object: IdentityMemo[Selector] = IdentityMemo(_selector_of_object)


def from_object(selector: Mapping[str, Any] | None) -> Selector:
    """Compile a LabelSelector object: None selects nothing, ``{}`` everything. The result is cached by identity.

    Raises:
        ValueError: with upstream's message.
    """
    return NOTHING if selector is None else _from_object(selector)


def as_text(selector: SelectorSource) -> str:
    """Return a selector that a user has passed as text, as a dict of labels, or as a LabelSelector object, in kubectl's syntax.

    Raises ValueError for an invalid dict, and TypeError for another type.

    >>> as_text({"app": "web"})
    'app=web'
    """
    given = selector or ""
    if isinstance(given, str):
        return given
    if not isinstance(given, Mapping):
        raise TypeError(f'selector is {given!r}; expected text such as "app=web,tier!=cache", or a dict of labels')
    is_object = given.keys() <= {"matchLabels", "matchExpressions"}
    selector_object = given if is_object else {"matchLabels": given}
    for key, value in (selector_object.get("matchLabels") or {}).items():
        if not isinstance(key, str) or not isinstance(value, str):
            raise TypeError(f"selector has {key!r}: {value!r}; expected the name and the value of a label as strings")
    return str(_selector_of_object(selector_object))


def as_go_prints(selector: Mapping[str, Any] | None) -> str:
    """A ``LabelSelector`` as upstream's messages show it.

    >>> as_go_prints({"matchLabels": {"app": "web"}})
    '&LabelSelector{MatchLabels:map[string]string{app: web,},MatchExpressions:[]LabelSelectorRequirement{},}'
    """
    if selector is None:
        return "nil"
    labels = "".join(f"{key}: {value}," for key, value in sorted((selector.get("matchLabels") or {}).items()))
    expressions = "".join(
        f"LabelSelectorRequirement{{Key:{each['key']},Operator:{each['operator']},Values:[{' '.join(each.get('values') or ())}],}},"
        for each in selector.get("matchExpressions") or ()
    )
    return f"&LabelSelector{{MatchLabels:map[string]string{{{labels}}},MatchExpressions:[]LabelSelectorRequirement{{{expressions}}},}}"


def node_requirement(expression: Mapping[str, Any]) -> Requirement:
    """One matchExpressions term of a NodeSelectorTerm; Gt and Lt are allowed here.

    Raises:
        ValueError: with upstream's message.
    """
    operator = _OPERATORS.get(expression["operator"])
    if operator is None:
        raise ValueError(f"{field.quote(expression['operator'])} is not a valid node selector operator")
    return _requirement(expression["key"], operator, expression.get("values") or ())


class FieldRequirement(NamedTuple):
    """One term of a field selector; ``operator`` is "=" or "!="."""

    field: str
    operator: str
    value: str


_FIELD_TERM = re.compile(r"(?:[^\\,]|\\.|\\\Z)+", re.S)
_FIELD_PARTS = re.compile(r"(.*?)(==|!=|=)(.*)\Z", re.S)
_ESCAPED = "\\,="


def _unescape(text: str) -> str:
    """Unescape a field selector value. Upstream's error shows an unescaped character as its code point."""
    if not any(character in text for character in _ESCAPED):
        return text
    out: list[str] = []
    characters = iter(text)
    for character in characters:
        if character == "\\":
            character = next(characters, "")
            if not character or character not in _ESCAPED:
                raise ValueError(f"invalid field selector: invalid escape sequence: \\{character}")
        elif character in _ESCAPED:
            raise ValueError(f"invalid field selector: unescaped character in value: {ord(character)}")
        out.append(character)
    return "".join(out)


@lru_cache(_CACHE_SIZE)
def parse_fields(text: str) -> tuple[FieldRequirement, ...]:
    """Split a field selector into ANDed terms. The caller checks that the kind supports the fields.

    Raises:
        ValueError: with upstream's message.
    """
    terms: list[FieldRequirement] = []
    for term in _FIELD_TERM.findall(text):
        match = _FIELD_PARTS.match(term)
        if match is None:
            raise ValueError(f"invalid selector: '{text}'; can't understand '{term}'")
        terms.append(FieldRequirement(match[1], "!=" if match[2] == "!=" else "=", _unescape(match[3])))
    return tuple(terms)


def compile_fields(terms: tuple[FieldRequirement, ...], getters: Mapping[str, Callable[[Any], str]]) -> Callable[[Any], bool]:
    """Compile a parsed field selector into a predicate on objects. ``getters`` maps each field to a function that reads it."""
    checks = tuple((getters[term.field], term.value, term.operator == "=") for term in terms)
    if not checks:
        return lambda obj: True
    if len(checks) == 1:
        ((getter, value, equal),) = checks
        return (lambda obj: getter(obj) == value) if equal else (lambda obj: getter(obj) != value)
    return lambda obj: all((getter(obj) == value) is equal for getter, value, equal in checks)


class NodeSelector:
    """The ``nodeSelectorTerms`` of a required node affinity. A node matches if one term does; an empty term matches no node."""

    def __init__(self, terms: Iterable[Mapping[str, Any]]) -> None:
        self._terms: list[tuple[Selector, Sequence[Mapping[str, Any]]]] = []
        for term in terms:
            expressions = term.get("matchExpressions") or ()
            fields = term.get("matchFields") or ()
            if expressions or fields:
                self._terms.append((Selector(tuple(map(node_requirement, expressions))), fields))

    def matches(self, labels: Labels, name: str) -> bool:
        """Whether the node with these labels and this name is selected."""
        return any(selector.matches(labels) and all(_matches_field(each, name) for each in fields) for selector, fields in self._terms)


def _matches_field(requirement: Mapping[str, Any], name: str) -> bool:
    """Whether a node's name satisfies an entry of ``matchFields``, whose operator is In or NotIn."""
    is_listed = requirement.get("key") == "metadata.name" and name in (requirement.get("values") or ())
    return is_listed if requirement["operator"] == "In" else not is_listed
