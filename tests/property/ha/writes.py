"""The rules that each change in etcd must keep, whichever apiserver has made it and by whichever route."""

from kubesim.apiserver.process import ALL_KEYS
from kubesim.kernel.time import SECOND, parse_time

EVENTS = b"/registry/events/"
ELECTION_LEASES = b"/registry/leases/kube-system/"
ADMINISTRATOR = "administrator"  # the holder that an episode writes into a Lease
FIXED_METADATA = ("uid", "name", "namespace", "creationTimestamp")
TERMINAL_PHASES = ("Succeeded", "Failed")


def whole(record):
    """Return all fields of a record, in a form that compares by content."""
    return record.key, record.value, record.create_revision, record.mod_revision, record.version, record.lease


def is_object(record):
    return record is not None and isinstance(record.value, dict) and "metadata" in record.value


def waits_for_finalizers(obj):
    """Whether finalizers forbid an object's removal. A terminating object is exempt: it goes in the write that drops its last one."""
    return bool(obj["metadata"].get("finalizers")) and "deletionTimestamp" not in obj["metadata"]


class CheckedWrites:
    """Follows the changes of a store. ``records`` has all of it by key, and ``failover_count`` says how often a Lease was taken over."""

    def __init__(self, store):
        self.records = {each.key: each for each in store.range(*ALL_KEYS).kvs}
        self.revision = store.revision
        self.failover_count = 0
        self._uids = {each.value["metadata"]["uid"] for each in self.records.values() if is_object(each)}  # of all objects so far

    def read(self, store):
        """Check the store's new changes, and yield each once ``records`` has it. They must not have been compacted."""
        if store.revision > self.revision:
            for change in store.changes(self.revision):
                self._add(change)
                yield change
            self.revision = store.revision

    def _add(self, change):
        old = self.records.get(change.key)
        assert (old and whole(old)) == (change.previous and whole(change.previous)), f"{change.key} has a wrong previous record"
        if change.is_delete:
            assert not (is_object(old) and waits_for_finalizers(old.value)), f"{change.key} went away with its finalizers"
            del self.records[change.key]
            return
        self.records[change.key] = change
        numbers = (change.revision, 1) if old is None else (old.create_revision, old.version + 1)
        assert (change.create_revision, change.version) == numbers, f"{change.key} has a wrong create revision or version"
        assert bool(change.lease) == change.key.startswith(EVENTS), f"{change.key} has the lease {change.lease}; only Events expire"
        if is_object(change):
            self._check_object(change)
            if old is None:
                self._check_creation(change.key, change.value)
            else:
                self._check_update(change.key, old.value, change.value)

    @staticmethod
    def _check_object(change):
        metadata = change.value["metadata"]
        assert change.key.endswith(f"/{metadata['name']}".encode()), f"{change.key} has the name {metadata['name']}"
        assert metadata["resourceVersion"] in ("", str(change.revision)), f"{change.key} has a wrong resourceVersion at {change.revision}"
        assert sum(bool(each.get("controller")) for each in metadata.get("ownerReferences", ())) <= 1, f"{change.key} has two controllers"

    def _check_creation(self, key, new):
        """No apiserver gives a uid to a second object, even after a restart."""
        assert new["metadata"]["uid"] not in self._uids, f"{key} got the uid of an earlier object"
        self._uids.add(new["metadata"]["uid"])

    def _check_update(self, key, old, new):
        """A write from a stale copy would undo what only ever goes one way."""
        before, after = old["metadata"], new["metadata"]
        for name in FIXED_METADATA:
            assert before.get(name) == after.get(name), f"{key} gets another {name}"
        assert "deletionTimestamp" in after or "deletionTimestamp" not in before, f"{key} is no longer deleted"
        if "generation" in before:
            steps = (0, 1) if old.get("spec") == new.get("spec") or new["kind"] == "Pod" else (1,)  # a binding keeps the generation
            assert after["generation"] - before["generation"] in steps, f"{key} goes to generation {after['generation']}"
        if new.get("kind") == "Pod":
            assert old["spec"].get("nodeName") in (None, new["spec"].get("nodeName")), f"{key} is bound twice"
            old_phase, new_phase = old["status"]["phase"], new["status"]["phase"]
            assert old_phase not in TERMINAL_PHASES or new_phase in TERMINAL_PHASES, f"{key} goes from {old_phase} to {new_phase}"
        if key.startswith(ELECTION_LEASES):
            self._check_lease(old["spec"], new["spec"])

    def _check_lease(self, old, new):
        """Only an administrator takes a Lease from its holder before it has expired."""
        holder = old.get("holderIdentity")
        if holder and new.get("holderIdentity", "") not in (holder, ADMINISTRATOR, ""):
            expiry_ns = parse_time(old["renewTime"]) + old["leaseDurationSeconds"] * SECOND
            assert parse_time(new["acquireTime"]) >= expiry_ns, f"the Lease {old} was taken before it expired: {new}"
            self.failover_count += 1
