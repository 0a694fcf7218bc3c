"""The fault ``takeover``: a program is paused until a rival has taken over a key that had a lease, such as a lock.

A plain pause seldom brings that about, since the rival may give up before the lease ends, or be done before the program resumes. So the
rivals are paused too, until the leases have ended. The first to take such a key is paused again, while the program continues.

For example, with a span of 12 s and leases of 9 s:

- 0 s: alice, who holds the lock, is paused for at most 24 s. Her rival bob is paused at his next response.
- 12 s: alice's lease has expired, and bob resumes.
- 13 s: bob takes the lock, and is paused for 3 s. Alice resumes, and acts as if she still held it.
- 16 s: bob resumes, before his own lease expires.
"""

from collections.abc import Callable

from kubesim.etcd.lease import Lease
from kubesim.kernel.time import SECOND
from kubesim.quorum.environment import Environment

PAUSES_PER_TTL = 3  # the new holder is paused for a third of its lease, which therefore lasts


class Takeover:
    """Pauses the program ``host``. The leases end within ``span_ns``, and then the rivals have as long again to take over."""

    def __init__(self, environment: Environment, pause: Callable[[str, int], int], host: str, span_ns: int) -> None:
        self._environment = environment
        self._pause = pause
        self._expiry_ns = environment.kernel.now_ns + span_ns
        self._old_leases = self._leases_by_lock()
        takeover_ns_max = span_ns  # after the expiry
        host_pause_ns_max = span_ns + takeover_ns_max
        self._holder_pause_ns_max = span_ns // PAUSES_PER_TTL
        self._fault_number = self._pause(host, host_pause_ns_max)
        self._host = host
        self.end_ns = self._expiry_ns + takeover_ns_max + self._holder_pause_ns_max  # at the latest

    @property
    def is_waiting(self) -> bool:
        """Whether the program is still paused."""
        return self._fault_number in self._environment.faults.active()

    def is_rival(self, host: str) -> bool:
        """Whether a host runs another program, for which the paused one waits."""
        return self.is_waiting and host != self._host and self._environment.client_hosts[host].program is not None

    def on_response(self, rival: str) -> None:
        """Handle a rival that is about to get a response: pause it while the old leases last, and again once a lock has a new lease."""
        if not self.is_waiting:
            return
        left_ns = self._expiry_ns - self._environment.kernel.now_ns
        if left_ns > 0:
            self._pause(rival, left_ns)
            return
        taken = [lease for lock, lease in self._leases_by_lock().items() if self._old_leases.get(lock, lease).lease_id != lease.lease_id]
        if taken:
            self._pause(rival, min(taken[0].ttl_seconds * SECOND // PAUSES_PER_TTL, self._holder_pause_ns_max))
            self._environment.faults.end(self._fault_number)

    def _leases_by_lock(self) -> dict[bytes, Lease]:
        """Return the lease of each lock's holder. Any key with a lease counts as a lock."""
        state = self._environment.newest_member().state
        records = state.store.range(b"\0", b"\0").kvs  # in etcd, this range means all keys
        leases: dict[bytes, Lease] = {}
        for record in sorted(records, key=lambda each: each.create_revision):
            if record.lease in state.leases.by_id:
                # In etcd's own locks and elections, each contender's key ends with its lease, and the oldest key holds the lock.
                lock = record.key.removesuffix(b"%x" % record.lease)
                leases.setdefault(lock, state.leases.by_id[record.lease])
        return leases
