"""The clients that run beside the faults of test_quorum_machine.py. ``Quorum.spawn`` makes their sleeps virtual."""

import time
from contextlib import suppress
from itertools import count

from kubesim.etcd import Compacted, Delete, EtcdError, Key, LeaseNotFound, Put, Range, Unavailable

VOTERS_MIN, VOTERS_MAX = 3, 5


def keep_writing(quorum):
    """Use puts, leases, reads and transactions. Each call is recorded for ``Quorum.check``."""
    client = quorum.client(timeout="3s")
    for number in count():
        value = f"{client.name} {number}"
        with suppress(Unavailable, LeaseNotFound):
            client.put(f"key/{number % 2}", value)
            found = client.get("key/0")
            is_unchanged = Key("key/0").mod_revision == (found.mod_revision if found else 0)
            client.txn(is_unchanged, [Delete("key/0"), Put("key/2", value)], Range(prefix="key/"))
            if number % 3 == 0:
                lease = client.lease(2)
                client.put("key/3", value, lease=lease)
                client.put("key/4", value, lease=lease)
        time.sleep(1.9)


def mirror_keys(quorum, keys):
    """Keep a copy of the keys by list and watch."""
    client = quorum.client(timeout="3s")
    while True:
        with suppress(Unavailable, Compacted):
            listed = client.range(prefix="key/")
            keys.clear()
            keys.update((each.key, each.value) for each in listed)
            for change in client.watch(prefix="key/", revision=listed.revision + 1):
                if change.is_delete:
                    del keys[change.key]
                else:
                    keys[change.key] = change.value
        time.sleep(0.5)


def run_later(delay_seconds, interlude, quorum):
    """An *interlude* is a few requests that meet the outage of a scene. Any of them may be refused."""
    time.sleep(delay_seconds)
    with suppress(EtcdError, Unavailable, Compacted):
        interlude(quorum)


def learners_of(quorum):
    return [each for each in quorum.members if quorum.status(each).is_learner]


def add_a_learner(quorum):
    if not learners_of(quorum):
        quorum.add_member(learner=True)


def add_a_voter(quorum):
    if len(quorum.members) - len(learners_of(quorum)) < VOTERS_MAX:
        add_a_learner(quorum)
        time.sleep(0.03)  # it must have caught up
        for learner in learners_of(quorum):
            quorum.promote(learner)


def remove_the_newest_member(quorum):
    if len(quorum.members) > VOTERS_MIN:
        quorum.remove_member(quorum.members[-1])


def remove_the_leader(quorum):
    if len(quorum.members) - len(learners_of(quorum)) > VOTERS_MIN and quorum.leader:
        quorum.remove_member(quorum.leader)


def move_the_leader(quorum):
    quorum.move_leader(quorum.members[0])


def revoke_a_lease_and_compact(quorum):
    client = quorum.client(timeout="1s")
    lease = client.lease(60)
    client.put("key/leased", "", lease=lease)
    client.revoke(lease)
    client.compact(client.revision)


INTERLUDES = (
    add_a_voter,
    remove_the_newest_member,
    add_a_learner,
    revoke_a_lease_and_compact,
    add_a_voter,
    remove_the_leader,
    move_the_leader,
)
