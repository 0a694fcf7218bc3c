"""What etcd has committed. The clients' responses and watch events are judged against it."""

from bisect import bisect_right
from typing import NamedTuple

from kubesim.apiserver.process import ALL_KEYS
from kubesim.kernel.time import SECOND, parse_time

CONFIG_MAPS = b"/registry/configmaps/default/"
ELECTION_LEASES = b"/registry/leases/kube-system/"
ADMINISTRATOR = "administrator"  # the holder that an episode writes into a Lease
TIERS = ("x", "y")


class Version(NamedTuple):
    """One version of a ConfigMap. Each write of its data has a ``token`` of its own, whereas the label ``tier`` has only two values."""

    name: str
    revision: int
    token: str
    tier: str


def version_of(obj, revision=None):
    metadata = obj["metadata"]
    return Version(metadata["name"], revision or int(metadata["resourceVersion"]), obj["data"]["token"], metadata["labels"]["tier"])


class Change(NamedTuple):
    revision: int
    old: Version | None
    new: Version | None


class History:
    def __init__(self, plane, reached):
        self.plane = plane
        self.reached = reached
        self.revision = plane.store.revision  # how far etcd's log has been read
        self.answered_revision = 0  # the highest revision that any client has been told
        self.changes = []
        self.records = {each.key: each for each in plane.store.range(*ALL_KEYS).kvs}  # all of etcd at ``revision``
        self.registry = plane.apiserver.registry
        self.observers = []  # each is called with every change of etcd, in order
        self.uids = {each.value["metadata"]["uid"] for each in self.records.values()}  # of all objects that have been created
        self.states = [{}]  # the ConfigMaps by name: at first, and after each change

    def read(self):
        store = self.plane.store
        if store.revision <= self.revision:
            return
        for change in store.changes(self.revision):
            self.records[change.key] = change
            if change.is_delete:
                del self.records[change.key]
            for observe in self.observers:
                observe(change)
            self._check_uid(change)
            if change.key.startswith(CONFIG_MAPS):
                self._add(change)
            elif change.key.startswith(ELECTION_LEASES) and change.previous and change.value:
                self._check_lease(change.previous.value["spec"], change.value["spec"])
        self.revision = store.revision

    def peek(self, resource, namespace, name):
        record = self.records.get(self.registry.by_name[resource].key(namespace, name))
        return record and record.value

    def peek_all(self, resource):
        start, end = self.registry.by_name[resource].whole_range
        return [record.value for key, record in self.records.items() if start <= key < end]

    def _add(self, change):
        name = change.key.removeprefix(CONFIG_MAPS).decode()
        state = dict(self.states[-1])
        old = state.pop(name, None)
        if not change.is_delete:
            state[name] = version_of(change.value, change.revision)
        self.changes.append(Change(change.revision, old, state.get(name)))
        self.states.append(state)

    def _check_uid(self, change):
        """An object keeps its uid, and no apiserver gives that uid to another, even after a restart."""
        if change.is_delete or "metadata" not in change.value:
            return
        uid = change.value["metadata"]["uid"]
        if change.previous is None:
            assert uid not in self.uids, f"{change.key} got the uid of an earlier object"
            self.uids.add(uid)
        else:
            assert uid == change.previous.value["metadata"]["uid"]

    def _check_lease(self, old, new):
        """Only an administrator takes a Lease from its holder before it has expired."""
        holder = old.get("holderIdentity")
        if holder and new.get("holderIdentity", "") not in (holder, ADMINISTRATOR, ""):
            expiry_ns = parse_time(old["renewTime"]) + old["leaseDurationSeconds"] * SECOND
            assert parse_time(new["acquireTime"]) >= expiry_ns, f"the Lease {old} was taken before it expired: {new}"
            self.reached.add("failover")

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
