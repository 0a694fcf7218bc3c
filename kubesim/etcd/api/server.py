"""Maps the gRPC and JSON gateway paths of etcd's API to method descriptions, and dispatches unary calls to their handlers."""

from collections.abc import Callable, Coroutine
from typing import Any

from kubesim.etcd.api import auth, cluster, concurrency, kv, lease, maintenance
from kubesim.etcd.api.context import Call, Context
from kubesim.etcd.wire.codec import Fields
from kubesim.etcd.wire.schema import METHODS, Method

Unary = Callable[[Context, Call, Fields], Coroutine[Any, Any, Fields]]

UNARY: dict[str, Unary] = {
    "/etcdserverpb.KV/Compact": kv.compact,
    "/etcdserverpb.Lease/LeaseGrant": lease.grant,
    "/etcdserverpb.Lease/LeaseRevoke": lease.revoke,
    "/etcdserverpb.Lease/LeaseTimeToLive": lease.time_to_live,
    "/etcdserverpb.Lease/LeaseLeases": lease.leases,
    "/etcdserverpb.Cluster/MemberAdd": cluster.add,
    "/etcdserverpb.Cluster/MemberRemove": cluster.remove,
    "/etcdserverpb.Cluster/MemberUpdate": cluster.update,
    "/etcdserverpb.Cluster/MemberList": cluster.list_,
    "/etcdserverpb.Cluster/MemberPromote": cluster.promote,
    "/etcdserverpb.Maintenance/Alarm": maintenance.alarm,
    "/etcdserverpb.Maintenance/Status": maintenance.status,
    "/etcdserverpb.Maintenance/Defragment": maintenance.defragment,
    "/etcdserverpb.Maintenance/Hash": maintenance.hash_,
    "/etcdserverpb.Maintenance/HashKV": maintenance.hash_kv,
    "/etcdserverpb.Maintenance/MoveLeader": maintenance.move_leader,
    "/etcdserverpb.Maintenance/Downgrade": maintenance.downgrade,
    "/etcdserverpb.Auth/AuthEnable": auth.proposing_handler("auth_enable"),
    "/etcdserverpb.Auth/AuthDisable": auth.proposing_handler("auth_disable"),
    "/etcdserverpb.Auth/AuthStatus": auth.proposing_handler("auth_status"),
    "/etcdserverpb.Auth/Authenticate": auth.authenticate,
    "/etcdserverpb.Auth/UserAdd": auth.user_add,
    "/etcdserverpb.Auth/UserGet": auth.proposing_handler("auth_user_get"),
    "/etcdserverpb.Auth/UserList": auth.proposing_handler("auth_user_list"),
    "/etcdserverpb.Auth/UserDelete": auth.proposing_handler("auth_user_delete"),
    "/etcdserverpb.Auth/UserChangePassword": auth.user_change_password,
    "/etcdserverpb.Auth/UserGrantRole": auth.proposing_handler("auth_user_grant_role"),
    "/etcdserverpb.Auth/UserRevokeRole": auth.proposing_handler("auth_user_revoke_role"),
    "/etcdserverpb.Auth/RoleAdd": auth.proposing_handler("auth_role_add"),
    "/etcdserverpb.Auth/RoleGet": auth.proposing_handler("auth_role_get"),
    "/etcdserverpb.Auth/RoleList": auth.proposing_handler("auth_role_list"),
    "/etcdserverpb.Auth/RoleDelete": auth.proposing_handler("auth_role_delete"),
    "/etcdserverpb.Auth/RoleGrantPermission": auth.proposing_handler("auth_role_grant_permission"),
    "/etcdserverpb.Auth/RoleRevokePermission": auth.proposing_handler("auth_role_revoke_permission"),
    "/v3lockpb.Lock/Lock": concurrency.lock,
    "/v3lockpb.Lock/Unlock": concurrency.unlock,
    "/v3electionpb.Election/Campaign": concurrency.campaign,
    "/v3electionpb.Election/Proclaim": concurrency.proclaim,
    "/v3electionpb.Election/Leader": concurrency.leader,
    "/v3electionpb.Election/Resign": concurrency.resign,
}
# The streaming methods, which ``exchange.py`` handles.
RANGE_STREAM = "/etcdserverpb.KV/RangeStream"
WATCH = "/etcdserverpb.Watch/Watch"
KEEP_ALIVE = "/etcdserverpb.Lease/LeaseKeepAlive"
SNAPSHOT = "/etcdserverpb.Maintenance/Snapshot"
OBSERVE = "/v3electionpb.Election/Observe"

BY_PATH: dict[str, Method] = {method.path: method for method in METHODS}
BY_GATEWAY_PATH: dict[str, Method] = {path: method for method in METHODS for path in method.gateway_paths}


async def unary(context: Context, call: Call, method: Method, message: Fields) -> Fields:
    """Handle a unary call to the etcd member of ``context``. ``call`` has the gRPC metadata, and ``message`` is the decoded request.

    Raises EtcdError, Compacted, FutureRevision or DecodeError.
    """
    if method.path in kv.KIND_BY_PATH:
        return await kv.request(kv.KIND_BY_PATH[method.path], context, call, message)
    context.check_member(call, serves_learner=method.name == "Status")
    return await UNARY[method.path](context, call, message)
