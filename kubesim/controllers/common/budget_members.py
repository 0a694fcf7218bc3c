"""An index of the Pods that each PodDisruptionBudget (PDB) selects, with their health and their controllers.

The disruption controller reads it instead of scanning Pods, and informer events keep it up to date. A Pod that matches several PDBs is a
member of all of them, but as upstream its changes enqueue only the first.
"""

from kubesim._core.controllers.owned_pods import state_of
from kubesim.api.meta import is_terminating, labels_of
from kubesim.api.selector_index import SelectorIndex
from kubesim.api.selectors import from_object
from kubesim.client.informer import reads_fields
from kubesim.client.owners import controller_uid_of
from kubesim.controllers.common.owned_pods import is_ready
from kubesim.controllers.manager.view import BUDGET_MEMBERS, Caches
from kubesim.types import Object, OrderedSet

BUDGETS = "poddisruptionbudgets.policy"


class Members:
    """The Pods that one PDB selects, by Pod key."""

    __slots__ = ("by_owner", "healthy", "owners")

    def __init__(self) -> None:
        self.owners: dict[str, str] = {}  # Pod key -> its controller's uid, "" for none
        self.by_owner: dict[str, OrderedSet] = {}  # controller uid -> Pod keys
        self.healthy: set[str] = set()  # ready and not terminating; unordered, so never iterated

    def put(self, key: str, pod: Object) -> None:
        """Add or update a Pod."""
        owner = controller_uid_of(pod) or ""
        if self.owners.get(key, owner) != owner:
            self.remove(key)
        self.owners[key] = owner
        self.by_owner.setdefault(owner, {})[key] = None
        if is_ready(pod) and not is_terminating(pod):
            self.healthy.add(key)
        else:
            self.healthy.discard(key)

    def remove(self, key: str) -> None:
        """Remove a Pod."""
        owner = self.owners.pop(key)
        self.healthy.discard(key)
        del self.by_owner[owner][key]
        if not self.by_owner[owner]:
            del self.by_owner[owner]


class BudgetMembers:
    """The Pods of every PDB, in ``members`` by PDB key.

    ``affected_keys`` lists the PDBs that the latest Pod event affected. If there are any, ``on_pod`` sets the bit BUDGET_MEMBERS on the
    event, which makes the informer call the disruption controller's event handler next.

    Before 1.38, a Pod whose new labels no longer match a PDB does not enqueue that PDB. The PDB is then in ``stale_keys`` until its next
    sync, which any change of one of its other Pods causes.
    """

    def __init__(self, caches: Caches) -> None:
        self.members: dict[str, Members] = {}
        self.affected_keys: tuple[str, ...] = ()
        self.stale_keys: OrderedSet = {}
        self._caches = caches
        self._selectors: SelectorIndex[str] = SelectorIndex()  # by budget key
        self._budgets_of: dict[str, tuple[str, ...]] = {}  # by Pod key
        self._pods = caches.informer("pods")
        caches.informer(BUDGETS).add_keyed_handler(self.on_budget)
        self._pods.add_keyed_handler(self.on_pod, while_any=self.members)  # skipped while there are no PDBs
        self._pods.add_keyed_handler(self._on_any_change, while_any=self.stale_keys)

    def budgets_of(self, pod: str) -> tuple[str, ...]:
        """Return the keys of the PDBs that select the Pod with this key."""
        return self._budgets_of.get(pod, ())

    def on_budget(self, key: str, old: Object | None, new: Object | None) -> None:
        """Handle a PDB's creation, deletion or new selector. A null selector matches nothing. O(Pods selected before or after)."""
        old_selector = ((old or {}).get("spec") or {}).get("selector")
        new_selector = ((new or {}).get("spec") or {}).get("selector")
        if old is not None and new is not None and old_selector == new_selector:
            return
        namespace = key.partition("/")[0]
        pods = {pod: self._pods.objects[pod] for pod in self.members.setdefault(key, Members()).owners}
        self._selectors.remove(key)
        if new_selector is not None:
            selector = from_object(new_selector)
            self._selectors.set(key, selector, (namespace,))
            pods.update(self._caches.selected("pods", namespace, selector))
        for pod_key, pod in pods.items():
            self._set_memberships(pod_key, pod, self._selectors.selecting(namespace, labels_of(pod)))
        if new is None:
            del self.members[key]

    @reads_fields(
        "metadata.labels", "metadata.ownerReferences", "metadata.deletionTimestamp",
        "status.phase=Succeeded|Failed", "status.conditions.Ready=True",
    )  # fmt: skip
    def on_pod(self, key: str, old: Object | None, new: Object | None) -> None:
        """Handle a Pod event. O(1) unless its labels changed."""
        old_budgets = self._budgets_of.get(key, ())
        if old is not None and new is not None and old["metadata"].get("labels") is new["metadata"].get("labels"):
            for budget in old_budgets:
                self.members[budget].put(key, new)
            self.affected_keys = old_budgets if old_budgets and _changes_counts(old, new) else ()
        else:
            budgets = () if new is None else self._selectors.selecting(key.partition("/")[0], labels_of(new))
            self._set_memberships(key, new or {}, budgets)
            self.affected_keys = old_budgets if new is None else budgets
            for budget in old_budgets:
                if budget not in self.affected_keys:
                    self.stale_keys[budget] = None
                    self._pods.changed |= BUDGET_MEMBERS
        if self.affected_keys:
            self._pods.changed |= BUDGET_MEMBERS

    def _on_any_change(self, key: str, old: Object | None, new: Object | None) -> None:
        """Upstream syncs a PDB after any change of its Pods. Beyond those that ``on_pod`` gets, that matters only for a stale PDB."""
        budgets = self.budgets_of(key)
        if budgets and budgets[0] in self.stale_keys:
            self.affected_keys = budgets
            self._pods.changed |= BUDGET_MEMBERS

    def _set_memberships(self, key: str, pod: Object, budgets: tuple[str, ...]) -> None:
        """Make a Pod a member of exactly these PDBs."""
        for budget in self._budgets_of.pop(key, ()):
            if budget not in budgets:
                self.members[budget].remove(key)
        for budget in budgets:
            self.members[budget].put(key, pod)
        if budgets:
            self._budgets_of[key] = budgets


def _changes_counts(old: Object, new: Object) -> bool:
    """Whether a Pod has a new controller, or has changed between waiting, ready, terminating and finished.

    A Pod that a client has marked as finished may still lose its readiness.
    """
    if state_of(old) != state_of(new) or is_ready(old) != is_ready(new):
        return True
    return controller_uid_of(old) != controller_uid_of(new)
