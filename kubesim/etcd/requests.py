"""etcd's requests as plain tuples, and the function that executes them against a state.

The apiserver's handlers are generators that yield these tuples and are sent the responses. ``LocalEtcd`` executes a request at once. In a
cluster of several members, every member executes a write once it is committed. So ``execute`` must be deterministic, and its caller
supplies the time and the lease IDs.

=============================================  ==========================================================================
request                                        response
=============================================  ==========================================================================
("get", key)                                   KeyValue, or None
("range", key, range_end, revision, limit)     RangeResult; revision 0 means the current revision
("count", key, range_end)                      the number of keys in the range
("put", key, value, lease)                     the new revision
("put_if", key, value, mod_revision, lease)    the new revision, or 0 if the key's mod revision differs
("delete_if", key, mod_revision)               the new revision; 0 if the key's mod revision differs, or it is absent
("delete_range", key, range_end)               DeleteResult
("txn", TxnRequest)                            TxnResponse; see ``txn.py``
("compact", revision)                          None
("grant", ttl_seconds, lease)                  the lease's ID. If ``lease`` is missing or 0, the caller of ``execute``
                                               fills in a free ID
("keep_alive", lease)                          the TTL in seconds, or 0 if there is no such lease
("revoke", lease)                              the revision
("time_to_live", lease)                        (seconds left, granted TTL, keys), or (-1, 0, []) if there is no such lease
("put_each", writes)                           a list with the response or error of a ``put_if`` for each
                                               (key, value, mod_revision, lease) in ``writes``
("api", message, encoded)                      the response to a message of the gRPC API; see ``replicated.py``
=============================================  ==========================================================================

As in etcd, a ``range_end`` of None selects only ``key``, and a single zero byte selects all keys from ``key`` on. An absent key has the mod
revision 0. Trailing ``revision``, ``limit`` and ``lease`` arguments of 0 may be left out. The errors are in ``errors.py``.
"""

from collections.abc import Callable
from typing import Any

from kubesim._core.store.records import DeleteResult, KeyValue, RangeResult
from kubesim.etcd.errors import KeyNotProvided, LeaseNotFound
from kubesim.etcd.replicated import apply
from kubesim.etcd.state import State
from kubesim.etcd.txn import TxnRequest, TxnResponse, check_txn, execute_txn

Request = tuple[Any, ...]
READS = frozenset(("get", "range", "count", "time_to_live"))  # the requests that change nothing


def execute(state: State, now_ns: int, request: Request) -> Any:
    """Execute a request at the time ``now_ns`` and return its response.

    Raises the errors of ``errors.py``, and ValueError for an unknown kind of request.
    """
    handler = HANDLERS.get(request[0])
    if handler is None:
        raise ValueError(f"unknown etcd request {request[0]!r}: expected one of {', '.join(HANDLERS)}")
    return handler(state, now_ns, *request[1:])


def _get(state: State, now_ns: int, key: bytes) -> KeyValue | None:
    return state.store.get(key)


def _range(state: State, now_ns: int, key: bytes, range_end: bytes | None = None, revision: int = 0, limit: int = 0) -> RangeResult:
    _require_key(key)
    return state.store.range(key, range_end, revision, limit)


def _count(state: State, now_ns: int, key: bytes, range_end: bytes | None = None) -> int:
    _require_key(key)
    return state.store.range(key, range_end, count_only=True).count


def _put(state: State, now_ns: int, key: bytes, value: Any, lease: int = 0) -> int:
    _require_key(key)
    return state.put(key, value, lease)


def _put_if(state: State, now_ns: int, key: bytes, value: Any, mod_revision: int, lease: int = 0) -> int:
    _require_key(key)
    if not lease:
        return state.store.put_if(key, value, mod_revision)
    return put_if(state, key, value, mod_revision, lease)


def put_if(state: State, key: bytes, value: Any, mod_revision: int, lease_id: int) -> int:
    """Put a key with a lease if its mod revision matches. Return the new revision, or 0 on a mismatch. Raises LeaseNotFound."""
    store = state.store
    lease = state.leases.get(lease_id)
    if lease is None:
        record = store.get(key)  # etcd checks the lease only if the compare succeeds
        if mod_revision == (record.mod_revision if record else 0):
            raise LeaseNotFound
        return 0
    revision = store.put_if(key, value, mod_revision, lease_id)
    if revision:
        state.leases.attach(lease, key)
    return revision


def _delete_if(state: State, now_ns: int, key: bytes, mod_revision: int) -> int:
    return state.store.delete_if(key, mod_revision)


def _delete_range(state: State, now_ns: int, key: bytes, range_end: bytes | None = None) -> DeleteResult:
    _require_key(key)
    return state.store.delete_range(key, range_end)


def _txn(state: State, now_ns: int, request: TxnRequest) -> TxnResponse:
    check_txn(request)
    return execute_txn(state, request)


def _compact(state: State, now_ns: int, revision: int) -> None:
    state.store.compact(revision)


def _grant(state: State, now_ns: int, ttl_seconds: int, lease: int) -> int:
    return state.leases.grant(lease, ttl_seconds, now_ns).lease_id


def _keep_alive(state: State, now_ns: int, lease: int) -> int:
    return state.leases.keep_alive(lease, now_ns)


def _revoke(state: State, now_ns: int, lease: int) -> int:
    return state.leases.revoke(lease)


def _time_to_live(state: State, now_ns: int, lease: int) -> tuple[int, int, list[bytes]]:
    return *state.leases.time_to_live(lease, now_ns), state.leases.keys(lease)


def _put_each(state: State, now_ns: int, writes: tuple[tuple[bytes, Any, int, int], ...]) -> list[Any]:
    put, leases = state.store.put_if, state.leases
    results: list[Any] = []
    cached_id, cached_lease = 0, None  # the previous write's lease, which is nearly always this one's too
    for key, value, mod_revision, lease in writes:
        if lease != cached_id:
            cached_id, cached_lease = lease, leases.get(lease)
        if cached_lease is not None:
            revision = put(key, value, mod_revision, lease)
            if revision:
                leases.attach(cached_lease, key)
            results.append(revision)
        elif not lease:
            results.append(put(key, value, mod_revision))
        else:
            try:
                results.append(put_if(state, key, value, mod_revision, lease))
            except LeaseNotFound as error:
                results.append(error)
    return results


def _api(state: State, now_ns: int, message: dict[str, Any], encoded: bytes = b"") -> dict[str, Any]:
    # ``encoded`` is the same message in protobuf. It is used only when the request is serialized for the Raft log.
    return apply(state, now_ns, message)


def _require_key(key: bytes) -> None:
    if not key:
        raise KeyNotProvided


HANDLERS: dict[str, Callable[..., Any]] = {
    "get": _get,
    "range": _range,
    "count": _count,
    "put": _put,
    "put_if": _put_if,
    "delete_if": _delete_if,
    "delete_range": _delete_range,
    "txn": _txn,
    "compact": _compact,
    "grant": _grant,
    "keep_alive": _keep_alive,
    "revoke": _revoke,
    "time_to_live": _time_to_live,
    "put_each": _put_each,
    "api": _api,
}
