"""A single etcd member without Raft or a network. Requests are executed at once, and leases expire on the simulation kernel's clock.

``LocalEtcd`` executes requests: it supplies the time, chooses lease IDs and revokes expired leases. One timer, set to the earliest
deadline, serves all leases. It is a background timer (``PRIORITY_BACKGROUND``), so a lease does not keep a cluster from being idle.
"""

from typing import Any

from kubesim._core.kernel.event_queue import PRIORITY_BACKGROUND, TIME_NS_MAX
from kubesim._core.store.revision_store import RevisionStore
from kubesim.etcd.lease import Leases
from kubesim.etcd.requests import AnyRequest, Grant, named, put_if
from kubesim.etcd.state import State
from kubesim.etcd.watch import WatchHub
from kubesim.kernel.loop import Kernel

LEASE_ID_MAX = (1 << 63) - 1


class LocalEtcd:
    """An etcd of one member on a kernel.

    >>> etcd = LocalEtcd(Kernel())
    >>> etcd.execute(("put_if", b"/registry/a", {"n": 1}, 0))
    2
    >>> etcd.execute(("get", b"/registry/a")).value
    {'n': 1}
    """

    def __init__(self, kernel: Kernel, name: str = "etcd") -> None:
        self._kernel = kernel
        self._state = State()
        self._lease_ids = kernel.rng(f"{name}/lease")
        self._watches = WatchHub(kernel, self._state.store)
        self._put_if = self._state.store.put_if
        self._expiry_handle = 0
        self._expiry_ns: int | None = None

    @property
    def store(self) -> RevisionStore:
        """The underlying multi-version key-value store, for direct reads and for following its changes."""
        return self._state.store

    @property
    def state(self) -> State:
        """The store and its leases, against which requests are executed."""
        return self._state

    @property
    def leases(self) -> Leases:
        """The leases. Use them only for reading, and change them through ``execute``."""
        return self._state.leases

    @property
    def watches(self) -> WatchHub:
        """The watches: ``etcd.watches.watch(key, range_end, start_revision, on_ready)``."""
        return self._watches

    def put_if(self, key: bytes, value: Any, mod_revision: int, lease: int = 0) -> int:
        """A fast path for ``PutIf``, by far the most frequent write."""
        if not lease:
            return self._put_if(key, value, mod_revision)
        return put_if(self._state, key, value, mod_revision, lease)

    def execute(self, request: AnyRequest) -> Any:
        """Execute a request and return its response. Raises the errors of ``errors.py``."""
        request = named(request)
        if type(request) is Grant:
            return self._grant(request)
        return request.execute(self._state, self._kernel.now_ns)

    def _grant(self, request: Grant) -> int:
        """Grant a lease, with a random ID unless one is given, and return its ID."""
        granted_id = request.with_id(request.lease or self._free_lease_id()).execute(self._state, self._kernel.now_ns)
        self._schedule_expiry()
        return granted_id

    def _free_lease_id(self) -> int:
        while True:
            lease_id = self._lease_ids.u64() & LEASE_ID_MAX
            if lease_id and lease_id not in self._state.leases:
                return lease_id

    def _schedule_expiry(self) -> None:
        expiry_ns = self._state.leases.next_check_ns()
        if expiry_ns is not None and expiry_ns > TIME_NS_MAX:
            expiry_ns = None  # the kernel's clock ends first, in the year 2262
        if expiry_ns == self._expiry_ns:
            return
        if self._expiry_ns is not None:
            self._kernel.cancel(self._expiry_handle)
        self._expiry_ns = expiry_ns
        if expiry_ns is not None:
            self._expiry_handle = self._kernel.at(expiry_ns, self._expire, priority=PRIORITY_BACKGROUND)

    def _expire(self) -> None:
        self._expiry_ns = None
        for lease_id in self._state.leases.expired(self._kernel.now_ns):
            self._state.leases.revoke(lease_id)
        self._schedule_expiry()
