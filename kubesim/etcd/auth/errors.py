"""The errors of users, roles and permissions. Upstream: etcd ``api/v3rpc/rpctypes/error.go``."""

from kubesim.etcd.errors import FAILED_PRECONDITION, EtcdError

# gRPC status codes. An ``EtcdError`` has the code InvalidArgument unless it sets another.
UNKNOWN = 2
PERMISSION_DENIED = 7
UNAUTHENTICATED = 16


class AuthError(EtcdError):
    """The base of those errors about users and roles that have the gRPC code FailedPrecondition."""

    code = FAILED_PRECONDITION


class RootUserMissing(AuthError):
    """Authentication cannot be enabled without a user called root."""

    message = "etcdserver: root user does not exist"


class RootRoleMissing(AuthError):
    """Authentication cannot be enabled unless the user root has the role root."""

    message = "etcdserver: root user does not have root role"


class UserExists(AuthError):
    """A user of this name exists."""

    message = "etcdserver: user name already exists"


class UserEmpty(EtcdError):
    """A user's name is empty, or the call has no credentials."""

    message = "etcdserver: user name is empty"


class UserNotFound(AuthError):
    """No such user."""

    message = "etcdserver: user name not found"


class RoleExists(AuthError):
    """A role of this name exists."""

    message = "etcdserver: role name already exists"


class RoleNotFound(AuthError):
    """No such role."""

    message = "etcdserver: role name not found"


class RoleEmpty(EtcdError):
    """The name of a role is empty."""

    message = "etcdserver: role name is empty"


class LoginFailed(EtcdError):
    """The password is wrong, or there is no such user."""

    message = "etcdserver: authentication failed, invalid user ID or password"


class NoPasswordUser(EtcdError):
    """A user without a password has tried to log in with one. As in etcd, the gRPC code is Unknown."""

    code = UNKNOWN
    message = "auth: authentication failed, password was given for no password user"


class PasswordTooLong(EtcdError):
    """The password exceeds bcrypt's limit of 72 bytes. As in etcd, the gRPC code is Unknown."""

    code = UNKNOWN
    message = "bcrypt: password length exceeds 72 bytes"


class PermissionNotGiven(EtcdError):
    """A grant has no permission in it."""

    message = "etcdserver: permission not given"


class PermissionDenied(EtcdError):
    """The user may not do this."""

    code = PERMISSION_DENIED
    message = "etcdserver: permission denied"


class RoleNotGranted(AuthError):
    """The user does not have the role."""

    message = "etcdserver: role is not granted to the user"


class PermissionNotGranted(AuthError):
    """The role does not have the permission."""

    message = "etcdserver: permission is not granted to the role"


class AuthNotEnabled(AuthError):
    """A login while authentication is off."""

    message = "etcdserver: authentication is not enabled"


class InvalidToken(EtcdError):
    """The token is unknown or has expired."""

    code = UNAUTHENTICATED
    message = "etcdserver: invalid auth token"


class InvalidManagement(EtcdError):
    """The request would remove the root user or role, or has a range that ends before it begins."""

    message = "etcdserver: invalid auth management"


class OldAuthRevision(EtcdError):
    """Users or roles have changed since the request was checked."""

    message = "etcdserver: revision of auth store is old"
