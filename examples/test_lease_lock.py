"""A lock with a lease is not enough: a holder that is paused for longer than the lease goes on as if it still held the lock.

Two workers increment a counter under the lock. Without a fencing token hypothesis finds the lost update, and shrinks it to a few steps.
"""

import time
from contextlib import suppress

import pytest
from hypothesis import settings
from hypothesis.stateful import run_state_machine_as_test

from kubesim.etcd import Key, LeaseNotFound, Put, Unavailable
from kubesim.testing import QuorumMachine


def worker(quorum, fenced):
    """Take the lock, read the counter, work for a second, write the counter, and release the lock."""
    client = quorum.client()
    while True:
        with suppress(Unavailable, LeaseNotFound):
            lease = client.lease(ttl=5)
            if lock := client.txn(Key("lock").version == 0, Put("lock", client.name, lease=lease)):
                count = int(client.get("count").value)
                time.sleep(1)
                token = [Key("lock").create_revision == lock.revision] if fenced else []
                client.txn(token, Put("count", str(count + 1)))
            client.revoke(lease)
        time.sleep(0.7)


class Lock(QuorumMachine):
    """With ``fenced``, a write succeeds only while the lock is the one that the worker has created."""

    fenced = True

    def setup(self):
        """Start the workers."""
        self.quorum.client().put("count", "0")
        for name in ("alice", "bob"):
            self.quorum.spawn(worker, self.quorum, self.fenced, name=name)

    def check_converged(self):
        """Each write has added one."""
        count = self.quorum.client().get("count")
        assert int(count.value) == count.version - 1, "an update was lost"


class UnfencedLock(Lock):
    """The same without the token."""

    fenced = False


TestLock = Lock.TestCase
TestLock.settings = settings(TestLock.settings, max_examples=15)  # hypothesis' default is 100


def test_an_update_is_lost_without_a_fencing_token():
    """Remove ``pytest.raises`` to see the steps."""
    with pytest.raises(AssertionError, match="an update was lost"):
        run_state_machine_as_test(UnfencedLock, settings=settings(TestLock.settings, max_examples=100))
