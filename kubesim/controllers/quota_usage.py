"""Incrementally updated usage of each ResourceQuota.

The first query of a quota scans its namespace. Later ones examine only the objects changed since, and terminating Pods whose grace period
has expired.

Upstream: apiserver/pkg/quota/v1/generic (CalculateUsageStats), which rescans all objects each time.
"""

from collections import Counter
from collections.abc import Iterable
from heapq import heappop, heappush

from kubesim.api import quantity
from kubesim.api.meta import key_of
from kubesim.apiserver.quota import RESOURCE, Usage, counted_until_ns, covers, usage_of
from kubesim.client.informer import looks_at
from kubesim.controllers.view import Caches
from kubesim.types import Object


class Account:
    """What the objects of one resource use of one quota."""

    __slots__ = ("_amounts", "_booked", "changed", "ending")

    def __init__(self, keys: Iterable[str]) -> None:
        self.changed = dict.fromkeys(keys)
        self.ending: list[tuple[int, str]] = []  # a heap: until when a Pod that is being deleted counts, and its key
        self._booked: dict[str, Usage] = {}  # object key -> its usage
        self._amounts: Counter[tuple[str, str]] = Counter()  # (name, quantity format) -> nanos; a sum prints in its first term's format

    def take_changed(self, now_ns: int) -> Iterable[str]:
        """Return the keys of the objects whose usage may have changed since the last call."""
        changed, self.changed = self.changed, {}
        while self.ending and self.ending[0][0] < now_ns:
            changed[heappop(self.ending)[1]] = None
        return changed

    def book(self, key: str, usage: Usage) -> None:
        """Replace an object's recorded usage."""
        before = self._booked.pop(key, {})
        if usage:
            self._booked[key] = usage
        for amounts, sign in ((usage, 1), (before, -1)) if usage != before else ():
            for name, text in amounts.items():
                nanos, format_ = quantity.parse(text)
                self._amounts[name, format_] += sign * nanos
                if not self._amounts[name, format_]:
                    del self._amounts[name, format_]

    def add_to(self, total: Usage) -> None:
        """Add this account's usage to ``total``."""
        for (name, format_), nanos in self._amounts.items():
            total[name] = quantity.add(total[name], quantity.format_quantity(nanos, format_))


class QuotaUsage:
    """A derived view with one Account per quota and resource."""

    __slots__ = ("_accounts", "_caches")

    def __init__(self, caches: Caches) -> None:
        self._caches = caches
        self._accounts: dict[str, dict[str, dict[str, Account]]] = {}  # by resource, namespace and the name of the quota
        caches.informer(RESOURCE).add_keyed_handler(self._on_quota)

    def used(self, quota: Object, resources: Iterable[str], now_ns: int) -> Usage:
        """Return a cached quota's usage by the objects of ``resources``. O(objects that changed)."""
        total: Usage = dict.fromkeys(quota["spec"].get("hard") or (), "0")
        for resource in resources:
            account = self._account(resource, quota["metadata"]["namespace"], quota["metadata"]["name"])
            for key in account.take_changed(now_ns):
                obj = self._caches.get(resource, key)
                usage = usage_of(resource, obj, now_ns) if obj is not None and covers(quota, resource, obj) else {}
                account.book(key, {name: amount for name, amount in usage.items() if name in total})
                if obj is not None and "pods" in usage and (end_ns := counted_until_ns(obj)) is not None:
                    heappush(account.ending, (end_ns, key))
            account.add_to(total)
        return total

    def _account(self, resource: str, namespace: str, name: str) -> Account:
        if resource not in self._accounts:
            self._follow(resource)
        accounts = self._accounts[resource].setdefault(namespace, {})
        if name not in accounts:
            accounts[name] = Account(map(key_of, self._caches.list(resource, namespace)))
        return accounts[name]

    def _follow(self, resource: str) -> None:
        by_namespace = self._accounts[resource] = {}

        @looks_at("spec", "metadata.annotations", "metadata.deletionTimestamp", "status.phase=Succeeded|Failed")
        def on_change(key: str, old: Object | None, new: Object | None) -> None:
            for account in by_namespace.get(key.partition("/")[0], {}).values():
                account.changed[key] = None

        self._caches.informer(resource).add_keyed_handler(on_change, while_any=by_namespace)

    @looks_at("spec")
    def _on_quota(self, key: str, old: Object | None, new: Object | None) -> None:
        """Drop the accounts of a quota that was deleted or whose spec changed."""
        if old is None or (new is not None and old["spec"] == new["spec"]):
            return
        namespace, _, name = key.partition("/")
        for by_namespace in self._accounts.values():
            if by_namespace.get(namespace, {}).pop(name, None) is not None and not by_namespace[namespace]:
                del by_namespace[namespace]
