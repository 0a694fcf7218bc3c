"""Applies a committed request of etcd's gRPC API to a member's state: it checks permissions, alarms and the quota, and then executes it.

A request is an InternalRaftRequest message, held as a dict (``Fields``). It has one operation, and a header with the user and the auth
revision at which that user was authenticated. The result is the response message. Its header has only the revision, and the member that
responds to the client adds the other fields.

Upstream: etcd ``server/etcdserver/apply`` (uber_applier.go and its layers: corrupt, capped, auth, quota).
"""

from collections.abc import Callable

from kubesim._core.etcd.backend import quota_cost, stored_bytes
from kubesim.etcd import kv
from kubesim.etcd.alarms import CORRUPT, NOSPACE, CorruptCluster, NoSpace
from kubesim.etcd.auth import rules
from kubesim.etcd.auth.store import WRITE, AuthStore, Caller, Permission
from kubesim.etcd.state import State
from kubesim.etcd.txn import execute_txn
from kubesim.etcd.wire import records
from kubesim.etcd.wire.codec import Fields

REFUSED_WHEN_CORRUPT = frozenset(("range", "put", "delete_range", "txn", "compaction", "lease_grant", "lease_revoke"))
# The module ``records`` parses a message into a named tuple (a "record"), and converts results back into messages.
# A put or txn message may cache its record under this key, which the wire encoding omits.
PARSED_REQUEST_KEY = "_record"

Handler = Callable[[State, int, Fields, Caller], Fields]


def apply(state: State, now_ns: int, request: Fields) -> Fields:
    """Execute a committed request and return its response. Raises EtcdError, Compacted, FutureRevision.

    A request that fails changes nothing, with one exception: as in etcd, a request that exceeds the quota takes effect and then fails.
    """
    header = request.get("header", {})
    caller = Caller(header.get("username", ""), header.get("auth_revision", 0))
    kind = kind_of(request)
    message = request[kind]
    if kind in rules.ADMIN_ONLY:
        state.auth.check_admin(caller)
    if state.alarms.active:
        _check_alarms(state, kind, message)
    handler = HANDLERS[kind]
    revision_before = state.store.revision
    is_within_quota = state.backend.fits_quota(quota_cost(kind, message))
    if kind == "authenticate":
        message = {**message, "_id": header.get("ID", 0)}  # the request's ID becomes part of the token
    response = handler(state, now_ns, message, caller)
    state.backend.grow(stored_bytes(state.store.changes(revision_before)))
    if not is_within_quota:
        raise NoSpace
    for user in state.auth.logouts:  # the users whose tokens this request has invalidated
        state.tokens.log_out(user)
    state.auth.logouts.clear()
    return response


def kind_of(request: Fields) -> str:
    """Return the name of the operation in an InternalRaftRequest."""
    for name in request:
        if name in HANDLERS:
            return name
    raise ValueError(f"no request among {', '.join(request)}")


def _check_alarms(state: State, kind: str, message: Fields) -> None:
    if kind in REFUSED_WHEN_CORRUPT and state.alarms.has(CORRUPT):
        raise CorruptCluster
    if state.alarms.has(NOSPACE) and quota_cost(kind, message):
        raise NoSpace


# -- keys and leases


def _header(state: State) -> Fields:
    return {"revision": state.store.revision}


def _put(state: State, now_ns: int, message: Fields, caller: Caller) -> Fields:
    if state.auth.enabled:
        rules.check_put(state.auth, state.leases, caller, message)
    parsed_request = message.get(PARSED_REQUEST_KEY) or records.put_record(message)
    return records.put_message(kv.execute_put(state, parsed_request), message)


def _delete_range(state: State, now_ns: int, message: Fields, caller: Caller) -> Fields:
    rules.check_delete(state.auth, caller, message)
    return records.delete_message(kv.execute_delete(state, records.delete_record(message)), message)


def _txn(state: State, now_ns: int, message: Fields, caller: Caller) -> Fields:
    rules.check_txn(state.auth, state.leases, caller, message)
    parsed_request = message.get(PARSED_REQUEST_KEY) or records.txn_record(message)
    return records.txn_message(execute_txn(state, parsed_request), message)


def _compact(state: State, now_ns: int, message: Fields, caller: Caller) -> Fields:
    state.compact(message.get("revision", 0))
    return {"header": _header(state)}


def _grant(state: State, now_ns: int, message: Fields, caller: Caller) -> Fields:
    lease = state.leases.grant(message.get("ID", 0), message.get("TTL", 0), now_ns)
    return {"header": _header(state), "ID": lease.lease_id, "TTL": lease.ttl_seconds}


def _revoke(state: State, now_ns: int, message: Fields, caller: Caller) -> Fields:
    lease = message.get("ID", 0)
    rules.check_lease_keys(state.auth, state.leases, caller, WRITE, lease)
    return {"header": {"revision": state.leases.revoke(lease)}}


# -- alarms


def _alarm(state: State, now_ns: int, message: Fields, caller: Caller) -> Fields:
    action = message.get("action", "GET")
    kind = message.get("alarm", "NONE")
    member_id = message.get("memberID", 0)
    alarms: list[tuple[str, int]] = []
    if action == "GET":
        alarms = state.alarms.list_active(kind)
    elif action == "ACTIVATE" and kind != "NONE":
        alarms = [state.alarms.activate(kind, member_id)]
    elif action == "DEACTIVATE":
        deactivated = state.alarms.deactivate(kind, member_id)
        alarms = [deactivated] if deactivated is not None else []
    return {"header": _header(state), "alarms": [{"memberID": owner_id, "alarm": name} for name, owner_id in alarms]}


# -- users and roles


def _auth_handler(change: Callable[[AuthStore, Fields], None]) -> Handler:
    """Return a handler that calls ``change`` on the auth store and responds with only a header."""

    def handler(state: State, now_ns: int, message: Fields, caller: Caller) -> Fields:
        change(state.auth, message)
        return {"header": _header(state)}

    return handler


def _auth_status(state: State, now_ns: int, message: Fields, caller: Caller) -> Fields:
    return {"header": _header(state), "enabled": state.auth.enabled, "authRevision": state.auth.revision}


def _authenticate(state: State, now_ns: int, message: Fields, caller: Caller) -> Fields:
    name = message.get("name", "")
    state.auth.check_login(name)
    token = f"{message.get('simple_token', '')}.{message['_id']}"
    state.tokens.add(token, name, now_ns)
    return {"header": _header(state), "token": token}


def _user_get(state: State, now_ns: int, message: Fields, caller: Caller) -> Fields:
    rules.check_user_get(state.auth, caller, message)
    return {"header": _header(state), "roles": list(state.auth.user(message.get("name", "")).roles)}


def _user_list(state: State, now_ns: int, message: Fields, caller: Caller) -> Fields:
    return {"header": _header(state), "users": sorted(state.auth.users)}


def _role_get(state: State, now_ns: int, message: Fields, caller: Caller) -> Fields:
    rules.check_role_get(state.auth, caller, message)
    permissions = state.auth.permissions_of(message.get("role", ""))
    return {
        "header": _header(state),
        "perm": [{"permType": each.kind, "key": each.key, "range_end": each.range_end} for each in permissions],
    }


def _role_list(state: State, now_ns: int, message: Fields, caller: Caller) -> Fields:
    return {"header": _header(state), "roles": sorted(state.auth.roles)}


def _user_add(auth: AuthStore, message: Fields) -> None:
    options = message.get("options", {})
    auth.add_user(message.get("name", ""), message.get("hashedPassword", ""), options.get("no_password", False))


def _grant_permission(auth: AuthStore, message: Fields) -> None:
    given = message.get("perm")
    permission = None
    if given is not None:
        permission = Permission(given.get("key", b""), given.get("range_end", b""), given.get("permType", "READ"))
    auth.grant_permission(message.get("name", ""), permission)


def _revoke_permission(auth: AuthStore, message: Fields) -> None:
    auth.revoke_permission(message.get("role", ""), message.get("key", b""), message.get("range_end", b""))


HANDLERS: dict[str, Handler] = {
    "put": _put,
    "delete_range": _delete_range,
    "txn": _txn,
    "compaction": _compact,
    "lease_grant": _grant,
    "lease_revoke": _revoke,
    "alarm": _alarm,
    "auth_enable": _auth_handler(lambda auth, message: auth.enable()),
    "auth_disable": _auth_handler(lambda auth, message: auth.disable()),
    "auth_status": _auth_status,
    "authenticate": _authenticate,
    "auth_user_add": _auth_handler(_user_add),
    "auth_user_delete": _auth_handler(lambda auth, message: auth.delete_user(message.get("name", ""))),
    "auth_user_get": _user_get,
    "auth_user_change_password": _auth_handler(
        lambda auth, message: auth.change_password(message.get("name", ""), message.get("hashedPassword", ""))
    ),
    "auth_user_grant_role": _auth_handler(lambda auth, message: auth.grant_role(message.get("user", ""), message.get("role", ""))),
    "auth_user_revoke_role": _auth_handler(lambda auth, message: auth.revoke_role(message.get("name", ""), message.get("role", ""))),
    "auth_user_list": _user_list,
    "auth_role_list": _role_list,
    "auth_role_add": _auth_handler(lambda auth, message: auth.add_role(message.get("name", ""))),
    "auth_role_delete": _auth_handler(lambda auth, message: auth.delete_role(message.get("role", ""))),
    "auth_role_get": _role_get,
    "auth_role_grant_permission": _auth_handler(_grant_permission),
    "auth_role_revoke_permission": _auth_handler(_revoke_permission),
}
