"""Which Pods a PodDisruptionBudget selects, how many of them are healthy, and whose they are: a derived view, kept by difference.

A Pod that several budgets select is reported to the first of them only, as upstream does; every one of them lists it.
"""

from kubesim._core.support.members import state_of
from kubesim.api.meta import labels_of
from kubesim.api.selector_index import SelectorIndex
from kubesim.api.selectors import from_object
from kubesim.client.informer import looks_at
from kubesim.client.owners import controller_uid_of
from kubesim.controllers.owned_pods import is_ready
from kubesim.controllers.view import BUDGET_MEMBERS, Caches
from kubesim.types import Object

BUDGETS = "poddisruptionbudgets.policy"


class Members:
    """The Pods of one budget, by key."""

    __slots__ = ("by_owner", "healthy", "owners")

    def __init__(self) -> None:
        self.owners: dict[str, str] = {}  # of each Pod the uid of its controller, "" for none
        self.by_owner: dict[str, dict[str, None]] = {}  # the other way round
        self.healthy: set[str] = set()  # ready and not being deleted; for counting and membership only

    def put(self, key: str, pod: Object) -> None:
        """Take in a Pod as it is now."""
        owner = controller_uid_of(pod) or ""
        if self.owners.get(key, owner) != owner:
            self.remove(key)
        self.owners[key] = owner
        self.by_owner.setdefault(owner, {})[key] = None
        if is_ready(pod) and not pod["metadata"].get("deletionTimestamp"):
            self.healthy.add(key)
        else:
            self.healthy.discard(key)

    def remove(self, key: str) -> None:
        """Take a Pod out."""
        owner = self.owners.pop(key)
        self.healthy.discard(key)
        del self.by_owner[owner][key]
        if not self.by_owner[owner]:
            del self.by_owner[owner]


class BudgetMembers:
    """``members`` has every budget of the caches by key. ``touched`` are those that a Pod event is about (signal BUDGET_MEMBERS)."""

    __slots__ = ("_budgets_of", "_caches", "_pods", "_selectors", "members", "touched")

    def __init__(self, caches: Caches) -> None:
        self.members: dict[str, Members] = {}
        self.touched: tuple[str, ...] = ()
        self._caches = caches
        self._selectors: SelectorIndex[str] = SelectorIndex()  # by budget key
        self._budgets_of: dict[str, tuple[str, ...]] = {}  # by Pod key
        self._pods = caches.informer("pods")
        caches.informer(BUDGETS).add_keyed_handler(self.on_budget)
        self._pods.add_keyed_handler(self.on_pod, while_any=self.members)

    def budgets_of(self, pod: str) -> tuple[str, ...]:
        """The keys of the budgets that select a Pod, the one that it is reported to first."""
        return self._budgets_of.get(pod, ())

    def on_budget(self, key: str, old: Object | None, new: Object | None) -> None:
        """A budget came, went or changed its selector; without one it selects nothing. O(Pods that it selected or selects)."""
        before, after = (((budget or {}).get("spec") or {}).get("selector") for budget in (old, new))
        if old is not None and new is not None and before == after:
            return
        namespace = key.partition("/")[0]
        pods = {pod: self._pods.objects[pod] for pod in self.members.setdefault(key, Members()).owners}
        self._selectors.remove(key)
        if after is not None:
            selector = from_object(after)
            self._selectors.set(key, selector, (namespace,))
            pods.update(self._caches.selected("pods", namespace, selector))
        for pod_key, pod in pods.items():
            self._place(pod_key, pod, self._selectors.selecting(namespace, labels_of(pod)))
        if new is None:
            del self.members[key]

    @looks_at("metadata.labels", "metadata.ownerReferences", "metadata.deletionTimestamp", "status.phase", "status.conditions")
    def on_pod(self, key: str, old: Object | None, new: Object | None) -> None:
        """Take a change of a Pod in. O(1) while its labels stay."""
        before = self.budgets_of(key)
        if old is not None and new is not None and labels_of(old) is labels_of(new):
            self._place(key, new, before)
            self.touched = before if before and state_of(old) != state_of(new) else ()
        else:
            self._place(key, new or {}, () if new is None else self._selectors.selecting(key.partition("/")[0], labels_of(new)))
            self.touched = self.budgets_of(key) or before
        if self.touched:
            self._pods.changed |= BUDGET_MEMBERS

    def _place(self, key: str, pod: Object, budgets: tuple[str, ...]) -> None:
        """Have a Pod in just these budgets."""
        for budget in self._budgets_of.pop(key, ()):
            if budget not in budgets:
                self.members[budget].remove(key)
        for budget in budgets:
            self.members[budget].put(key, pod)
        if budgets:
            self._budgets_of[key] = budgets
