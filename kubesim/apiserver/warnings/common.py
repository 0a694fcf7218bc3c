"""Warnings that several kinds share: deprecated node labels, non-canonical IP addresses, and fractional byte values.

Every function here, including ``address`` and ``network``, yields the warning texts for one field. ``path`` is the path of that field.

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


def deprecated_label_warnings(key: str, path: str) -> Iterator[str]:
    """Warn about a deprecated node label, at a path that includes its key."""
    if key in _NODE_LABELS:
        yield f"{path}: {_NODE_LABELS[key]}"


def deprecated_label_key_warnings(key: str, path: str) -> Iterator[str]:
    """Warn about a deprecated node label, at a path that does not include its key."""
    if key in _NODE_LABELS:
        yield f"{path}: {key} is {_NODE_LABELS[key]}"


def node_terms_warnings(terms: Sequence[Object] | None, path: str) -> Iterator[str]:
    """Warn about deprecated labels in node selector terms."""
    for index, term in enumerate(terms or ()):
        yield from node_term_warnings(term, f"{path}[{index}]")


def node_term_warnings(term: Object, path: str, *, with_values: bool = False) -> Iterator[str]:
    """Warn about deprecated labels in one term, and with ``with_values`` about invalid label values."""
    for index, expression in enumerate(term.get("matchExpressions") or ()):
        expression_path = f"{path}.matchExpressions[{index}]"
        yield from deprecated_label_key_warnings(expression.get("key", ""), f"{expression_path}.key")
        if not with_values:
            continue
        for number, value in enumerate(expression.get("values") or ()):
            for problem in names.check_label_value(value):
                yield f"{expression_path}.values[{number}]: {value} is invalid, {problem}"


def fractional_byte_warnings(amounts: Mapping[str, str] | None, path: str, resources: Sequence[str]) -> Iterator[str]:
    """Warn about quantities of memory or storage that are not a whole number of bytes."""
    for name in resources:
        amount = (amounts or {}).get(name)
        if amount is not None and quantity.milli_value(amount) % 1000:
            yield f"{path}[{name}]: fractional byte value {quote(quantity.canonical(amount))} is invalid, must be an integer"


def address(text: str, path: str) -> Iterator[str]:
    """Warn about an IPv6 address that is not in the canonical form of RFC 5952."""
    if ":" in text and (canonical := str(ipaddress.ip_address(text))) != text:
        yield f"{path}: IPv6 address {quote(text)} should be in RFC 5952 canonical format ({quote(canonical)})"


def network(text: str, path: str) -> Iterator[str]:
    """Warn about an IPv6 CIDR that is not in canonical form."""
    if ":" in text and (canonical := str(ipaddress.ip_interface(text))) != text:
        yield f"{path}: IPv6 CIDR value {quote(text)} should be in RFC 5952 canonical format ({quote(canonical)})"
