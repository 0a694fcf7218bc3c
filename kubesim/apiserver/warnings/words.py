"""Warnings that many kinds share: node labels that have been renamed, addresses in old spellings, fractions of bytes.

Upstream: pkg/api/node/util.go, apimachinery/pkg/util/validation/ip.go.
"""

import ipaddress
from collections.abc import Iterator, Mapping, Sequence

from kubesim.api import names, quantity
from kubesim.api.field import quote
from kubesim.types import Object

_NODE_LABELS = {
    "beta.kubernetes.io/arch": 'deprecated since v1.14; use "kubernetes.io/arch" instead',
    "beta.kubernetes.io/os": 'deprecated since v1.14; use "kubernetes.io/os" instead',
    "failure-domain.beta.kubernetes.io/region": 'deprecated since v1.17; use "topology.kubernetes.io/region" instead',
    "failure-domain.beta.kubernetes.io/zone": 'deprecated since v1.17; use "topology.kubernetes.io/zone" instead',
    "beta.kubernetes.io/instance-type": 'deprecated since v1.17; use "node.kubernetes.io/instance-type" instead',
}


def old_label(key: str, path: str) -> Iterator[str]:
    """A label of nodes that has another name now, at the path of its key."""
    if key in _NODE_LABELS:
        yield f"{path}: {_NODE_LABELS[key]}"


def old_key(key: str, path: str) -> Iterator[str]:
    """The same where the path does not name the label."""
    if key in _NODE_LABELS:
        yield f"{path}: {key} is {_NODE_LABELS[key]}"


def node_terms(terms: Sequence[Object] | None, path: str) -> Iterator[str]:
    """Old labels in the terms of a node selector."""
    for index, term in enumerate(terms or ()):
        yield from node_term(term, f"{path}[{index}]")


def node_term(term: Object, path: str, *, with_values: bool = False) -> Iterator[str]:
    """Old labels in one term, and values that no label can have."""
    for index, expression in enumerate(term.get("matchExpressions") or ()):
        at = f"{path}.matchExpressions[{index}]"
        yield from old_key(expression.get("key", ""), f"{at}.key")
        for number, value in enumerate(expression.get("values") or () if with_values else ()):
            for problem in names.check_label_value(value):
                yield f"{at}.values[{number}]: {value} is invalid, {problem}"


def fractional_bytes(amounts: Mapping[str, str] | None, path: str, resources: Sequence[str]) -> Iterator[str]:
    """Amounts of memory or storage that are no whole number of bytes."""
    for name in resources:
        amount = (amounts or {}).get(name)
        if amount is not None and quantity.milli_value(amount) % 1000:
            yield f"{path}[{name}]: fractional byte value {quote(quantity.canonical(amount))} is invalid, must be an integer"


def address(text: str, path: str) -> Iterator[str]:
    """An IPv6 address that is not written as RFC 5952 wants."""
    if ":" in text and (canonical := str(ipaddress.ip_address(text))) != text:
        yield f"{path}: IPv6 address {quote(text)} should be in RFC 5952 canonical format ({quote(canonical)})"


def network(text: str, path: str) -> Iterator[str]:
    """The same for a network."""
    if ":" in text and (canonical := str(ipaddress.ip_interface(text))) != text:
        yield f"{path}: IPv6 CIDR value {quote(text)} should be in RFC 5952 canonical format ({quote(canonical)})"
