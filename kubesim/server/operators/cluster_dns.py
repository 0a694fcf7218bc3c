"""Resolves the name of the ``kubernetes`` Service for kopf operators and spawned functions, as the DNS server of a cluster does.

Operators look it up to learn the cluster's domain, or whether they run in a cluster. The address is loopback, where their API is.
"""

import socket
from contextlib import AbstractContextManager
from functools import partial
from typing import Any

from kubesim.process.patches.redirect import Function, Replacement, SharedPatches, redirected
from kubesim.process.process_loop import LOOPBACK
from kubesim.process.thread import ProcessThread

FULL_NAME = "kubernetes.default.svc.cluster.local"
# What a Pod in the namespace default finds through the search list of its resolv.conf.
NAMES = ("kubernetes", "kubernetes.default", "kubernetes.default.svc", FULL_NAME, f"{FULL_NAME}.")


def _is_api_service(host: object) -> bool:
    name = host.decode("ascii", "replace") if isinstance(host, bytes) else host
    return isinstance(name, str) and name.lower() in NAMES


def _get_addresses(thread: ProcessThread, real: Function, host: Any, *arguments: Any, **options: Any) -> Any:
    if not _is_api_service(host):
        return real(host, *arguments, **options)
    entries = real(LOOPBACK, *arguments, **options)
    return [(family, kind, protocol, canonical and FULL_NAME, address) for family, kind, protocol, canonical, address in entries]


def _get_address(thread: ProcessThread, real: Function, host: Any) -> Any:
    return LOOPBACK if _is_api_service(host) else real(host)


def _get_host(thread: ProcessThread, real: Function, host: Any) -> Any:
    return (FULL_NAME, [], [LOOPBACK]) if _is_api_service(host) else real(host)


REPLACEMENTS: list[Replacement] = [
    (socket, "getaddrinfo", _get_addresses),
    (socket, "gethostbyname", _get_address),
    (socket, "gethostbyname_ex", _get_host),
    (socket, "gethostbyaddr", _get_host),  # also behind getfqdn
]
_shared = SharedPatches(partial(redirected, REPLACEMENTS))


def patched() -> AbstractContextManager[None]:
    """Keep the names resolvable. Blocks may overlap in any order."""
    return _shared.use()
