"""etcd's users, roles and permissions, which are part of the store's replicated state. Pure.

Source: etcd, server/auth. Every member holds the tokens, but snapshots do not: a client whose token
is lost authenticates again.
"""

import msgspec

from . import errors
from .command import (
    AuthCommand,
    AuthDisable,
    AuthEnable,
    Authenticate,
    PermissionType,
    RoleAdd,
    RoleDelete,
    RoleGrantPermission,
    RoleRevokePermission,
    UserAdd,
    UserChangePassword,
    UserDelete,
    UserGrantRole,
    UserRevokeRole,
)
from .mvcc import ALL_FROM
from .permissions import Permission, Ranges

ROOT = "root"
"""The name of the mandatory root user and of the role with all permissions."""

FIRST_REVISION = 1

ANONYMOUS_REVISION = 0
"""The auth revision of a request that has no user."""

_ALLOWS_READING = (PermissionType.READ, PermissionType.READWRITE)
_ALLOWS_WRITING = (PermissionType.WRITE, PermissionType.READWRITE)


class User(msgspec.Struct, frozen=True, array_like=True):
    """An etcd user."""

    name: str
    password: bytes = b""
    """The password hash."""
    no_password: bool = False
    roles: tuple[str, ...] = ()
    """The user's role names, sorted."""


class Role(msgspec.Struct, frozen=True, array_like=True):
    """A named set of permissions."""

    name: str
    permissions: tuple[Permission, ...] = ()
    """The role's permissions, sorted by key."""


class AuthData(msgspec.Struct, frozen=True, array_like=True):
    """The auth state as stored in a snapshot."""

    is_enabled: bool = False
    revision: int = FIRST_REVISION
    users: tuple[User, ...] = ()
    roles: tuple[Role, ...] = ()


class Auth:
    """The auth store: users, roles, tokens and permission checks."""

    def __init__(self, data: AuthData | None = None) -> None:
        data = data or AuthData()
        self.is_enabled = data.is_enabled
        self.revision = data.revision
        """Counts the changes to the auth state; it is separate from the revision of the keys."""
        self.tokens: dict[str, str] = {}
        """User names by token."""
        self._users = {user.name: user for user in data.users}
        self._roles = {role.name: role for role in data.roles}
        self._ranges_by_user: dict[str, tuple[Ranges, Ranges]] = {}
        """The cache of `_ranges_of`, by user name."""

    # Queries.

    def data(self) -> AuthData:
        """Return the auth state for a snapshot."""
        users = tuple(self._users[name] for name in sorted(self._users))
        roles = tuple(self._roles[name] for name in sorted(self._roles))
        return AuthData(self.is_enabled, self.revision, users, roles)

    def user(self, name: str) -> User:
        """Return a user, or raise UserNotFound."""
        user = self._users.get(name)
        if user is None:
            raise errors.UserNotFound
        return user

    def role(self, name: str) -> Role:
        """Return a role, or raise RoleNotFound."""
        role = self._roles.get(name)
        if role is None:
            raise errors.RoleNotFound
        return role

    def password(self, name: str) -> bytes:
        """Return a user's password hash; raise etcd's error if there is none."""
        if not self.is_enabled:
            raise errors.AuthNotEnabled
        user = self._users.get(name)
        if user is None:
            raise errors.AuthFailed
        if user.no_password:
            raise errors.NoPasswordUser
        return user.password

    def check(
        self, user: str, revision: int, key: bytes, end: bytes, required: PermissionType
    ) -> None:
        """Raise unless a user may read or write all of a range.

        `revision` is the auth revision that the request was made at.
        """
        if not self.is_enabled:
            return
        if revision == ANONYMOUS_REVISION:
            raise errors.UserEmpty
        if revision < self.revision:
            raise errors.AuthOldRevision
        account = self._users.get(user)
        if account is None:
            raise errors.PermissionDenied
        if ROOT in account.roles:
            return
        readable, writable = self._ranges_of(account)
        allowed = readable if required is PermissionType.READ else writable
        if not allowed.cover(key, end):
            raise errors.PermissionDenied

    def check_admin(self, user: str) -> None:
        """Raise unless a user has admin permission."""
        if not self.is_enabled:
            return
        if not user:
            raise errors.UserEmpty
        if ROOT not in self.user(user).roles:
            raise errors.PermissionDenied

    def _ranges_of(self, user: User) -> tuple[Ranges, Ranges]:
        """Return the key ranges that a user may read, and those that it may write; cached."""
        ranges = self._ranges_by_user.get(user.name)
        if ranges is None:
            granted = [
                permission
                for name in user.roles
                if name in self._roles
                for permission in self._roles[name].permissions
            ]
            ranges = self._ranges_by_user[user.name] = (
                Ranges(grant for grant in granted if grant.allowed in _ALLOWS_READING),
                Ranges(grant for grant in granted if grant.allowed in _ALLOWS_WRITING),
            )
        return ranges

    # Mutations. Every change except enabling auth increments the revision.

    def change(self, command: AuthCommand) -> None:
        """Apply an auth command, or raise a StoreError."""
        match command:
            case AuthEnable():
                self._enable()
                return
            case AuthDisable():
                if not self.is_enabled:
                    return
                self.is_enabled = False
                self.tokens.clear()
            case RoleAdd() | RoleDelete() | RoleGrantPermission() | RoleRevokePermission():
                self._change_role(command)
            case UserGrantRole() if command.role in self.user(command.name).roles:
                return  # the user already has the role
            case _:
                self._change_user(command)
        self._ranges_by_user.clear()
        self.revision += 1

    def authenticate(self, command: Authenticate) -> None:
        """Register a token for a user whose password has been verified."""
        if not self.is_enabled:
            raise errors.AuthNotEnabled
        user = self._users.get(command.user)
        if user is None or user.no_password:
            raise errors.AuthFailed
        self.tokens[command.token] = command.user

    def _enable(self) -> None:
        if self.is_enabled:
            return
        root = self._users.get(ROOT)
        if root is None:
            raise errors.RootUserNotExist
        if ROOT not in root.roles:
            raise errors.RootRoleNotExist
        self.is_enabled = True

    def _change_user(
        self,
        command: UserAdd | UserDelete | UserChangePassword | UserGrantRole | UserRevokeRole,
    ) -> None:
        name = command.name
        match command:
            case UserAdd():
                if not name:
                    raise errors.UserEmpty
                if name in self._users:
                    raise errors.UserAlreadyExists
                self._users[name] = User(name, command.password, command.no_password)
            case UserDelete():
                if self.is_enabled and name == ROOT:
                    raise errors.InvalidAuthMgmt
                self.user(name)  # raises if there is no such user
                del self._users[name]
                self._invalidate_tokens(name)
            case UserChangePassword():
                user = self.user(name)
                password = b"" if user.no_password else command.password
                self._update_user(user, password=password)
                self._invalidate_tokens(name)
            case UserGrantRole():
                user = self.user(name)
                if command.role != ROOT:
                    self.role(command.role)  # raises if there is no such role
                self._update_user(user, roles=tuple(sorted((*user.roles, command.role))))
            case UserRevokeRole():
                if self.is_enabled and name == command.role == ROOT:
                    raise errors.InvalidAuthMgmt
                user = self.user(name)
                if command.role not in user.roles:
                    raise errors.RoleNotGranted
                self._revoke_role(user, command.role)

    def _change_role(
        self, command: RoleAdd | RoleDelete | RoleGrantPermission | RoleRevokePermission
    ) -> None:
        name = command.name
        match command:
            case RoleAdd():
                if not name:
                    raise errors.RoleEmpty
                if name in self._roles:
                    raise errors.RoleAlreadyExists
                self._roles[name] = Role(name)
            case RoleDelete():
                if self.is_enabled and name == ROOT:
                    raise errors.InvalidAuthMgmt
                self.role(name)  # raises if there is no such role
                del self._roles[name]
                for user in list(self._users.values()):
                    self._revoke_role(user, name)
            case RoleGrantPermission():
                granted = Permission(command.key, command.end, command.allowed)
                if not _is_valid_range(granted.key, granted.end):
                    raise errors.InvalidAuthMgmt
                others = _permissions_except(self.role(name), granted.key, granted.end)
                self._roles[name] = Role(name, tuple(sorted((*others, granted))))
            case RoleRevokePermission():
                others = _permissions_except(self.role(name), command.key, command.end)
                if len(others) == len(self.role(name).permissions):
                    raise errors.PermissionNotGranted
                self._roles[name] = Role(name, others)

    def _revoke_role(self, user: User, role: str) -> None:
        self._update_user(user, roles=tuple(name for name in user.roles if name != role))

    def _update_user(
        self, user: User, *, password: bytes | None = None, roles: tuple[str, ...] | None = None
    ) -> None:
        self._users[user.name] = User(
            user.name,
            user.password if password is None else password,
            user.no_password,
            user.roles if roles is None else roles,
        )

    def _invalidate_tokens(self, name: str) -> None:
        for token in [token for token, user in self.tokens.items() if user == name]:
            del self.tokens[token]


def _permissions_except(role: Role, key: bytes, end: bytes) -> tuple[Permission, ...]:
    return tuple(
        permission
        for permission in role.permissions
        if (permission.key, permission.end) != (key, end)
    )


def _is_valid_range(key: bytes, end: bytes) -> bool:
    """Return whether a key range is non-empty.

    An empty `end` means only `key` itself, and ALL_FROM means every key from `key` onwards.
    """
    return bool(key) and (not end or end == ALL_FROM or key < end)
