"""The Kubernetes CEL libraries for IP addresses, CIDRs and URLs.

Importing this module registers each implementation under its CEL name in the table ``FUNCTIONS`` or ``METHODS``, directly or with the
decorator ``@function`` or ``@method``. A method gets its receiver as the first argument.

Upstream: apiserver/pkg/cel/library (ip.go, cidr.go, urls.go).
"""

import ipaddress
import re
from collections.abc import Callable
from typing import Any, NamedTuple
from urllib.parse import parse_qs, quote, urlsplit

from kubesim.api.cel.errors import CelError
from kubesim.api.cel.table import FUNCTIONS, METHODS, function, method, require_types

BROADCAST = ipaddress.IPv4Address("255.255.255.255")
# What Go's ParseRequestURI rejects: a control character, a bad escape before the query, or a "#" in the host.
NOT_A_URL = re.compile(r"(?s).*[\x00-\x1f\x7f]|[^?]*%(?![0-9a-fA-F]{2})|[\w+.-]+://[^/?]*#")


class Address(NamedTuple):
    """An IP address."""

    value: ipaddress.IPv4Address | ipaddress.IPv6Address
    type_name: str = "net.IP"


class Network(NamedTuple):
    """An address and the length of its prefix."""

    value: ipaddress.IPv4Interface | ipaddress.IPv6Interface
    type_name: str = "net.CIDR"


class Url(NamedTuple):
    """An absolute URL or an absolute path."""

    text: str


def _address_or_none(text: str) -> Address | None:
    require_types(isinstance(text, str))
    try:
        found = ipaddress.ip_address(text)
    except ValueError:
        return None
    # Kubernetes rejects IPv4-mapped IPv6 addresses, and addresses with a zone such as "%eth0".
    is_forbidden = isinstance(found, ipaddress.IPv6Address) and (found.ipv4_mapped is not None or "%" in text)
    return None if is_forbidden else Address(found)


def _network_or_none(text: str) -> Network | None:
    require_types(isinstance(text, str))
    address, _, bits = text.partition("/")
    try:
        return Network(ipaddress.ip_interface(text)) if _address_or_none(address) and bits == str(int(bits)) else None
    except ValueError:
        return None


@function("ip")
def _ip(text: str) -> Address:
    found = _address_or_none(text)
    if found is None:
        raise CelError(f"IP Address {text!r} parse error during conversion from string: unable to parse IP".replace("'", '"'))
    return found


@method("ip")
def _ip_of(network: Network) -> Address:
    require_types(isinstance(network, Network))
    return Address(network.value.ip)


@function("cidr")
def _cidr(text: str) -> Network:
    found = _network_or_none(text)
    if found is None:
        raise CelError(f"network address parse error during conversion from string: netip.ParsePrefix(\"{text}\"): no '/'")
    return found


FUNCTIONS["isIP"] = lambda text: _address_or_none(text) is not None
FUNCTIONS["isCIDR"] = lambda text: _network_or_none(text) is not None
FUNCTIONS["ip.isCanonical"] = lambda text: str(_ip(text).value) == text


def _address_method(get: Callable[[Any], bool]) -> Callable[[Address], bool]:
    """Turn a predicate on an ``ipaddress`` address into a CEL method of an Address."""

    def test(address: Address) -> bool:
        require_types(isinstance(address, Address))
        return get(address.value)

    return test


METHODS["isUnspecified"] = _address_method(lambda ip: ip.is_unspecified)
METHODS["isLoopback"] = _address_method(lambda ip: ip.is_loopback)
METHODS["isLinkLocalUnicast"] = _address_method(lambda ip: ip.is_link_local and not ip.is_multicast)
METHODS["isLinkLocalMulticast"] = _address_method(lambda ip: ip.is_multicast and str(ip).startswith(("224.0.0.", "ff02")))
METHODS["isGlobalUnicast"] = _address_method(
    lambda ip: not (ip.is_unspecified or ip.is_loopback or ip.is_multicast or ip.is_link_local) and ip != BROADCAST
)


@method("family")
def _family(address: Address) -> int:
    require_types(isinstance(address, Address))
    return address.value.version


@method("containsIP")
def _contains_ip(network: Network, other: Any) -> bool:
    require_types(isinstance(network, Network))
    found = other if isinstance(other, Address) else _ip(other)
    return found.value in network.value.network


@method("containsCIDR")
def _contains_cidr(network: Network, other: Any) -> bool:
    require_types(isinstance(network, Network))
    inner = (other if isinstance(other, Network) else _cidr(other)).value.network
    outer: Any = network.value.network
    return outer.version == inner.version and inner.subnet_of(outer)


METHODS["prefixLength"] = lambda network: network.value.network.prefixlen
METHODS["masked"] = lambda network: Network(ipaddress.ip_interface(str(network.value.network)))


def _url_or_none(text: str) -> Url | None:
    require_types(isinstance(text, str))
    try:
        parts = urlsplit(text)
        _ = parts.port  # raises ValueError for an invalid port
    except ValueError:
        return None
    if NOT_A_URL.match(text):
        return None
    is_absolute = bool(parts.scheme) or text.startswith("/")
    return Url(text) if is_absolute and " " not in (parts.netloc or "") else None


@function("url")
def _parsed_url(text: str) -> Url:
    found = _url_or_none(text)
    if found is None:
        raise CelError(f'URL parse error during conversion from string: parse "{text}": invalid URI for request')
    return found


@function("isURL")
def is_url(text: str) -> bool:
    """Whether Go's ParseRequestURI accepts a string."""
    return _url_or_none(text) is not None


def _url_method(get: Callable[[Any], Any]) -> Callable[[Url], Any]:
    """Turn a function of ``urlsplit``'s result into a CEL method of a Url."""

    def read(url: Url) -> Any:
        require_types(isinstance(url, Url))
        return get(urlsplit(url.text))

    return read


METHODS["getScheme"] = _url_method(lambda parts: parts.scheme)
METHODS["getHost"] = _url_method(lambda parts: parts.netloc.rpartition("@")[2])
METHODS["getHostname"] = _url_method(lambda parts: re.sub(r":\d*$", "", parts.netloc.rpartition("@")[2]).strip("[]"))
METHODS["getPort"] = _url_method(lambda parts: str(parts.port) if parts.port is not None else "")
METHODS["getEscapedPath"] = _url_method(lambda parts: quote(parts.path, safe="%/!$&'()*+,;=:@[]"))
METHODS["getQuery"] = _url_method(lambda parts: parse_qs(parts.query, keep_blank_values=True))
