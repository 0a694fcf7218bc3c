"""An index of the cluster IPs and node ports of the stored Services.

A *number* is a cluster IP or a node port, and a Service *holds* those that its spec names. The allocators never give a held number to a
second Service, even if its IPAddress object or its reservation is missing.
"""

from collections.abc import Iterable
from typing import Any

from kubesim.api.kinds.parts.service_validation import is_health_checked
from kubesim.apiserver.storage import Storage
from kubesim.types import Object

HEADLESS = "None"
WITH_NODE_PORTS = ("NodePort", "LoadBalancer")


def addresses_of(service: Object | None) -> list[str]:
    """The cluster IPs that a Service holds."""
    spec = service["spec"] if service else {}
    return [address for address in spec.get("clusterIPs") or () if address and address != HEADLESS]


def ports_of(service: Object | None) -> list[int]:
    """The node ports that a Service holds, with its healthCheckNodePort. An ExternalName Service may name ports, but holds none."""
    if service is None or service["spec"].get("type") not in WITH_NODE_PORTS:
        return []
    spec = service["spec"]
    ports = [entry.get("nodePort") for entry in spec.get("ports") or ()]
    if is_health_checked(spec):
        ports.append(spec.get("healthCheckNodePort"))
    return [port for port in ports if port]


class HeldNumbers:
    """The Services that hold each number. There are several only in data from a release that allocated a number twice."""

    def __init__(self) -> None:
        self.addresses: dict[str, dict[bytes, Object]] = {}  # cluster IP -> the Services that hold it, by their etcd keys
        self.ports: dict[int, dict[bytes, Object]] = {}  # node port -> the same
        self._services: dict[bytes, Object] = {}

    def update(self, key: bytes, obj: Object | None) -> None:
        """Add or replace a Service, or remove it with None."""
        old = self._services.pop(key, None)
        _reindex(self.addresses, addresses_of(old), addresses_of(obj), key, obj)
        _reindex(self.ports, ports_of(old), ports_of(obj), key, obj)
        if obj is not None:
            self._services[key] = obj


def _reindex(holders: dict[Any, dict[bytes, Any]], old: Iterable[Any], new: Iterable[Any], key: bytes, service: Object | None) -> None:
    """Replace the ``old`` numbers of the Service with this etcd ``key`` by its ``new`` ones."""
    for number in set(old):
        del holders[number][key]
        if not holders[number]:
            del holders[number]
    for number in new:
        holders.setdefault(number, {})[key] = service


def held_numbers(storage: Storage) -> HeldNumbers:
    """Return the index as of the local store, which may be a lagging replica. O(changes since the last call)."""
    return storage.indexes.of(storage.registry.resource("services"), HeldNumbers)
