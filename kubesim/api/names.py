"""The syntax of names, labels and ports, with upstream's messages.

Upstream: apimachinery/pkg/util/validation/validation.go. Each ``check_`` function returns the error messages for one string, empty if it is
valid; the caller adds the field path. Label keys and values repeat, so those checks are cached.
"""

import ipaddress
import re
from collections.abc import Callable, Mapping
from functools import lru_cache

from kubesim._core.api import texts
from kubesim.api import field
from kubesim.api.errors import FieldError

LABEL_SIZE_MAX = 63
SUBDOMAIN_SIZE_MAX = 253
ANNOTATIONS_SIZE_MAX = 256 * 1024
_CACHE_SIZE = 16384

_DNS_LABEL = "[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_DNS_SUBDOMAIN = rf"{_DNS_LABEL}(\.{_DNS_LABEL})*"
_DNS_1035 = "[a-z]([-a-z0-9]*[a-z0-9])?"
_QUALIFIED = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]"
_LABEL_VALUE = f"({_QUALIFIED})?"
_CONFIG_KEY = "[-._a-zA-Z0-9]+"
_PERCENT = "[0-9]+%"
_OCTET = "(?:25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"

_is_dns_label = re.compile(_DNS_LABEL + r"\Z").match
_is_dns_subdomain = re.compile(_DNS_SUBDOMAIN + r"\Z").match
_is_dns_1035 = re.compile(_DNS_1035 + r"\Z").match
_is_qualified = re.compile(_QUALIFIED + r"\Z").match
_is_label_value = re.compile(_LABEL_VALUE + r"\Z").match
_is_config_key = re.compile(_CONFIG_KEY + r"\Z").match
_is_port_charset = re.compile(r"[-a-z0-9]+\Z").match
_is_header_name = re.compile(r"[-A-Za-z0-9]+\Z").match
_is_percent = re.compile(_PERCENT + r"\Z").match
is_plain_ipv4 = re.compile(rf"{_OCTET}\.{_OCTET}\.{_OCTET}\.{_OCTET}").fullmatch  # dotted decimal, without leading zeros
_sub_leading_zeros = re.compile(r"(?<![0-9])0+(?=[0-9])").sub
_has_letter = re.compile("[a-z]").search
_is_relaxed_env_name = re.compile(r"[ -<>-~]+\Z").match

Check = Callable[[str], list[str]]


def _regex_message(message: str, pattern: str, *examples: str) -> str:
    shown = ",  or ".join(f"'{example}'" for example in examples)
    return f"{message} (e.g. {shown}, regex used for validation is '{pattern}')"


DNS_LABEL_MESSAGE = _regex_message(
    "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an "
    "alphanumeric character",
    _DNS_LABEL,
    "my-name",
    "123-abc",
)
SUBDOMAIN_MESSAGE = _regex_message(
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an "
    "alphanumeric character",
    _DNS_SUBDOMAIN,
    "example.com",
)
_UNDERSCORED_LABEL = "_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?"
_UNDERSCORED = rf"{_UNDERSCORED_LABEL}(\.{_UNDERSCORED_LABEL})*"
_is_underscored = re.compile(_UNDERSCORED + r"\Z").match
UNDERSCORED_MESSAGE = _regex_message(
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', and must start and end with an "
    "alphanumeric character",
    _UNDERSCORED,
    "example.com",
)
_WILDCARD = rf"\*\.{_DNS_SUBDOMAIN}"
_is_wildcard = re.compile(_WILDCARD + r"\Z").match
WILDCARD_MESSAGE = _regex_message(
    "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must consist of lower case "
    "alphanumeric characters, '-' or '.' and end with an alphanumeric character",
    _WILDCARD,
    "*.example.com",
)
LABEL_1035_MESSAGE = _regex_message(
    "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an "
    "alphanumeric character",
    _DNS_1035,
    "my-name",
    "abc-123",
)
QUALIFIED_MESSAGE = _regex_message(
    "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character",
    _QUALIFIED,
    "MyName",
    "my.name",
    "123-abc",
)
LABEL_VALUE_MESSAGE = _regex_message(
    "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an "
    "alphanumeric character",
    _LABEL_VALUE,
    "MyValue",
    "my_value",
    "12345",
)
CONFIG_KEY_MESSAGE = _regex_message(
    "a valid config key must consist of alphanumeric characters, '-', '_' or '.'", _CONFIG_KEY, "key.name", "KEY_NAME", "key-name"
)
ENV_NAME_MESSAGE = "a valid environment variable name must consist only of printable ASCII characters other than '='"
HEADER_NAME_MESSAGE = _regex_message("a valid HTTP header must consist of alphanumeric characters or '-'", "[-A-Za-z0-9]+", "X-Header-Name")
PERCENT_MESSAGE = _regex_message("a valid percent string must be a numeric string followed by an ending '%'", _PERCENT, "1%", "93%")
CIDR_MESSAGE = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)"
HOST_BITS_MESSAGE = "must not have bits set beyond the prefix length"
PORT_RANGE_MESSAGE = "must be between 1 and 65535, inclusive"
NOT_NEGATIVE = "must be greater than or equal to 0"


def _length_errors(text: str, size_max: int) -> list[str]:
    return [f"must be no more than {size_max} characters"] if len(text) > size_max else []


def _byte_length_errors(text: str, size_max: int) -> list[str]:
    return [f"must be no more than {size_max} bytes"] if len(text) > size_max else []


def check_dns_label(text: str) -> list[str]:
    """An RFC 1123 label: names of Namespaces, containers, volumes."""
    if texts.is_dns_label(text):
        return []
    problems = _length_errors(text, LABEL_SIZE_MAX)
    if _is_dns_label(text):
        return problems
    return [*problems, "must not contain dots" if _is_dns_subdomain(text) else DNS_LABEL_MESSAGE]


def check_dns_subdomain(text: str) -> list[str]:
    """An RFC 1123 subdomain: the names of most kinds."""
    if texts.is_dns_label(text) or (len(text) <= SUBDOMAIN_SIZE_MAX and _is_dns_subdomain(text)):
        return []
    problems = _length_errors(text, SUBDOMAIN_SIZE_MAX)
    return problems if _is_dns_subdomain(text) else [*problems, SUBDOMAIN_MESSAGE]


def check_subdomain_with_underscore(text: str) -> list[str]:
    """A search domain: a subdomain that may have underscores."""
    return _length_errors(text, SUBDOMAIN_SIZE_MAX) + ([] if _is_underscored(text) else [UNDERSCORED_MESSAGE])


def check_wildcard_subdomain(text: str) -> list[str]:
    """A name such as *.example.com."""
    return _length_errors(text, SUBDOMAIN_SIZE_MAX) + ([] if _is_wildcard(text) else [WILDCARD_MESSAGE])


def check_dns_1035_label(text: str) -> list[str]:
    """A DNS-1035 label, which must start with a letter. Older Kubernetes versions require it for the names of Services."""
    problems = _length_errors(text, LABEL_SIZE_MAX)
    return problems if _is_dns_1035(text) else [*problems, LABEL_1035_MESSAGE]


def check_path_segment(text: str) -> list[str]:
    """A name that only has to fit into a URL: RBAC kinds and a few others."""
    if text in {".", ".."}:
        return [f"may not be '{text}'"]
    return [f"may not contain '{part}'" for part in ("/", "%") if part in text]


@lru_cache(_CACHE_SIZE)
def _qualified_name_errors(text: str) -> tuple[str, ...]:
    parts = text.split("/")
    problems: list[str] = []
    if len(parts) > 2:
        return (f"a qualified name {QUALIFIED_MESSAGE[:-1]}) with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')",)
    if len(parts) == 2:
        if not parts[0]:
            problems.append("prefix part must be non-empty")
        else:
            problems += [f"prefix part {message}" for message in check_dns_subdomain(parts[0])]
    name = parts[-1]
    if not name:
        problems.append("name part must be non-empty")
    else:
        problems += [f"name part {message}" for message in _byte_length_errors(name, LABEL_SIZE_MAX)]
    if not _is_qualified(name):
        problems.append(f"name part {QUALIFIED_MESSAGE}")
    return tuple(problems)


def check_qualified_name(text: str) -> list[str]:
    """A label or annotation key, a resource name, a finalizer: ``[prefix/]name``."""
    return list(_qualified_name_errors(text))


@lru_cache(_CACHE_SIZE)
def _label_value_errors(text: str) -> tuple[str, ...]:
    problems = _byte_length_errors(text, LABEL_SIZE_MAX)
    return tuple(problems if _is_label_value(text) else [*problems, LABEL_VALUE_MESSAGE])


def check_label_value(text: str) -> list[str]:
    """A label value: empty, or up to 63 letters, digits, '-', '_' and '.', beginning and ending with a letter or digit."""
    return list(_label_value_errors(text))


def check_port_name(text: str) -> list[str]:
    """A port name: an IANA service name."""
    problems: list[str] = []
    if len(text) > 15:
        problems.append("must be no more than 15 characters")
    if not _is_port_charset(text):
        problems.append("must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)")
    if not _has_letter(text):
        problems.append("must contain at least one letter (a-z)")
    if "--" in text:
        problems.append("must not contain consecutive hyphens")
    if text and (text[0] == "-" or text[-1] == "-"):
        problems.append("must not begin or end with a hyphen")
    return problems


def check_port_number(number: int) -> list[str]:
    """A TCP, UDP or SCTP port."""
    return [] if 1 <= number <= 65535 else [PORT_RANGE_MESSAGE]


def check_env_name(text: str) -> list[str]:
    """An environment variable's name, as relaxed in v1.34: any printable ASCII except '='."""
    return [] if _is_relaxed_env_name(text) else [ENV_NAME_MESSAGE]


def check_header_name(text: str) -> list[str]:
    """The name of an HTTP header."""
    return [] if _is_header_name(text) else [HEADER_NAME_MESSAGE]


def check_config_key(text: str) -> list[str]:
    """A key of a ConfigMap or a Secret."""
    problems = _length_errors(text, SUBDOMAIN_SIZE_MAX)
    if not _is_config_key(text):
        problems.append(CONFIG_KEY_MESSAGE)
    if text == ".":
        problems.append("must not be '.'")
    elif text == "..":
        problems.append("must not be '..'")
    elif text.startswith(".."):
        problems.append("must not start with '..'")
    return problems


def check_ip(text: str) -> list[str]:
    """An IPv4 or IPv6 address in an unambiguous form (StrictIPCIDRValidation)."""
    if is_plain_ipv4(text):
        return []
    stripped = without_leading_zeros(text)
    if not is_ip(stripped):
        return ["must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"]
    if stripped != text:
        return ["must not have leading 0s"]
    return ["must not be an IPv4-mapped IPv6 address"] if _is_ipv4_mapped(text) else []


def is_ip(text: str) -> bool:
    """Whether upstream parses the text as an IP address. An IPv6 zone such as ``%eth0`` is not allowed."""
    if is_plain_ipv4(text):
        return True
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return "%" not in text


def without_leading_zeros(text: str) -> str:
    """Strip leading zeros from the octets of an IPv4 address or CIDR. Other strings are returned unchanged."""
    return text if ":" in text else _sub_leading_zeros("", text)


def _is_ipv4_mapped(text: str) -> bool:
    address = ipaddress.ip_address(text)
    return isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped is not None


def check_endpoint_ip(text: str) -> list[str]:
    """Check that a valid IP address can be an endpoint, reachable from other hosts."""
    if ":" not in text and not text.startswith(("0.", "127.", "169.254.", "224.")):
        return []
    address = ipaddress.ip_address(text)
    problems: list[str] = []
    if address.is_unspecified:
        problems.append(f"may not be unspecified ({text})")
    if address.is_loopback:
        problems.append("may not be in the loopback range (127.0.0.0/8, ::1/128)")
    if address.is_link_local:
        problems.append("may not be in the link-local range (169.254.0.0/16, fe80::/10)")
    if address.is_multicast and (text.startswith("224.0.0.") or text.lower().startswith("ff02:")):
        problems.append("may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)")
    return problems


@lru_cache(16)
def network_of(cidr: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    """Return ``ipaddress.ip_network(cidr)``. The result is cached, because a cluster uses only a few ranges."""
    return ipaddress.ip_network(cidr)


def _is_node_network(text: str) -> bool:
    """Each Node has such a network, and ``ipaddress`` is slow."""
    return text.endswith(".0/24") and is_plain_ipv4(text.removesuffix("/24")) is not None


def check_cidr(text: str) -> list[str]:
    """A network such as 10.0.0.0/24."""
    problem = "" if _is_node_network(text) else _cidr_problem(text)
    return [problem] if problem else []


def _cidr_problem(text: str) -> str:
    host, slash, size = text.partition("/")
    stripped = f"{without_leading_zeros(host)}/{_sub_leading_zeros('', size)}"
    try:
        interface = ipaddress.ip_interface(stripped)
    except ValueError:
        return CIDR_MESSAGE
    if not slash or not size.isdecimal() or "%" in host:
        return CIDR_MESSAGE
    if stripped != text:
        return "must not have leading 0s in IP or prefix length"
    if _is_ipv4_mapped(host):
        return "must not have an IPv4-mapped IPv6 address"
    return "" if interface.ip == interface.network.network_address else HOST_BITS_MESSAGE


def check_percent(text: str) -> list[str]:
    """A percentage such as "25%"."""
    return [] if _is_percent(text) else [PERCENT_MESSAGE]


def is_percent(text: str) -> bool:
    return _is_percent(text) is not None


def label_errors(labels: Mapping[str, str] | None, path: str) -> list[FieldError]:
    """Validate the keys and values of a map of labels. The errors are sorted by key."""
    invalid_labels = []
    if labels:
        for name, value in labels.items():
            if _qualified_name_errors(name) or (not texts.is_dns_label(value) and _label_value_errors(value)):
                invalid_labels.append((name, value))
    if not invalid_labels:
        return []
    return [
        field.invalid(path, text, message)
        for name, value in sorted(invalid_labels)
        for text, messages in ((name, _qualified_name_errors(name)), (value, _label_value_errors(value)))
        for message in messages
    ]


def annotation_errors(annotations: Mapping[str, str] | None, path: str) -> list[FieldError]:
    """Validate a map of annotations: keys must be qualified names (ignoring case), and the total size at most 256 KiB."""
    problems: list[FieldError] = []
    size = 0
    for name, value in (annotations or {}).items():
        size += len((name + value).encode(errors="surrogatepass"))
        if messages := _qualified_name_errors(name.lower()):
            problems += [field.invalid(path, name, message) for message in messages]
    if size > ANNOTATIONS_SIZE_MAX:
        problems.append(field.too_long(path, ANNOTATIONS_SIZE_MAX))
    return problems
