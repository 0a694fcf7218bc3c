"""The MVCC store equals a plain model, a list of all changes, after every step of a random history.

- Each write, or each transaction that writes, adds one revision. A conditional write happens only at the key's mod revision.
- A read at any revision gives the keys of that time, in order, with their versions and leases. Its count ignores its limit.
- The log has every committed change, with the record that it replaced. A limit never splits a revision.
- Following the records of a range's keys gives the same changes as the log. It gives up only beyond its number of steps.
- A compaction, whole or in slices, refuses older revisions, changes no other answer, and frees the older values.
- A listener is called once when a revision is committed, and not after it is closed.
- A store that is loaded from a dump, or that replicates the log, equals the original.
- The store keeps its own invariants (``RevisionStore.check``).
- The histories reach each path of a range (``RevisionStore.read_counts``).

The folder ``etcd/`` has the properties of the key index, transactions, leases and watches.
"""

from functools import partial
from random import Random
from weakref import WeakSet

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from kubesim._core.store.records import LazyValue
from kubesim._core.store.revision_store import Compacted, FutureRevision, RevisionStore
from tests.etcd.plain_store import PlainStore, covers, plain
from tests.property.etcd.store_inputs import AGES, KEYS, LEASES, OFFSETS, RANGE_ENDS, long_history, queue_history
from tests.property.seeded import check_steps, for_seeds


class StoreMachine(RuleBasedStateMachine):
    """Each rule makes one call on the store and on the model, and compares the results.

    An absolute revision would seldom hit a boundary. So rules draw an ``age``, which counts back from the newest revision, and is -1 for
    the future. ``plain`` turns a record of the store into one of the model.
    """

    def __init__(self):
        super().__init__()
        self.store = RevisionStore()
        self.model = PlainStore()
        self.replica = RevisionStore()
        self.unfreed_values = WeakSet()
        self.value_count = 0
        self.is_compacting = False  # whether a compaction in slices has records left to free
        self.listener = self.store.on_change(self.count_notification)
        self.notification_count = 0
        self.armed_at_revision = 1
        self.reached = set()  # the paths of ``changes_by_key``

    @invariant()
    def store_equals_model(self):
        assert self.store.revision == self.model.revision
        assert self.store.compact_revision == self.model.compact_revision
        assert len(self.store) == len(self.model.state())
        if not self.is_compacting:
            self.store.check()
            uncommitted = self.model.open or []
            needed_values = {change.value for change in self.model.dump() + uncommitted}
            assert set(self.unfreed_values) <= needed_values

    # -- writes

    @rule(key=KEYS, lease=LEASES)
    def put(self, key, lease):
        value = self.new_value()
        assert self.store.put(key, value, lease) == self.model.put(key, float(value), lease)

    @rule(key=KEYS, offset=OFFSETS, lease=LEASES)
    def put_if(self, key, offset, lease):
        revision = self.revision_near_last_change(key, offset)
        value = self.new_value()
        assert self.store.put_if(key, value, revision, lease) == self.model.put_if(key, float(value), revision, lease)

    @rule(prefix=KEYS, count=st.integers(1, 300), lease=LEASES)
    def put_many(self, prefix, count, lease):
        """Single puts would never fill a leaf of the key index, so that it splits."""
        for number in range(count):
            key = prefix + b"%03d" % (number * 7919 % 1000)  # the prime scatters the keys
            assert self.store.put(key, number, lease) == self.model.put(key, number, lease)

    @rule(key=KEYS)
    def delete(self, key):
        revision = self.revision_near_last_change(key, offset=0)
        assert self.store.delete(key) == self.model.delete_if(key, revision)

    @rule(key=KEYS, offset=OFFSETS)
    def delete_if(self, key, offset):
        revision = self.revision_near_last_change(key, offset)
        assert self.store.delete_if(key, revision) == self.model.delete_if(key, revision)

    @rule(key=KEYS, range_end=RANGE_ENDS)
    def delete_range(self, key, range_end):
        revision, deleted_records = self.model.delete_range(key, range_end)
        result = self.store.delete_range(key, range_end)
        assert result.revision == revision
        assert result.deleted == len(deleted_records)
        assert plain_list(result.previous) == deleted_records

    @rule()
    def begin(self):
        if self.is_in_transaction():
            assert_refused_in_transaction(self.store.begin)
        else:
            self.model.begin()
            self.store.begin()

    @rule()
    def commit(self):
        if self.is_in_transaction():
            assert self.store.commit() == self.model.commit()
        else:
            with pytest.raises(ValueError, match="no transaction is open"):
                self.store.commit()

    # -- reads

    @rule(key=KEYS, age=AGES)
    def get(self, key, age):
        revision = max(self.model.revision - age, 0)
        try:
            self.model.readable(revision)
        except (Compacted, FutureRevision) as error:
            assert_same_error(error, self.store.get, key, revision)
            return
        assert plain(self.store.get(key, revision)) == self.model.state(revision).get(key)

    @rule(key=KEYS, range_end=RANGE_ENDS, age=AGES, limit=st.integers(-1, 5), near_compaction=st.booleans())
    def range(self, key, range_end, age, limit, near_compaction):
        revision = self.model.revision - age
        if near_compaction:  # the other boundary of the readable revisions
            revision = self.model.compact_revision + age - 1
        query = (key, range_end, revision, limit)
        try:
            records, count, has_more = self.model.range(*query)
        except (Compacted, FutureRevision) as error:
            assert_same_error(error, self.store.range, *query)
            return
        result = self.store.range(*query)
        assert plain_list(result.kvs) == records
        assert result.count == count
        assert result.more == has_more
        # A transaction that has written already reads at the revision that it will commit.
        assert result.revision == self.model.revision + (1 if self.model.open else 0)
        counted = self.store.range(*query, count_only=True)
        assert (counted.kvs, counted.count, counted.more) == ([], count, False)

    @rule(lease=LEASES, others=st.lists(KEYS, max_size=3))
    def keys_with_lease(self, lease, others):
        lease_by_key = {key: record.lease for key, record in self.model.state().items()}
        keys = [*others, *lease_by_key]
        assert self.store.keys_with_lease(keys, lease) == [key for key in keys if lease_by_key.get(key) == lease]

    @rule(age=AGES, limit=st.integers(0, 5))
    def changes(self, age, limit):
        after = self.model.revision - age
        try:
            expected = self.model.changes(after)
        except Compacted as error:
            assert_same_error(error, self.store.changes, after)
            return
        changes = self.store.changes(after)
        assert plain_list(changes) == expected
        if not self.is_compacting:  # until then, the store may have a replaced record that the model has dropped
            assert [plain(change.previous) for change in changes] == [self.model.previous(change) for change in expected]
        # A limit never splits a revision, so the one in which it falls comes whole.
        is_limited = 0 < limit <= len(expected)
        last_revision = expected[limit - 1].revision if is_limited else self.model.revision
        assert self.store.changes(after, limit) == [change for change in changes if change.revision <= last_revision]

    @rule(key=KEYS, range_end=RANGE_ENDS, age=AGES, steps_max=st.sampled_from([1, 5, 10_000]), near_compaction=st.booleans())
    def changes_by_key(self, key, range_end, age, steps_max, near_compaction):
        range_end = range_end or key + b"\0"
        after = self.model.compact_revision + age - 1 if near_compaction else self.model.revision - age
        try:
            expected = [change for change in self.model.changes(after) if covers(key, range_end, change.key)]
        except Compacted as error:
            assert_same_error(error, self.store.changes_by_key, key, range_end, after, steps_max)
            return
        changes = self.store.changes_by_key(key, range_end, after, steps_max)
        if changes is None:
            key_count = sum(covers(key, range_end, each) for each in self.model.newest)
            assert key_count + len(expected) + len(self.model.open or []) > steps_max
            self.reached.add("gives up")
        else:
            assert plain_list(changes) == expected
            if expected:
                self.reached.add("at the compaction" if expected[0].revision == self.model.compact_revision else "follows keys")

    @rule()
    def listen(self):
        """Act as a watcher: it is notified once of any number of revisions, reads them, and arms its listener again."""
        has_new_revisions = self.model.revision > self.armed_at_revision
        assert self.notification_count == (1 if has_new_revisions else 0)
        try:
            expected = self.model.changes(self.armed_at_revision)
        except Compacted as error:
            assert_same_error(error, self.store.changes, self.armed_at_revision)
        else:
            assert plain_list(self.store.changes(self.armed_at_revision)) == expected
        self.armed_at_revision = self.model.revision
        self.notification_count = 0
        self.listener.arm()

    # -- compaction and copies

    @rule(age=AGES, in_slices=st.booleans())
    def compact(self, age, in_slices):
        revision = self.model.revision - age
        compact = self.store.mark_compacted if in_slices else self.store.compact
        self.replicate()  # afterwards, the log may lack what the replica needs
        if self.is_in_transaction():
            assert_refused_in_transaction(compact, revision)
            return
        try:
            self.model.compact(revision)
        except (Compacted, FutureRevision) as error:
            assert_same_error(error, compact, revision)
            return
        compact(revision)
        self.replica.compact(revision)
        self.is_compacting = in_slices

    @rule(count=st.integers(1, 5))
    def trim(self, count):
        """Free one slice of the compacted records."""
        self.is_compacting = self.store.trim(self.store.compact_revision, count)

    @rule()
    def replicate(self):
        self.replica.replicate(self.store.changes(self.replica.revision))
        assert self.replica.revision == self.model.revision
        assert plain_list(self.replica.dump()) == self.model.dump()

    @rule()
    def dump_and_load(self):
        """Replace the store with one that is loaded from its dump, so that all later rules test the copy."""
        if self.is_in_transaction():
            assert_refused_in_transaction(self.store.dump)
            return
        assert plain_list(self.store.dump()) == self.model.dump()
        self.listen()
        copy = RevisionStore()
        early_listener = copy.on_change(lambda: None)
        copy.load(self.store.dump(), self.store.revision, self.store.compact_revision)
        assert not early_listener.is_armed, "a load must notify the listeners"

        self.listener.close()
        self.listener.arm()
        self.store.put(b"unheard", None)
        assert self.notification_count == 0, "a closed listener must not be notified"

        self.store = copy
        self.unfreed_values.clear()  # the traceback of a refusal may keep the old store alive
        self.is_compacting = False
        self.listener = copy.on_change(self.count_notification)

    # -- helpers

    def count_notification(self):
        self.notification_count += 1

    def is_in_transaction(self):
        return self.model.open is not None

    def new_value(self):
        """The model gets only an equal float, so this object lives exactly as long as a store keeps it."""
        self.value_count += 1
        value = Value(self.value_count)
        self.unfreed_values.add(value)
        return value

    def revision_near_last_change(self, key, offset):
        """Return the condition of a write. Without an offset it is 0, which asks that the key does not exist."""
        if offset is None:
            return 0
        last_change = self.model.newest.get(key)
        return (last_change.revision if last_change else 0) + offset


TestStore = StoreMachine.TestCase
TestStore.settings = settings(max_examples=settings().max_examples // 4, stateful_step_count=40)


@for_seeds(80)
def test_the_same_holds_in_long_histories_of_few_keys(seed):
    """A seed draws ten times as many steps as hypothesis does in the same time."""
    check_steps(run_calls, long_history(StoreMachine, seed))


@for_seeds(3)
def test_the_same_holds_among_leaves_of_deleted_keys(seed):
    """Each such history reaches every path of a range and of ``changes_by_key``."""
    machines = []
    check_steps(lambda calls: machines.append(run_calls(calls)), queue_history(seed))
    [machine] = machines
    assert [path for path, count in machine.store.read_counts.items() if not count] == []
    assert machine.reached == {"follows keys", "gives up", "at the compaction"}


def run_calls(calls):
    machine = StoreMachine()
    for call in calls:
        getattr(machine, call.rule)(**call.arguments)
        machine.store_equals_model()
    return machine


@for_seeds(15)
def test_a_write_calls_the_armed_listeners_that_want_its_value(seed):
    """A listener can skip the values that are built only when read, such as Events. It then stays armed."""
    rng = Random(seed)
    store = RevisionStore()
    called = []
    listeners = [store.on_change(partial(called.append, number)) for number in range(3)]
    armed = {0, 1, 2}
    for _ in range(30):
        number = rng.randrange(3)
        listeners[number].skips_lazy_values = rng.random() < 0.5
        listeners[number].arm()
        armed.add(number)

        is_lazy = rng.random() < 0.5
        skipping = {each for each in armed if is_lazy and listeners[each].skips_lazy_values}
        called.clear()
        store.put(b"a", LazyValue() if is_lazy else b"")
        assert sorted(called) == sorted(armed - skipping)
        armed = skipping


class Value(float):
    """A float that allows weak references."""


def plain_list(records):
    return [plain(record) for record in records]


def assert_same_error(expected, method, *arguments):
    with pytest.raises(type(expected)) as caught:
        method(*arguments)
    assert vars(caught.value) == vars(expected)


def assert_refused_in_transaction(method, *arguments):
    with pytest.raises(ValueError, match="a transaction is open"):
        method(*arguments)
