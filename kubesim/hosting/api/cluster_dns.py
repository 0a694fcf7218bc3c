"""Patches ``socket`` to resolve the DNS names of the ``kubernetes`` Service, for user code that runs inside the simulation.

Such code is a kopf operator, or a function that was started with ``spawn``. Operators look these names up to learn the cluster's domain, or
whether they run in a cluster. The names resolve to the loopback address, where the simulated API is served.
"""

import socket
from contextlib import AbstractContextManager
from functools import partial
from typing import Any

from kubesim.hosting.process.patches.redirect import Function, Redirects, Replacement, SharedPatches
from kubesim.hosting.process.thread import ProcessThread
from kubesim.hosting.process.variables import LOOPBACK

FULL_NAME = "kubernetes.default.svc.cluster.local"
# What a Pod in the namespace default finds through the search list of its resolv.conf.
NAMES = ("kubernetes", "kubernetes.default", "kubernetes.default.svc", FULL_NAME, f"{FULL_NAME}.")


def _is_api_service(host: object) -> bool:
    name = host.decode("ascii", "replace") if isinstance(host, bytes) else host
    return isinstance(name, str) and name.lower() in NAMES


def _getaddrinfo(thread: ProcessThread, real: Function, host: Any, port: Any, *arguments: Any, **options: Any) -> Any:
    name = (host.decode("ascii", "replace") if isinstance(host, bytes) else str(host)).lower().removesuffix(".")
    if str(port).isdecimal() and (mock := thread.runtime.mock_addresses.get((name, int(port)))):
        return real(*mock, *arguments, **options)
    if not _is_api_service(host):
        return real(host, port, *arguments, **options)
    entries = real(LOOPBACK, port, *arguments, **options)
    # An entry's canonical name is empty unless the caller has asked for it. Replace only a name that is not empty.
    return [(family, kind, protocol, canonical and FULL_NAME, address) for family, kind, protocol, canonical, address in entries]


def _gethostbyname(thread: ProcessThread, real: Function, host: Any) -> Any:
    return LOOPBACK if _is_api_service(host) else real(host)


def _host_entry(thread: ProcessThread, real: Function, host: Any) -> Any:
    """Return (host name, aliases, addresses), as ``gethostbyname_ex`` and ``gethostbyaddr`` do."""
    return (FULL_NAME, [], [LOOPBACK]) if _is_api_service(host) else real(host)


REPLACEMENTS: list[Replacement] = [
    (socket, "getaddrinfo", _getaddrinfo),
    (socket, "gethostbyname", _gethostbyname),
    (socket, "gethostbyname_ex", _host_entry),
    (socket, "gethostbyaddr", _host_entry),  # socket.getfqdn calls this too
]
_shared = SharedPatches(partial(Redirects, REPLACEMENTS))


def patched() -> AbstractContextManager[None]:
    """Return a context manager that applies the patches. Several may be active at once, and may exit in any order."""
    return _shared.use()
