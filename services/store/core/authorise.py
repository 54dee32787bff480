"""Checks a store command against the permissions of its etcd user. Pure.

Source: etcd, server/etcdserver/apply_auth.go. Stricter than etcd for transactions: nested
operations are checked too, as is read access to requested previous values.
"""

from typing import get_args

from .auth import Auth
from .command import (
    AuthCommand,
    DeleteRange,
    LeaseRevoke,
    LeaseTimeToLive,
    Operation,
    PermissionType,
    Plain,
    Put,
    Range,
    Txn,
)
from .lease import Leases

ADMIN = frozenset(get_args(AuthCommand))
"""The types of the commands that need the root role."""

_SINGLE_KEY = b""
"""The range end with which a range contains only its first key."""


class Caller:
    """A user whose requests are checked against the current permissions."""

    def __init__(self, auth: Auth, leases: Leases, user: str, revision: int) -> None:
        """`revision` is the auth state's revision at the time of the request; 0 if anonymous."""
        self._auth = auth
        self._leases = leases
        self._user = user
        self._revision = revision

    def check(self, command: Plain) -> None:
        """Raise unless the caller is permitted to run the command."""
        match command:
            case Range() | Put() | DeleteRange() | Txn():
                self._check_operation(command)
            case LeaseRevoke():
                self._check_lease(command.id, PermissionType.WRITE)
            case LeaseTimeToLive() if command.keys:
                self._check_lease(command.id, PermissionType.READ)
            case _ if type(command) in ADMIN:
                self._auth.check_admin(self._user)

    def check_lease(self, id: int) -> None:
        """Raise unless the caller may read all keys of a lease."""
        self._check_lease(id, PermissionType.READ)

    def _check_operation(self, operation: Operation) -> None:
        match operation:
            case Range():
                self._check_range(operation.key, operation.end, PermissionType.READ)
            case Put():
                self._check_range(operation.key, _SINGLE_KEY, PermissionType.WRITE)
                self._check_lease(operation.lease, PermissionType.WRITE)
                if operation.prev_kv:
                    self._check_range(operation.key, _SINGLE_KEY, PermissionType.READ)
            case DeleteRange():
                self._check_range(operation.key, operation.end, PermissionType.WRITE)
                if operation.prev_kv:
                    self._check_range(operation.key, operation.end, PermissionType.READ)
            case Txn():
                for comparison in operation.compare:
                    self._check_range(comparison.key, comparison.end, PermissionType.READ)
                for inner in (*operation.success, *operation.failure):
                    self._check_operation(inner)

    def _check_lease(self, id: int, required: PermissionType) -> None:
        """Require a permission on every key that is attached to a lease, if the lease exists."""
        if id in self._leases:
            for key in self._leases.get(id).keys:
                self._check_range(key, _SINGLE_KEY, required)

    def _check_range(self, key: bytes, end: bytes, required: PermissionType) -> None:
        self._auth.check(self._user, self._revision, key, end, required)
