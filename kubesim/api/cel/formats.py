"""The named string formats of Kubernetes' CEL library, as in ``format.dns1123Label().validate(name)``.

Importing this module registers the CEL functions. ``Optional`` is CEL's optional value, which wraps a tuple of at most one item, and
``NONE`` is the empty one.

Upstream: apiserver/pkg/cel/library/format.go.
"""

import re
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from kubesim.api import names
from kubesim.api.cel.network import is_url
from kubesim.api.cel.table import FUNCTIONS, function, method, require_types
from kubesim.api.cel.values import NONE, Optional
from kubesim.kernel.time import parse_time

UUID = re.compile(r"(?i)[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}")
BASE64 = re.compile(r"(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=|[A-Za-z0-9+/]{4})")


class Format(NamedTuple):
    """A named format. ``check`` returns the error messages for a string."""

    check: Callable[[str], list[str]]
    pattern_size: int  # the size that upstream assumes for the format's regex; the CEL cost of ``validate`` is proportional to it


def _prefix_check(check: names.Check) -> Callable[[str], list[str]]:
    """Adapt a name check to a ``generateName`` prefix, which may end with a dash."""
    # As in upstream's maskTrailingDash, one "a" replaces both the dash and the character before it.
    return lambda text: check(text[:-2] + "a" if len(text) > 1 and text.endswith("-") else text)


def _predicate_check(test: Callable[[str], object], message: str) -> Callable[[str], list[str]]:
    """Turn a predicate into a check. If the predicate fails, the check returns ``message`` with the text in place of ``{}``."""
    return lambda text: [] if test(text) else [message.format(text)]


def _is_time(text: str) -> bool:
    try:
        parse_time(text.upper())
    except ValueError:
        return False
    return True


FORMATS = {
    "dns1123Label": Format(names.check_dns_label, 30),
    "dns1123Subdomain": Format(names.check_dns_subdomain, 60),
    "dns1035Label": Format(names.check_dns_1035_label, 30),
    "qualifiedName": Format(names.check_qualified_name, 60),
    "dns1123LabelPrefix": Format(_prefix_check(names.check_dns_label), 30),
    "dns1123SubdomainPrefix": Format(_prefix_check(names.check_dns_subdomain), 60),
    "dns1035LabelPrefix": Format(_prefix_check(names.check_dns_1035_label), 30),
    "labelValue": Format(names.check_label_value, 40),
    "uri": Format(_predicate_check(is_url, 'parse "{}": invalid URI for request'), 1103),
    "uuid": Format(_predicate_check(UUID.fullmatch, "does not match the UUID format"), 70),
    "byte": Format(_predicate_check(BASE64.fullmatch, "invalid base64"), 84),
    "date": Format(_predicate_check(lambda text: _is_time(f"{text}T00:00:00Z"), "invalid date"), 71),
    "datetime": Format(_predicate_check(_is_time, "invalid datetime"), 71),
}
FUNCTIONS.update({f"format.{name}": partial(FORMATS.__getitem__, name) for name in FORMATS})


@function("format.named")
def _named(name: str) -> Optional:
    return Optional((FORMATS[name],)) if name in FORMATS else NONE


@method("validate")
def _validate(format_: Format, text: str) -> Optional:
    require_types(isinstance(format_, Format) and isinstance(text, str))
    messages = format_.check(text)
    return Optional((list(messages),)) if messages else NONE
