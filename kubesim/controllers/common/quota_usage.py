"""Computes the usage of each ResourceQuota incrementally, for the ResourceQuota controller.

The first query of a quota scans its namespace. Later queries examine only the objects that changed since, and the terminating Pods whose
grace period has expired. An informer handler with ``@reads_fields`` is skipped for updates to other fields.

Upstream: apiserver/pkg/quota/v1/generic (CalculateUsageStats), which rescans all objects each time.
"""

from collections import Counter
from collections.abc import Iterable
from heapq import heappop, heappush

from kubesim.api import quantity
from kubesim.api.device_claims import CLASSES
from kubesim.api.meta import key_of, namespace_of
from kubesim.apiserver.quota import (
    CLAIM_CLASS_FIELDS,
    DEVICE_CLAIMS,
    RESOURCE,
    Usage,
    counted_until_ns,
    covers,
    extended_usage,
    paying_pod_name,
    usage_of,
)
from kubesim.client.informer import reads_fields
from kubesim.controllers.manager.view import Caches
from kubesim.types import Object


class ResourceUsage:
    """The usage that the objects of one resource contribute to one quota."""

    def __init__(self, keys: Iterable[str]) -> None:
        self.dirty_keys = dict.fromkeys(keys)  # the keys of the objects whose usage must be recomputed
        self.expiries: list[tuple[int, str]] = []  # a heap of (when a terminating Pod stops counting, its key)
        self._by_object: dict[str, Usage] = {}  # object key -> its usage
        # (a key of ``spec.hard`` such as "requests.cpu", quantity format such as BinarySI) -> total in nano-units.
        # Formats are kept apart because a sum prints in its first term's format.
        self._amounts: Counter[tuple[str, str]] = Counter()

    def take_changed(self, now_ns: int) -> Iterable[str]:
        """Return the keys of the objects whose usage may have changed since the last call."""
        changed, self.dirty_keys = self.dirty_keys, {}
        while self.expiries and self.expiries[0][0] < now_ns:
            changed[heappop(self.expiries)[1]] = None
        return changed

    def set_usage(self, key: str, usage: Usage) -> None:
        """Replace an object's recorded usage."""
        old_usage = self._by_object.pop(key, {})
        if usage:
            self._by_object[key] = usage
        if usage == old_usage:
            return
        for amounts, sign in ((usage, 1), (old_usage, -1)):
            for name, text in amounts.items():
                nanos, format_ = quantity.parse(text)
                self._amounts[name, format_] += sign * nanos
                if not self._amounts[name, format_]:
                    del self._amounts[name, format_]

    def add_to(self, total: Usage) -> None:
        """Add this usage to ``total``."""
        for (name, format_), nanos in self._amounts.items():
            total[name] = quantity.add(total[name], quantity.format_quantity(nanos, format_))


class QuotaUsage:
    """The usage of all quotas, with one ``ResourceUsage`` per quota and resource. Informer events mark the objects that changed."""

    def __init__(self, caches: Caches) -> None:
        self._caches = caches
        self._usages: dict[str, dict[str, dict[str, ResourceUsage]]] = {}  # by resource, namespace and the name of the quota
        caches.informer(RESOURCE).add_keyed_handler(self._on_quota)

    def used(self, quota: Object, resources: Iterable[str], now_ns: int) -> Usage:
        """Return a cached quota's usage by the objects of ``resources``. O(objects that changed)."""
        total: Usage = dict.fromkeys(quota["spec"].get("hard") or (), "0")
        for resource in resources:
            resource_usage = self._usage_for(resource, quota["metadata"]["namespace"], quota["metadata"]["name"])
            for key in resource_usage.take_changed(now_ns):
                obj = self._caches.get(resource, key)
                usage = usage_of(resource, obj, now_ns) if obj is not None and covers(quota, resource, obj) else {}
                if resource == DEVICE_CLAIMS and obj is not None and usage and self._caches.release.has("DRAExtendedResource"):
                    pod = self._caches.get("pods", f"{namespace_of(obj)}/{paying_pod_name(obj)}")
                    usage |= extended_usage(obj, self._caches.list(CLASSES), pod, now_ns)
                resource_usage.set_usage(key, {name: amount for name, amount in usage.items() if name in total})
                end_ns = counted_until_ns(obj) if obj is not None and "pods" in usage else None
                if end_ns is not None:
                    heappush(resource_usage.expiries, (end_ns, key))
            resource_usage.add_to(total)
        return total

    def has_terminating_pods(self, quota: Object) -> bool:
        """Whether a Pod that the last call of ``used`` counted may stop counting as time passes."""
        usage = self._usages.get("pods", {}).get(quota["metadata"]["namespace"], {}).get(quota["metadata"]["name"])
        return usage is not None and bool(usage.expiries)

    def _usage_for(self, resource: str, namespace: str, name: str) -> ResourceUsage:
        if resource not in self._usages:
            self._watch(resource)
        by_quota = self._usages[resource].setdefault(namespace, {})
        if name not in by_quota:
            by_quota[name] = ResourceUsage(map(key_of, self._caches.list(resource, namespace)))
        return by_quota[name]

    def _watch(self, resource: str) -> None:
        by_namespace = self._usages[resource] = {}

        # For a Pod, only the status updates count in which the phase enters or leaves Succeeded and Failed.
        status_fields = CLAIM_CLASS_FIELDS if resource == "persistentvolumeclaims" else ("status.phase=Succeeded|Failed",)

        @reads_fields("spec", "metadata.annotations", "metadata.deletionTimestamp", *status_fields)
        def on_change(key: str, old: Object | None, new: Object | None) -> None:
            for resource_usage in by_namespace.get(key.partition("/")[0], {}).values():
                resource_usage.dirty_keys[key] = None

        # ``while_any`` skips the handler while ``by_namespace`` is empty.
        self._caches.informer(resource).add_keyed_handler(on_change, while_any=by_namespace)
        if resource == DEVICE_CLAIMS and self._caches.release.has("DRAExtendedResource"):  # a class decides what its claims count as
            self._caches.informer(CLASSES).add_keyed_handler(lambda key, old, new: by_namespace.clear())

    @reads_fields("spec")
    def _on_quota(self, key: str, old: Object | None, new: Object | None) -> None:
        """Drop the recorded usage of a quota that was deleted or whose spec changed."""
        if old is None or (new is not None and old["spec"] == new["spec"]):
            return
        namespace, _, name = key.partition("/")
        for by_namespace in self._usages.values():
            if by_namespace.get(namespace, {}).pop(name, None) is not None and not by_namespace[namespace]:
                del by_namespace[namespace]
