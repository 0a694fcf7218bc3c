"""The HTTP transport to scheduler extenders: POST JSON, wait for JSON."""

import json
from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from urllib.request import OpenerDirector

SECOND = 1_000_000_000


@cache
def _direct_opener() -> "OpenerDirector":
    """Return an opener without proxies. It is kept, since making one may load the system's certificates."""
    from urllib.request import ProxyHandler, build_opener

    return build_opener(ProxyHandler({}))


def _is_direct_in_go(host: str, no_proxy: str) -> bool:
    """Whether Go's clients, unlike urllib, bypass the proxy: for loopback, and for an address in a CIDR of ``NO_PROXY``.

    As in golang.org/x/net/http/httpproxy, a name is not resolved, and an entry that cannot be parsed is ignored.
    """
    from ipaddress import ip_network

    from kubesim.hosting.addresses import is_loopback, parse_address

    if is_loopback(host):
        return True
    address = parse_address(host)
    if address is None:
        return False
    for entry in map(str.strip, no_proxy.split(",")):
        has_prefix_length = "/" in entry and entry.rpartition("/")[2].isdecimal()  # Python would also take a netmask
        with suppress(ValueError):
            if has_prefix_length and address in ip_network(entry, strict=False):
                return True
    return False


def post_json(url: str, body: dict[str, Any], timeout_ns: int) -> Any:
    """Return the decoded response. Raises OSError if there is none, or if it is not JSON."""
    # These are slow to import, and most runs have no extender.
    from urllib.parse import urlsplit
    from urllib.request import Request, getproxies, proxy_bypass, urlopen

    request = Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
    proxies = getproxies()
    has_proxy = request.type in proxies and not proxy_bypass(request.host)
    bypasses_proxy = has_proxy and _is_direct_in_go(urlsplit(url).hostname or "", proxies.get("no", ""))
    send = _direct_opener().open if bypasses_proxy else urlopen
    try:
        with send(request, timeout=timeout_ns / SECOND) as response:
            return json.load(response)
    except ValueError as error:
        raise OSError(f'Post "{url}": the response is not JSON: {error}') from error
