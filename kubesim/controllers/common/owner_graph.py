"""The garbage collector's dependency graph: dependents by owner uid, updated incrementally from all resources' events.

It holds only objects with owner references. While it handles an informer event, the graph collects in ``affected_keys`` the keys that the
garbage collector must enqueue. If there are any, it sets the OWNER_GRAPH bit in ``informer.changed``, which makes the informer call the
collector's handler for the same event. There are two forms of key:

- "delete <resource> <key>" checks whether to delete an object.
- "orphan <resource> <key>" orphans its dependents.

Upstream: pkg/controller/garbagecollector/{graph,graph_builder}.go. Unlike this graph, upstream's has a node for every object,
and virtual nodes for owners that it has not seen.
"""

from __future__ import annotations  # avoids evaluating and storing annotations for every closure

from collections.abc import Sequence
from functools import lru_cache, partial

from kubesim.api.kinds import kinds_of
from kubesim.api.memo import RELEASES_CACHED
from kubesim.api.meta import finalizers_of, is_terminating, owner_references_of
from kubesim.api.release import Release
from kubesim.client.informer import Informer, KeyedHandler, reads_fields
from kubesim.controllers.manager.discovery import DEFINITIONS, Discovery, Types, find_owner_kind
from kubesim.controllers.manager.view import OWNER_GRAPH, Caches
from kubesim.types import Object

FOREGROUND, ORPHAN = "foregroundDeletion", "orphan"
IGNORED = frozenset(("events",))

Location = tuple[str, str]  # resource, key


@lru_cache(RELEASES_CACHED)
def watched_resources(release: Release) -> tuple[str, ...]:
    """Every resource whose objects may have owners, sorted."""
    return tuple(sorted(kind.resource for kind in kinds_of(release) if kind.resource not in IGNORED))


def has_finalizer(obj: Object, finalizer: str) -> bool:
    return finalizer in finalizers_of(obj)


def is_waiting_for_dependents(obj: Object) -> bool:
    """Whether the object is being deleted in the foreground."""
    return is_terminating(obj) and has_finalizer(obj, FOREGROUND)


class OwnerGraph:
    """An index over the informer caches. ``dependents[owner uid]`` maps each dependent's (resource, key) to its blockOwnerDeletion."""

    def __init__(self, caches: Caches) -> None:
        self.dependents: dict[str, dict[Location, bool]] = {}
        self.affected_keys: list[str] = []
        # A cache for ``_is_live_owner``: owner uid -> the last (reference, namespace) that resolved to it, until the owner's deletion.
        self._live_owners: dict[str, tuple[Object, str]] = {}
        # By uid, the custom resources that are gone and still have dependents, each with the types that its CRD served at the time.
        self._deleted_owners: dict[str, Types] = {}
        self._waiting_owners: dict[str, Location] = {}  # by uid: the objects in foreground deletion
        self._owners_of_unknown_kind: dict[str, list[Object]] = {}  # by uid: the references whose type no CRD in the cache serves
        self._caches = caches
        self._discovery = caches.derived(Discovery)  # maps an apiVersion and a kind to their resource
        caches.when_needed(watched_resources(caches.release), self._add_handler)  # a handler is added when its informer is set up
        self._discovery.on_new.append(self._watch)  # also watch the resources of CRDs that are installed later

    def _watch(self, resource: str) -> None:
        self._caches.when_needed((resource,), self._add_handler)

    def _add_handler(self, informer: Informer) -> None:
        informer.add_keyed_handler(self._make_handler(informer.resource, informer))
        if informer.resource == DEFINITIONS:
            informer.add_keyed_handler(partial(self._on_definition_changed, informer))

    def _on_definition_changed(self, informer: Informer, key: str, old: Object | None, new: Object | None) -> None:
        """Enqueue the dependents whose owners' kind has become known. A new controller manager may list them before the CRDs."""
        unknown = self._owners_of_unknown_kind
        find = partial(find_owner_kind, self._discovery.types)
        resolved_uids = [uid for uid, references in unknown.items() if any(map(find, references))]
        if not resolved_uids:
            return
        if not informer.changed & OWNER_GRAPH:  # the keys are those of an earlier event
            self.affected_keys = []
        for uid in resolved_uids:
            del unknown[uid]  # ``owner_of`` notes again those references that remain unknown
            self.affected_keys += [f"delete {resource} {dependent}" for resource, dependent in self.dependents[uid]]
        informer.changed |= OWNER_GRAPH

    def owner_of(self, reference: Object, namespace: str) -> Location | None:
        """Resolve an owner reference to (resource, key). A namespaced owner is in the dependent's namespace.

        None for a namespaced owner of a cluster-scoped dependent. Also None for a group, version or kind that is not served, whatever
        the uid; the dependent is then enqueued once a CRD serves it.
        """
        uid = reference["uid"]
        kind = find_owner_kind(self._discovery.types, reference)
        if kind is None and uid in self._deleted_owners:  # the CRD may have gone with its objects
            kind = find_owner_kind(self._deleted_owners[uid], reference)
        if kind is None:
            unknown = self._owners_of_unknown_kind.setdefault(uid, [])
            if reference not in unknown:
                unknown.append(reference)
            return None
        if kind.namespaced and not namespace:
            return None
        key = f"{namespace}/{reference['name']}" if kind.namespaced else reference["name"]
        return kind.resource, key

    def is_blocked(self, uid: str) -> bool:
        """Whether a dependent blocks the foreground deletion of the owner with this uid."""
        return any(self.dependents.get(uid, {}).values())

    def _make_handler(self, resource: str, informer: Informer) -> KeyedHandler:
        @reads_fields("metadata.ownerReferences", "metadata.deletionTimestamp", "metadata.finalizers")
        def on_change(key: str, old: Object | None, new: Object | None) -> None:
            if self.affected_keys:
                self.affected_keys = []
            if old is None or new is None or old["metadata"].get("ownerReferences") is not new["metadata"].get("ownerReferences"):
                self._update_edges(resource, key, old, new)
            if new is None:
                self._on_deleted(resource, key, old)
            elif "finalizers" in new["metadata"] and is_terminating(new):
                self._live_owners.pop(new["metadata"]["uid"], None)
                self._on_deletion_started(resource, key, old, new)
            if self.affected_keys:
                informer.changed |= OWNER_GRAPH

        return on_change

    def _update_edges(self, resource: str, key: str, old: Object | None, new: Object | None) -> None:
        """Update the graph after an object's owner references changed."""
        before: Sequence[Object] = owner_references_of(old) if old is not None else ()
        after: Sequence[Object] = owner_references_of(new) if new is not None else ()
        if not before and not after:
            return
        dependent = (resource, key)
        namespace = key.partition("/")[0] if "/" in key else ""
        current_uids = {reference["uid"] for reference in after} if before else ()
        for reference in before:
            uid = reference["uid"]
            if uid not in current_uids:
                self._remove_edge(uid, dependent)
                if reference.get("blockOwnerDeletion"):
                    self._enqueue_waiting_owner(reference)
        needs_check = False  # whether some owner is missing from the cache or is in foreground deletion
        for reference in after:
            uid = reference["uid"]
            blocks = bool(reference.get("blockOwnerDeletion"))
            owner_dependents = self.dependents.setdefault(uid, {})
            if owner_dependents.get(dependent) and not blocks:
                self._enqueue_waiting_owner(reference)
            owner_dependents[dependent] = blocks
            if self._live_owners.get(uid) != (reference, namespace) and not self._is_live_owner(reference, namespace):
                needs_check = True
        if new is not None and (needs_check or len(before) > len(after)):
            self.affected_keys.append(f"delete {resource} {key}")

    def _is_live_owner(self, reference: Object, namespace: str) -> bool:
        """Whether the owner is in the cache and is not being deleted in the foreground ("solid" in upstream's classifyReferences)."""
        location = self.owner_of(reference, namespace)
        if location is None:
            return True  # an unresolvable reference gives the collector no work
        owner = self._caches.get(*location)
        if owner is None or owner["metadata"]["uid"] != reference["uid"] or is_waiting_for_dependents(owner):
            return False
        self._live_owners[reference["uid"]] = (reference, namespace)
        return True

    def _remove_edge(self, uid: str, dependent: Location) -> None:
        owner_dependents = self.dependents.get(uid)
        if owner_dependents is not None:
            owner_dependents.pop(dependent, None)
            if not owner_dependents:
                del self.dependents[uid]
                self._deleted_owners.pop(uid, None)
                self._owners_of_unknown_kind.pop(uid, None)

    def _enqueue_waiting_owner(self, reference: Object) -> None:
        """Enqueue an owner in foreground deletion after a dependent has stopped blocking it."""
        location = self._waiting_owners.get(reference["uid"])  # a reference blocks by its uid, even from another namespace
        owner = self._caches.get(*location) if location is not None else None
        if location is not None and owner is not None and owner["metadata"]["uid"] == reference["uid"] and is_waiting_for_dependents(owner):
            owner_resource, owner_key = location
            self.affected_keys.append(f"delete {owner_resource} {owner_key}")

    def _on_deleted(self, resource: str, key: str, old: Object | None) -> None:
        """Enqueue the dependents of a deleted object."""
        if old is not None:
            self._live_owners.pop(old["metadata"]["uid"], None)
            self._waiting_owners.pop(old["metadata"]["uid"], None)
            if old["metadata"]["uid"] in self.dependents and resource in self._discovery.last_custom_types:
                self._deleted_owners[old["metadata"]["uid"]] = self._discovery.last_custom_types[resource]
            for dependent_resource, dependent in self.dependents.get(old["metadata"]["uid"], ()):
                self.affected_keys.append(f"delete {dependent_resource} {dependent}")

    def _on_deletion_started(self, resource: str, key: str, old: Object | None, new: Object) -> None:
        """Enqueue the work for an object whose foreground or orphan deletion has just begun."""
        before = old if old is not None and is_terminating(old) else None
        if has_finalizer(new, FOREGROUND) and (before is None or not has_finalizer(before, FOREGROUND)):
            self._waiting_owners[new["metadata"]["uid"]] = (resource, key)
            self.affected_keys.append(f"delete {resource} {key}")
            for dependent_resource, dependent in self.dependents.get(new["metadata"]["uid"], ()):
                self.affected_keys.append(f"delete {dependent_resource} {dependent}")
        if has_finalizer(new, ORPHAN) and (before is None or not has_finalizer(before, ORPHAN)):
            self.affected_keys.append(f"orphan {resource} {key}")
