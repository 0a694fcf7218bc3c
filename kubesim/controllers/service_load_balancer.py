"""The cloud provider's service controller: allocates and releases the external IP of each LoadBalancer Service.

Addresses come from the range reserved for benchmarking (RFC 2544). Services with a ``loadBalancerClass`` are ignored.

Upstream: k8s.io/cloud-provider/controllers/service/controller.go, which runs in a cloud-controller-manager.
"""

from collections.abc import Iterable, Mapping, Sequence

from kubesim.api.meta import key_of
from kubesim.api.names import network_of
from kubesim.apiserver.requests import update
from kubesim.client.informer import looks_at
from kubesim.controllers.contract import DONE, Burst, ControllerBase, EventIntent, Intent, Mapper, Result, View
from kubesim.controllers.volume_protection import with_finalizer
from kubesim.types import Object

FINALIZER = "service.kubernetes.io/load-balancer-cleanup"
POOL = "198.18.0.0/15"


def wants_balancer(service: Object) -> bool:
    """Whether a Service needs a load balancer from this controller."""
    spec = service["spec"]
    return spec.get("type") == "LoadBalancer" and not spec.get("loadBalancerClass") and "deletionTimestamp" not in service["metadata"]


def has_balancer(service: Object) -> bool:
    """Whether a Service has the load balancer clean-up finalizer."""
    return FINALIZER in (service["metadata"].get("finalizers") or ())


def addresses_of(service: Object) -> list[str]:
    """Return a Service's load balancer ingress IPs."""
    return [each["ip"] for each in ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or () if each.get("ip")]


@looks_at("spec", "metadata.deletionTimestamp", "metadata.finalizers")
def service_to_key(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """A Service that wants a balancer, or has one."""
    return (key_of(new),) if new is not None and (wants_balancer(new) or has_balancer(new)) else ()


class ServiceLoadBalancer(ControllerBase):
    """Reconciles Services by ``namespace/name``."""

    is_for_cloud = True
    name = "service-lb-controller"
    component = "service-controller"
    resource = "services"
    watches: Mapping[str, Mapper] = {"services": service_to_key}

    def __init__(self, pool: str = POOL) -> None:
        self._pool = network_of(pool)
        self._next = 1
        self._given: dict[str, str] | None = None  # address -> Service key, initialized from the cache
        self._owned: dict[str, str] = {}  # Service key -> address

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Ensure that there is a balancer, or that there is none."""
        service = view.get("services", key)
        if self._given is None:
            self._given = {address: key_of(each) for each in view.list("services") for address in addresses_of(each)}
            self._owned = {owner: address for address, owner in self._given.items()}
        if service is None:
            return DONE
        if not wants_balancer(service):
            return Result(self._release(service)) if has_balancer(service) else DONE
        if has_balancer(service) and addresses_of(service):
            return DONE
        begin = EventIntent(service, "Normal", "EnsuringLoadBalancer", "Ensuring load balancer")
        address = self._take(key, service["spec"].get("loadBalancerIP") or "")
        if not address:
            text = "Error syncing load balancer: failed to ensure load balancer: the pool has no such address left"
            return Result([begin, EventIntent(service, "Warning", "SyncLoadBalancerFailed", text)])
        done = EventIntent(service, "Normal", "EnsuredLoadBalancer", "Ensured load balancer")

        def status(stored: Object) -> Sequence[Intent]:
            ingress = {"loadBalancer": {"ingress": [{"ip": address, "ipMode": "VIP"}]}}
            return [update("services", {**stored, "status": {**(stored.get("status") or {}), **ingress}}, "status"), done]

        marked = with_finalizer(service, FINALIZER, True)
        return Result([begin, *(status(service) if marked is None else [Burst([update("services", marked)], on_success=status)])])

    def _release(self, service: Object) -> Sequence[Intent]:
        assert self._given is not None
        self._given.pop(self._owned.pop(key_of(service), ""), None)
        begin = EventIntent(service, "Normal", "DeletingLoadBalancer", "Deleting load balancer")
        done = EventIntent(service, "Normal", "DeletedLoadBalancer", "Deleted load balancer")

        def unmark(stored: Object) -> Sequence[Intent]:
            fresh = with_finalizer(stored, FINALIZER, False)
            return [done] if fresh is None else [update("services", fresh), done]

        if not addresses_of(service):
            return [begin, *unmark(service)]
        cleared = {**service, "status": {**service["status"], "loadBalancer": {}}}
        return [begin, Burst([update("services", cleared, "status")], on_success=unmark)]

    def _take(self, key: str, wanted: str) -> str:
        """Allocate a Service's current or requested address, else the next free one. Return "" if it is unavailable."""
        assert self._given is not None
        known = self._owned.get(key, "")
        if known and wanted in ("", known):
            return known
        found = wanted or self._free(self._given)
        if not found or self._given.get(found, key) != key:
            return ""
        self._given[found], self._owned[key] = key, found
        return found

    def _free(self, given: Mapping[str, str]) -> str:
        for _ in range(self._pool.num_addresses - 2):
            address = str(self._pool[self._next])
            self._next = self._next + 1 if self._next + 2 < self._pool.num_addresses else 1
            if address not in given:
                return address
        return ""


CONTROLLER = ServiceLoadBalancer
