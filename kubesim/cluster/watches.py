"""``Watches``: turn the apiserver's writes into the events of ``Cluster.watch``. A write visits only the selectors that can match.

A watch is identified by the number of its callback. It gets ADDED if it selects an object only after a write, DELETED if only before, and
MODIFIED if both.
"""

from collections.abc import Callable, Iterable, Iterator
from operator import itemgetter
from typing import Any, Literal

from kubesim._core.observe.tally import is_removal
from kubesim._core.store.revision_store import Listener, RevisionStore
from kubesim.api.meta import key_of, labels_of, namespace_of
from kubesim.api.selector_index import SelectorIndex
from kubesim.api.selectors import Selector
from kubesim.apiserver.metadata import stored_object
from kubesim.apiserver.registry import EVENTS
from kubesim.apiserver.requests import Request
from kubesim.cluster.plane.write_order import WriteOrder
from kubesim.types import Object

EventType = Literal["ADDED", "MODIFIED", "DELETED"]
Call = tuple[int, tuple[EventType, Object]]  # the number of a watch, and its event


class _Group:
    """The watches of one resource that have seen the same writes.

    With one apiserver, a resource has one group. With several, a new watch may have read writes that the older ones have not yet received.
    """

    def __init__(self, resource: str, order: WriteOrder | None) -> None:
        self.resource = resource
        self.order = order
        self.expiry_listener: Listener | None = None
        self.index: SelectorIndex[int] = SelectorIndex()  # by a watch's number
        self.numbers_by_key: dict[str, set[int]] = {}  # the watches that select each object

    def calls_of_write(self, request: Request, obj: Object, revision: int) -> Iterator[Call]:
        """Yield the calls for a reported write, after those for the earlier writes that no apiserver has reported."""
        if self.order is not None:
            if self.order.is_late(revision):
                return
            for change in self.order.advance(revision):
                yield from self.calls_of_change(stored_object(change.previous if change.is_delete else change), change.is_delete)
        if request.resource == self.resource:
            yield from self.calls_of_change(obj, is_removal(request, obj, revision))

    def calls_of_change(self, obj: Object, is_removed: bool) -> Iterator[Call]:
        """Record which watches select an object now. Yield their calls, and those of the watches that no longer select it."""
        key = key_of(obj)
        before = self.numbers_by_key.pop(key, set())
        now = set() if is_removed else set(self.index.selecting(namespace_of(obj), labels_of(obj)))
        if now:
            self.numbers_by_key[key] = now
        for number in now:
            yield number, ("MODIFIED" if number in before else "ADDED", obj)
        for number in before - now:
            yield number, ("DELETED", obj)


class Watches:
    """Calls ``enqueue(number, event)`` for the events of each write, in the order of the numbers.

    ``audit`` and ``store`` are as in ``Callbacks``.
    """

    def __init__(self, audit: list[Any], store: RevisionStore | None, enqueue: Callable[..., None]) -> None:
        self._audit = audit
        self._store = store
        self._enqueue = enqueue
        self._groups: list[_Group] = []
        self.by_number: dict[int, _Group] = {}

    def add(self, number: int, resource: str, namespace: str, selector: Selector, present: list[Object], order: WriteOrder | None) -> None:
        """Begin a watch, which selects the objects ``present`` now. ``order`` is needed if there are several apiservers."""
        group = self._group_for(resource, order)
        self.by_number[number] = group
        group.index.set(number, selector, [namespace] if namespace else None)
        for obj in present:
            group.numbers_by_key.setdefault(key_of(obj), set()).add(number)

    def _group_for(self, resource: str, order: WriteOrder | None) -> _Group:
        """Return the group that a new watch can join, or else a new one."""
        for group in self._groups:
            if group.resource == resource and (order is None or order.is_level_with(group.order)):
                return group
        if not self._groups:  # a cluster without watches pays for no hook
            self._audit.append(self._on_write)
        group = _Group(resource, order)
        self._groups.append(group)
        if resource == EVENTS and self._store is not None:
            group.expiry_listener = self._listen_for_expiry(self._store, group)
        return group

    def remove(self, number: int) -> None:
        """End a watch."""
        group = self.by_number.pop(number)
        group.index.remove(number)
        for numbers in group.numbers_by_key.values():
            numbers.discard(number)
        if not group.index.selectors:
            self._groups.remove(group)
            if group.expiry_listener is not None:
                group.expiry_listener.close()
        if not self._groups:
            self._audit.remove(self._on_write)

    def _on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        self._report(call for group in self._groups for call in group.calls_of_write(request, obj, revision))

    def _listen_for_expiry(self, store: RevisionStore, group: _Group) -> Listener:
        """Report each Event that leaves the store. Their expiry is no request, so no audit hook sees it."""

        def on_change() -> None:
            deleted = [change.previous for change in store.changes(store.revision - 1) if change.is_delete]
            events = [record.value for record in deleted if record is not None and record.lease]  # only Events have leases
            self._report(call for event in events for call in group.calls_of_change(event, is_removed=True))
            listener.arm()

        listener = store.on_change(on_change)
        return listener

    def _report(self, calls: Iterable[Call]) -> None:
        for number, event in sorted(calls, key=itemgetter(0)):
            self._enqueue(number, event)
