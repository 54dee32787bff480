"""etcd's Auth service (etcdserverpb.Auth), which manages users and roles and issues tokens."""

import asyncio
from collections.abc import Callable
from typing import Any

from pybernetes.logs import get_logger
from pybernetes.rpc.etcd import auth_pb2, rpc_auth_pb2_grpc
from pybernetes.rpc.etcd import rpc_auth_pb2 as pb

from ..core import command as commands
from ..core.auth import ROOT
from ..core.errors import AuthFailed, PermissionNotGiven, StoreError
from ..core.mvcc import ALL_FROM
from ..core.permissions import Permission
from ..keyspace.authorized_store import Tokens
from ..keyspace.store import Store
from . import passwords
from .errors import Context, maps_errors

FULL_NAME = pb.DESCRIPTOR.services_by_name["Auth"].full_name

UNAUTHENTICATED = frozenset({"Authenticate"})
"""Methods that need no token, and ignore an expired one."""

ADMIN = frozenset({"AuthStatus", "UserList", "RoleList"})
"""Read methods that require root. Writes that require root are checked when applied."""

log = get_logger("auth")


class Auth(rpc_auth_pb2_grpc.AuthServicer):
    """The Auth service: users, roles and permissions.

    Changes go through the Raft log. Reads use `tokens.auth`, this member's copy of the users and
    roles, after `read_barrier` has waited for all committed changes to be applied.
    """

    def __init__(self, store: Store, tokens: Tokens) -> None:
        self._store = store
        self._tokens = tokens

    async def _change[Response](
        self, command: commands.AuthCommand, response_type: Callable[..., Response]
    ) -> Response:
        """Commit a change of users or roles, and return a response that has only a header."""
        _, revision = await self._store.write(command)
        log.info("users or roles changed", change=type(command).__name__)
        return response_type(header=self._store.header(revision))

    @maps_errors
    async def AuthEnable(
        self, request: pb.AuthEnableRequest, context: Context
    ) -> pb.AuthEnableResponse:
        """Enable authentication."""
        return await self._change(commands.AuthEnable(), pb.AuthEnableResponse)

    @maps_errors
    async def AuthDisable(
        self, request: pb.AuthDisableRequest, context: Context
    ) -> pb.AuthDisableResponse:
        """Disable authentication."""
        return await self._change(commands.AuthDisable(), pb.AuthDisableResponse)

    @maps_errors
    async def AuthStatus(
        self, request: pb.AuthStatusRequest, context: Context
    ) -> pb.AuthStatusResponse:
        """Return whether authentication is enabled, and the auth revision."""
        await self._store.node.read_barrier()
        auth = self._tokens.auth
        return pb.AuthStatusResponse(
            header=self._store.header(), enabled=auth.is_enabled, authRevision=auth.revision
        )

    @maps_errors
    async def Authenticate(
        self, request: pb.AuthenticateRequest, context: Context
    ) -> pb.AuthenticateResponse:
        """Verify a password and issue a token."""
        await self._store.node.read_barrier()
        loop = asyncio.get_running_loop()
        while True:
            auth_revision = self._tokens.auth.revision
            try:
                stored_hash = self._tokens.auth.password(request.name)
                is_correct = await loop.run_in_executor(
                    None, passwords.matches, request.password, stored_hash
                )
                if not is_correct:
                    raise AuthFailed
            except StoreError:
                log.warning("authentication refused", user=request.name)
                raise
            token = self._tokens.new()
            _, revision = await self._store.write(commands.Authenticate(request.name, token))
            # If users or roles changed meanwhile, the password may have too, so check it again.
            if self._tokens.auth.revision == auth_revision:
                return pb.AuthenticateResponse(header=self._store.header(revision), token=token)

    @maps_errors
    async def UserAdd(
        self, request: pb.AuthUserAddRequest, context: Context
    ) -> pb.AuthUserAddResponse:
        """Create a user."""
        no_password = request.options.no_password
        password = b"" if no_password else await _hash_in_thread(request.password)
        command = commands.UserAdd(request.name, password, no_password)
        return await self._change(command, pb.AuthUserAddResponse)

    @maps_errors
    async def UserGet(
        self, request: pb.AuthUserGetRequest, context: Context
    ) -> pb.AuthUserGetResponse:
        """List a user's roles; allowed for root and for that user."""
        user_name = await self._caller_name(context)
        auth = self._tokens.auth  # only now: a snapshot may replace it during the read barrier
        if user_name != request.name:
            auth.check_admin(user_name)
        roles = auth.user(request.name).roles
        return pb.AuthUserGetResponse(header=self._store.header(), roles=roles)

    @maps_errors
    async def UserList(
        self, request: pb.AuthUserListRequest, context: Context
    ) -> pb.AuthUserListResponse:
        """List all users."""
        await self._store.node.read_barrier()
        users = [user.name for user in self._tokens.auth.data().users]
        return pb.AuthUserListResponse(header=self._store.header(), users=users)

    @maps_errors
    async def UserDelete(
        self, request: pb.AuthUserDeleteRequest, context: Context
    ) -> pb.AuthUserDeleteResponse:
        """Delete a user."""
        return await self._change(commands.UserDelete(request.name), pb.AuthUserDeleteResponse)

    @maps_errors
    async def UserChangePassword(
        self, request: pb.AuthUserChangePasswordRequest, context: Context
    ) -> pb.AuthUserChangePasswordResponse:
        """Change a user's password and invalidate the user's tokens."""
        command = commands.UserChangePassword(request.name, await _hash_in_thread(request.password))
        return await self._change(command, pb.AuthUserChangePasswordResponse)

    @maps_errors
    async def UserGrantRole(
        self, request: pb.AuthUserGrantRoleRequest, context: Context
    ) -> pb.AuthUserGrantRoleResponse:
        """Grant a role to a user."""
        command = commands.UserGrantRole(request.user, request.role)
        return await self._change(command, pb.AuthUserGrantRoleResponse)

    @maps_errors
    async def UserRevokeRole(
        self, request: pb.AuthUserRevokeRoleRequest, context: Context
    ) -> pb.AuthUserRevokeRoleResponse:
        """Revoke a role from a user."""
        command = commands.UserRevokeRole(request.name, request.role)
        return await self._change(command, pb.AuthUserRevokeRoleResponse)

    @maps_errors
    async def RoleAdd(
        self, request: pb.AuthRoleAddRequest, context: Context
    ) -> pb.AuthRoleAddResponse:
        """Create a role."""
        return await self._change(commands.RoleAdd(request.name), pb.AuthRoleAddResponse)

    @maps_errors
    async def RoleGet(
        self, request: pb.AuthRoleGetRequest, context: Context
    ) -> pb.AuthRoleGetResponse:
        """List a role's permissions; allowed for root and for users with that role."""
        user_name = await self._caller_name(context)
        auth = self._tokens.auth  # only now: a snapshot may replace it during the read barrier
        if auth.is_enabled:
            has_role = user_name and request.role in auth.user(user_name).roles
            if not has_role:
                auth.check_admin(user_name)
        permissions = auth.role(request.role).permissions
        if request.role == ROOT:  # report access to the whole key range
            permissions = (Permission(b"", ALL_FROM, commands.PermissionType.READWRITE),)
        return pb.AuthRoleGetResponse(
            header=self._store.header(), perm=map(_permission_message, permissions)
        )

    @maps_errors
    async def RoleList(
        self, request: pb.AuthRoleListRequest, context: Context
    ) -> pb.AuthRoleListResponse:
        """List all roles."""
        await self._store.node.read_barrier()
        roles = [role.name for role in self._tokens.auth.data().roles]
        return pb.AuthRoleListResponse(header=self._store.header(), roles=roles)

    @maps_errors
    async def RoleDelete(
        self, request: pb.AuthRoleDeleteRequest, context: Context
    ) -> pb.AuthRoleDeleteResponse:
        """Delete a role and revoke it from all users."""
        return await self._change(commands.RoleDelete(request.role), pb.AuthRoleDeleteResponse)

    @maps_errors
    async def RoleGrantPermission(
        self, request: pb.AuthRoleGrantPermissionRequest, context: Context
    ) -> pb.AuthRoleGrantPermissionResponse:
        """Grant a role a permission on a key range."""
        if not request.HasField("perm"):
            raise PermissionNotGiven
        permission = request.perm
        try:
            allowed = commands.PermissionType(permission.permType)
        except ValueError:
            raise PermissionNotGiven from None
        command = commands.RoleGrantPermission(
            request.name, allowed, permission.key, permission.range_end
        )
        return await self._change(command, pb.AuthRoleGrantPermissionResponse)

    @maps_errors
    async def RoleRevokePermission(
        self, request: pb.AuthRoleRevokePermissionRequest, context: Context
    ) -> pb.AuthRoleRevokePermissionResponse:
        """Revoke a role's permission on a key range."""
        command = commands.RoleRevokePermission(request.role, request.key, request.range_end)
        return await self._change(command, pb.AuthRoleRevokePermissionResponse)

    async def _caller_name(self, context: Context) -> str:
        """Return the caller's user name after a read barrier; "" if authentication is off."""
        await self._store.node.read_barrier()
        if not self._tokens.auth.is_enabled:
            return ""
        auth_info = await self._tokens.identify(context)
        return auth_info.user


async def _hash_in_thread(password: str) -> bytes:
    return await asyncio.get_running_loop().run_in_executor(None, passwords.hash_password, password)


def _permission_message(permission: Permission) -> auth_pb2.Permission:
    permission_type: Any = int(permission.allowed)
    return auth_pb2.Permission(
        permType=permission_type, key=permission.key, range_end=permission.end
    )
