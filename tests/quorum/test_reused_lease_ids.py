"""An expiry names only a lease's ID, so L3 excuses one that ends the next lease with that ID, and no other."""

import pytest

from kubesim import Quorum
from kubesim.etcd.lease import Leases
from kubesim.etcd.requests import Grant, Revoke
from kubesim.kernel.time import SECOND
from kubesim.quorum import Broken

LEASE_ID = 7


def submit(quorum, request):
    """Send a request to the leader, and do not wait for the response."""
    environment = quorum._environment
    addresses = [address for address in environment.member_addresses if environment.etcd.member(address).is_leader]
    environment.client_host("holder").connect(addresses, 5 * SECOND).submit(request, lambda response, error: None)


def has_lease(quorum):
    return LEASE_ID in quorum._environment.etcd.observer.reference.state.leases


def reuse_id_during_expiry(quorum):
    """Revoke a lease just before its end, and grant its ID again. The leader finds it expired before either is committed."""
    submit(quorum, Grant(2, LEASE_ID))
    quorum.run_for("1850ms")
    for member in quorum.members:
        if member != quorum.leader:
            quorum.pause(member, "700ms")
    for request in (Revoke(LEASE_ID), Grant(60, LEASE_ID)):
        submit(quorum.run_for("50ms"), request)
    quorum.run_for("2s")


@pytest.mark.parametrize("debug", [False, True])
def test_an_expiry_in_flight_may_end_the_next_lease(debug):
    quorum = Quorum(seed=1, debug=debug)
    reuse_id_during_expiry(quorum)
    assert not has_lease(quorum)
    quorum.check()


def test_a_later_lease_with_that_id_must_last_its_ttl(monkeypatch):
    quorum = Quorum(seed=1)
    reuse_id_during_expiry(quorum)
    submit(quorum, Grant(60, LEASE_ID))
    assert has_lease(quorum.run_for("1s"))
    monkeypatch.setattr(Leases, "expired", lambda self, now_ns: list(self.by_id))
    submit(quorum, Grant(2))  # its expiry makes the leader look for expired leases
    with pytest.raises(Broken, match="leases-last-their-ttl"):
        quorum.run_for("5s").check()
