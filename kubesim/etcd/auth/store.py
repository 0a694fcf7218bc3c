"""etcd's users, roles and permissions, which are part of the replicated state. Passwords are hashed before they reach this store.

Every change of a user or role increments the auth ``revision``, which starts at 1. Requests authenticated at an older one are refused.
Upstream: etcd ``server/auth/store.go``.
"""

from bisect import bisect_left, insort
from typing import NamedTuple

from kubesim.etcd.auth.errors import (
    AuthNotEnabled,
    InvalidManagement,
    LoginFailed,
    NoPasswordUser,
    OldAuthRevision,
    PermissionDenied,
    PermissionNotGiven,
    PermissionNotGranted,
    RoleEmpty,
    RoleExists,
    RoleNotFound,
    RoleNotGranted,
    RootRoleMissing,
    RootUserMissing,
    UserEmpty,
    UserExists,
    UserNotFound,
)
from kubesim.etcd.auth.intervals import RangeUnion, interval_of

ROOT = "root"
READ, WRITE, READWRITE = "READ", "WRITE", "READWRITE"


class Permission(NamedTuple):
    """What a role may do with a range: READ, WRITE or READWRITE."""

    key: bytes
    range_end: bytes
    kind: str


class User(NamedTuple):
    """A user; ``roles`` are sorted."""

    name: str
    password_hash: str = ""
    roles: tuple[str, ...] = ()
    has_no_password: bool = False


class Caller(NamedTuple):
    """The user of a request, and the auth revision at which it was authenticated. An anonymous caller is ("", 0)."""

    name: str = ""
    revision: int = 0


class AuthDump(NamedTuple):
    """Everything in an AuthStore."""

    enabled: bool
    revision: int
    users: tuple[User, ...]
    roles: tuple[tuple[str, tuple[Permission, ...]], ...]


class AuthStore:
    """The users and roles of a cluster."""

    __slots__ = ("_ranges", "enabled", "logouts", "revision", "roles", "users")

    def __init__(self) -> None:
        self.enabled = False
        self.revision = 1
        self.users: dict[str, User] = {}
        self.roles: dict[str, list[Permission]] = {}
        # The users whose tokens must be invalidated; "" stands for all users. ``replicated.apply`` consumes this list.
        self.logouts: list[str] = []
        self._ranges: dict[str, tuple[RangeUnion, RangeUnion]] = {}  # a cache: user name -> (readable keys, writable keys)

    # -- enabling and disabling

    def enable(self) -> None:
        """Require a login from now on. Raises RootUserMissing, RootRoleMissing."""
        if self.enabled:
            return
        root = self.users.get(ROOT)
        if root is None:
            raise RootUserMissing
        if ROOT not in root.roles:
            raise RootRoleMissing
        self.enabled = True

    def disable(self) -> None:
        """Turn authentication off, which invalidates all tokens."""
        if self.enabled:
            self.enabled = False
            self.logouts.append("")
            self._bump_revision()

    def _bump_revision(self) -> None:
        self.revision += 1
        self._ranges.clear()

    # -- users

    def user(self, name: str) -> User:
        """Return a user. Raises UserNotFound."""
        user = self.users.get(name)
        if user is None:
            raise UserNotFound
        return user

    def add_user(self, name: str, password_hash: str, has_no_password: bool = False) -> None:
        """Add a user. Raises UserEmpty, UserExists."""
        if not name:
            raise UserEmpty
        if name in self.users:
            raise UserExists
        self.users[name] = User(name, "" if has_no_password else password_hash, (), has_no_password)
        self._bump_revision()

    def delete_user(self, name: str) -> None:
        """Delete a user. Raises InvalidManagement (root), UserNotFound."""
        if self.enabled and name == ROOT:
            raise InvalidManagement
        self.user(name)  # raises if there is no such user
        del self.users[name]
        self.logouts.append(name)
        self._bump_revision()

    def change_password(self, name: str, password_hash: str) -> None:
        """Change a user's password, which invalidates the user's tokens. Raises UserNotFound."""
        user = self.user(name)
        self.users[name] = user._replace(password_hash="" if user.has_no_password else password_hash)
        self.logouts.append(name)
        self._bump_revision()

    def grant_role(self, name: str, role: str) -> None:
        """Grant a role to a user. Do nothing if the user already has it. Raises UserNotFound, RoleNotFound."""
        user = self.user(name)
        if role != ROOT and role not in self.roles:
            raise RoleNotFound
        if role in user.roles:
            return
        self.users[name] = user._replace(roles=tuple(sorted((*user.roles, role))))
        self._bump_revision()

    def revoke_role(self, name: str, role: str) -> None:
        """Revoke a user's role. Raises InvalidManagement (root), UserNotFound, RoleNotGranted."""
        if self.enabled and name == ROOT and role == ROOT:
            raise InvalidManagement
        user = self.user(name)
        if role not in user.roles:
            raise RoleNotGranted
        self.users[name] = user._replace(roles=tuple(other for other in user.roles if other != role))
        self._bump_revision()

    # -- roles

    def _role(self, name: str) -> list[Permission]:
        role = self.roles.get(name)
        if role is None:
            raise RoleNotFound
        return role

    def add_role(self, name: str) -> None:
        """Add a role. Raises RoleEmpty, RoleExists."""
        if not name:
            raise RoleEmpty
        if name in self.roles:
            raise RoleExists
        self.roles[name] = []
        self._bump_revision()

    def delete_role(self, name: str) -> None:
        """Delete a role, also from its users. Raises InvalidManagement (root), RoleNotFound."""
        if self.enabled and name == ROOT:
            raise InvalidManagement
        self._role(name)  # raises if there is no such role
        del self.roles[name]
        for user in list(self.users.values()):
            if name in user.roles:
                self.users[user.name] = user._replace(roles=tuple(role for role in user.roles if role != name))
        self._bump_revision()

    def grant_permission(self, name: str, permission: Permission | None) -> None:
        """Add a permission to a role, or replace the one for that range. Raises PermissionNotGiven, InvalidManagement, RoleNotFound."""
        if permission is None:
            raise PermissionNotGiven
        if not _has_valid_range(permission):
            raise InvalidManagement
        permissions = self._role(name)
        # Only the first permission with this key is compared, because etcd bisects over the keys alone.
        position = bisect_left(permissions, permission.key, key=lambda other: other.key)
        if position < len(permissions) and permissions[position][:2] == permission[:2]:  # the same key and range_end
            permissions[position] = permission
        else:
            insort(permissions, permission, key=lambda other: other.key)
        self._bump_revision()

    def revoke_permission(self, name: str, key: bytes, range_end: bytes) -> None:
        """Revoke a role's permission for a range. Raises RoleNotFound, PermissionNotGranted."""
        permissions = self._role(name)
        kept = [permission for permission in permissions if permission[:2] != (key, range_end)]
        if len(kept) == len(permissions):
            raise PermissionNotGranted
        self.roles[name] = kept
        self._bump_revision()

    def permissions_of(self, name: str) -> list[Permission]:
        """Return what a role may do; root has everything. Raises RoleNotFound."""
        permissions = self._role(name)
        return [Permission(b"", b"\0", READWRITE)] if name == ROOT else permissions  # a range_end of \0 means no upper bound

    # -- checks

    def password_hash_of(self, name: str) -> str:
        """Return the hash that a login must match. Raises AuthNotEnabled, LoginFailed, NoPasswordUser."""
        if not self.enabled:
            raise AuthNotEnabled
        user = self.users.get(name)
        if user is None:
            raise LoginFailed
        if user.has_no_password:
            raise NoPasswordUser
        return user.password_hash

    def check_login(self, name: str) -> None:
        """Check a login again when it is applied, since the user may have been deleted. Raises AuthNotEnabled, LoginFailed."""
        if not self.enabled:
            raise AuthNotEnabled
        user = self.users.get(name)
        if user is None or user.has_no_password:
            raise LoginFailed

    def check_admin(self, caller: Caller) -> None:
        """Require the root role. Raises UserEmpty, UserNotFound (for a certificate's common name), PermissionDenied."""
        if not self.enabled:
            return
        if not caller.name:
            raise UserEmpty
        if ROOT not in self.user(caller.name).roles:
            raise PermissionDenied

    def check(self, caller: Caller, kind: str, key: bytes, range_end: bytes | None = None) -> None:
        """Require READ or WRITE permission for the whole range. Raises UserEmpty, OldAuthRevision, PermissionDenied."""
        if not self.enabled:
            return
        if not caller.revision:
            raise UserEmpty
        if caller.revision < self.revision:
            raise OldAuthRevision
        user = self.users.get(caller.name)
        if user is None:
            raise PermissionDenied
        if ROOT not in user.roles and not self._granted_ranges(user, kind).covers(interval_of(key, range_end)):
            raise PermissionDenied

    def _granted_ranges(self, user: User, kind: str) -> RangeUnion:
        unions = self._ranges.get(user.name)
        if unions is None:
            granted = [permission for role in user.roles for permission in self.roles.get(role, ())]
            unions = self._ranges[user.name] = (_union_of(granted, READ), _union_of(granted, WRITE))
        readable, writable = unions
        return readable if kind == READ else writable

    # -- snapshots

    def dump(self) -> AuthDump:
        """Return the users and roles, for a snapshot."""
        roles = tuple((name, tuple(self.roles[name])) for name in sorted(self.roles))
        return AuthDump(self.enabled, self.revision, tuple(self.users[name] for name in sorted(self.users)), roles)

    def load(self, dump: AuthDump) -> None:
        """Replace the users and roles by those of a dump."""
        self.enabled, self.revision = dump.enabled, dump.revision
        self.users = {user.name: user for user in dump.users}
        self.roles = {name: list(permissions) for name, permissions in dump.roles}
        self._ranges.clear()


def _has_valid_range(permission: Permission) -> bool:
    key, end, _ = permission
    return bool(key) and (not end or end == b"\0" or key < end)


def _union_of(granted: list[Permission], kind: str) -> RangeUnion:
    return RangeUnion(interval_of(key, end) for key, end, granted_kind in granted if granted_kind in (kind, READWRITE))
