"""Which Pods a PodDisruptionBudget selects: a derived view, kept by difference.

A Pod that several budgets select is reported to the first of them only, as upstream does; every one of them lists it.
"""

from collections.abc import Iterable, Mapping

from kubesim._core.members import state_of
from kubesim.api.selector_index import SelectorIndex
from kubesim.api.selectors import Selector, from_object
from kubesim.apiserver.requests import Object
from kubesim.client.informer import looks_at
from kubesim.controllers.view import BUDGET_MEMBERS, Caches

BUDGETS = "poddisruptionbudgets.policy"
NOBODY: Mapping[str, None] = {}


def selector_of(budget: Object) -> Selector | None:
    """The selector; None selects nothing, an empty one everything."""
    selector = (budget.get("spec") or {}).get("selector")
    return None if selector is None else from_object(selector)


class BudgetMembers:
    """``members[budget key]`` are the keys of its Pods. ``touched`` are the budgets that a Pod event is about (signal BUDGET_MEMBERS)."""

    __slots__ = ("_budgets_of", "_caches", "_pods", "_selectors", "members", "touched")

    def __init__(self, caches: Caches) -> None:
        self.members: dict[str, dict[str, None]] = {}
        self.touched: tuple[str, ...] = ()
        self._caches = caches
        self._selectors: SelectorIndex[str] = SelectorIndex()  # by budget key
        self._budgets_of: dict[str, tuple[str, ...]] = {}  # Pod key -> the budgets that select it
        caches.informer(BUDGETS).add_keyed_handler(self.on_budget)
        self._pods = caches.informer("pods")
        self._pods.add_keyed_handler(self.on_pod, while_any=self._selectors.selectors)

    def of(self, budget: str) -> Iterable[str]:
        """The keys of a budget's Pods, in the order first seen."""
        return self.members.get(budget, NOBODY)

    def budgets_of(self, pod: str) -> tuple[str, ...]:
        """The keys of the budgets that select a Pod, the one that it is reported to first."""
        return self._budgets_of.get(pod, ())

    def on_budget(self, key: str, old: Object | None, new: Object | None) -> None:
        """A budget came, went or changed its selector. O(Pods that it selected or selects)."""
        if old is not None and new is not None and (old.get("spec") or {}).get("selector") == (new.get("spec") or {}).get("selector"):
            return
        namespace = key.partition("/")[0]
        pods = {pod: self._pods.objects[pod] for pod in self.members.pop(key, ())}
        selector = selector_of(new) if new is not None else None
        if selector is None:
            self._selectors.remove(key)
        else:
            self._selectors.set(key, selector, (namespace,))
            pods.update(self._caches.selected("pods", namespace, selector))
        for pod_key, pod in pods.items():
            self._place(pod_key, pod)

    @looks_at("metadata.labels", "metadata.deletionTimestamp", "status.phase", "status.conditions")
    def on_pod(self, key: str, old: Object | None, new: Object | None) -> None:
        """Take a change of a Pod in. O(1) while its labels stay."""
        self.touched = ()
        self._take(key, old, new)
        if self.touched:
            self._pods.changed |= BUDGET_MEMBERS

    def _take(self, key: str, old: Object | None, new: Object | None) -> None:
        before = self._budgets_of.get(key, ())
        if new is None:
            self.touched = before
            self._leave(key, before)
            self._budgets_of.pop(key, None)
            return
        if old is None or old["metadata"].get("labels") is not new["metadata"].get("labels"):
            self._place(key, new)
            self.touched = self._budgets_of.get(key, ()) or before
        elif before and (state_of(old) != state_of(new)):
            self.touched = before

    def _place(self, key: str, pod: Object) -> None:
        budgets = self._selectors.selecting(pod["metadata"].get("namespace", ""), pod["metadata"].get("labels") or {})
        before = self._budgets_of.get(key, ())
        self._leave(key, tuple(budget for budget in before if budget not in budgets))
        for budget in budgets:
            self.members.setdefault(budget, {}).setdefault(key)
        if budgets:
            self._budgets_of[key] = budgets
        else:
            self._budgets_of.pop(key, None)

    def _leave(self, key: str, budgets: tuple[str, ...]) -> None:
        for budget in budgets:
            members = self.members.get(budget)
            if members is not None:
                members.pop(key, None)
