"""What etcd has committed. The clients' responses and watch events are judged against it."""

import json
from bisect import bisect_right
from typing import NamedTuple

from tests.property.ha.writes import CheckedWrites

CONFIG_MAPS = b"/registry/configmaps/default/"
TIERS = ("x", "y")


class Version(NamedTuple):
    """One version of a ConfigMap. Each write of its data has a ``token`` of its own, whereas the label ``tier`` has only two values."""

    name: str
    revision: int
    token: str
    tier: str
    content: str  # all of the object but its resourceVersion, as JSON


def version_of(obj, revision=None):
    metadata = obj["metadata"]
    content = json.dumps({**obj, "metadata": {**metadata, "resourceVersion": None}}, sort_keys=True)
    return Version(
        metadata["name"], revision or int(metadata["resourceVersion"]), obj["data"]["token"], metadata["labels"]["tier"], content
    )


class Change(NamedTuple):
    revision: int
    old: Version | None
    new: Version | None


class History:
    def __init__(self, plane, reached):
        self.plane = plane
        self.reached = reached
        self.writes = CheckedWrites(plane.store)
        self.answered_revision = 0  # the highest revision that any client has been told
        self.changes = []
        self.records = self.writes.records  # all of etcd at ``revision``
        self.registry = plane.apiserver.registry
        self.observers = []  # each is called with every change of etcd, in order
        self.states = [{}]  # the ConfigMaps by name: at first, and after each change

    @property
    def revision(self):
        """How far etcd's log has been read."""
        return self.writes.revision

    def read(self):
        for change in self.writes.read(self.plane.store):
            for observe in self.observers:
                observe(change)
            if change.key.startswith(CONFIG_MAPS):
                self._add(change)
        if self.writes.failover_count:
            self.reached.add("failover")

    def peek(self, resource, namespace, name):
        record = self.records.get(self.registry.by_name[resource].key(namespace, name))
        return record and record.value

    def peek_all(self, resource):
        start, end = self.registry.by_name[resource].whole_range
        return [record.value for key, record in self.records.items() if start <= key < end]

    def as_served(self, resource):
        """Return the objects with the revisions of their records as their resourceVersions."""
        start, end = self.registry.by_name[resource].whole_range
        records = [record for key, record in self.records.items() if start <= key < end]
        return [each.value | {"metadata": each.value["metadata"] | {"resourceVersion": str(each.mod_revision)}} for each in records]

    def _add(self, change):
        name = change.key.removeprefix(CONFIG_MAPS).decode()
        state = dict(self.states[-1])
        old = state.pop(name, None)
        if not change.is_delete:
            state[name] = version_of(change.value, change.revision)
        self.changes.append(Change(change.revision, old, state.get(name)))
        self.states.append(state)

    def _count_until(self, revision):
        return bisect_right(self.changes, revision, key=lambda change: change.revision)

    def state_at(self, revision):
        return self.states[self._count_until(revision)]

    def changes_after(self, revision):
        return self.changes[self._count_until(revision) :]

    def versions_since(self, revision, name):
        """Return the versions that a ConfigMap has had at ``revision`` or later. None stands for its absence."""
        return {state.get(name) for state in self.states[self._count_until(revision) :]}

    def note_answer(self, revision):
        self.answered_revision = max(self.answered_revision, revision)
