from io import BytesIO
from typing import Any

import pytest

from pybernetes.services.store.core import errors, snapshot
from pybernetes.services.store.core.auth import Auth
from pybernetes.services.store.core.command import (
    Alarm,
    AlarmAction,
    AlarmType,
    As,
    AuthCommand,
    AuthDisable,
    AuthEnable,
    Authenticate,
    Compact,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    LeaseExpire,
    LeaseGrant,
    LeaseRenew,
    LeaseRevoke,
    LeaseTimeToLive,
    PermissionType,
    Plain,
    Put,
    Range,
    RoleAdd,
    RoleDelete,
    RoleGrantPermission,
    RoleRevokePermission,
    Txn,
    UserAdd,
    UserChangePassword,
    UserDelete,
    UserGrantRole,
    UserRevokeRole,
    decode,
    encode,
)
from pybernetes.services.store.core.mvcc import ALL_FROM
from pybernetes.services.store.core.permissions import Permission, Ranges
from pybernetes.services.store.core.state import State

READ, WRITE, BOTH = PermissionType
ROOT: tuple[AuthCommand, ...] = (UserAdd("root", b"*", False), UserGrantRole("root", "root"))
ANN: tuple[AuthCommand, ...] = (
    UserAdd("ann", b"*", False),
    RoleAdd("reader"),
    RoleGrantPermission("reader", READ, b"a", b"c"),
    RoleGrantPermission("reader", BOTH, b"c", b"d"),
    UserGrantRole("ann", "reader"),
)


def apply_all(state: State, *commands: Plain) -> State:
    for command in commands:
        result = state.apply(command, 0).result
        assert not isinstance(result, errors.StoreError), result
    return state


def auth_enabled_state() -> State:
    return apply_all(State(), *ROOT, *ANN, AuthEnable())


def apply_as(state: State, command: Plain, user: str | None = None) -> Any:
    """Apply a command as a user, or anonymously; return the result or the error type."""
    if user is not None:
        wrapped = As(user, state.auth.revision, command)
        result = state.apply(decode(encode(wrapped)), 0).result
    else:
        result = state.apply(command, 0).result
    return type(result) if isinstance(result, errors.StoreError) else result


# Users and roles


def test_enabling_auth_requires_a_root_user_with_the_root_role() -> None:
    state = State()
    assert apply_as(state, AuthEnable()) is errors.RootUserNotExist
    apply_all(state, ROOT[0])
    assert apply_as(state, AuthEnable()) is errors.RootRoleNotExist
    apply_all(state, ROOT[1], AuthEnable())
    assert apply_as(state, AuthEnable(), "root") is None
    assert state.auth.is_enabled


@pytest.mark.parametrize(
    ("command", "error"),
    [
        (UserAdd("", b"", False), errors.UserEmpty),
        (UserAdd("ann", b"", False), errors.UserAlreadyExists),
        (UserDelete("bob"), errors.UserNotFound),
        (UserChangePassword("bob", b""), errors.UserNotFound),
        (UserGrantRole("bob", "reader"), errors.UserNotFound),
        (UserGrantRole("ann", "writer"), errors.RoleNotFound),
        (UserRevokeRole("ann", "root"), errors.RoleNotGranted),
        (RoleAdd(""), errors.RoleEmpty),
        (RoleAdd("reader"), errors.RoleAlreadyExists),
        (RoleDelete("writer"), errors.RoleNotFound),
        (RoleGrantPermission("writer", READ, b"a", b""), errors.RoleNotFound),
        (RoleGrantPermission("reader", READ, b"b", b"a"), errors.InvalidAuthMgmt),
        (RoleGrantPermission("reader", READ, b"", b""), errors.InvalidAuthMgmt),
        (RoleRevokePermission("reader", b"x", b""), errors.PermissionNotGranted),
        (RoleRevokePermission("writer", b"x", b""), errors.RoleNotFound),
        (UserDelete("root"), errors.InvalidAuthMgmt),
        (UserRevokeRole("root", "root"), errors.InvalidAuthMgmt),
        (RoleDelete("root"), errors.InvalidAuthMgmt),
    ],
)
def test_invalid_user_and_role_changes_are_rejected(
    command: AuthCommand, error: type[errors.StoreError]
) -> None:
    state = auth_enabled_state()
    before = state.auth.data()
    assert apply_as(state, command, "root") is error
    assert state.auth.data() == before


def test_every_change_increments_the_auth_revision() -> None:
    state = State()
    assert state.auth.revision == 1
    apply_all(state, *ROOT)
    assert state.auth.revision == 3
    apply_all(state, UserGrantRole("root", "root"), AuthEnable())
    assert state.auth.revision == 3
    assert apply_as(state, AuthDisable(), "root") is None
    assert state.auth.revision == 4


def test_deleted_role_is_revoked_from_all_users() -> None:
    state = auth_enabled_state()
    assert apply_as(state, RoleDelete("reader"), "root") is None
    assert state.auth.user("ann").roles == ()


def test_users_and_roles_are_part_of_a_snapshot() -> None:
    state = auth_enabled_state()
    apply_all(state, Authenticate("ann", "token"))
    _, restored = snapshot.decode(BytesIO(b"".join(snapshot.encode(state, 9, 4))))
    assert restored.auth.data() == state.auth.data()
    assert restored.auth.tokens == {}
    assert apply_as(restored, Put(b"k", b"v")) is errors.UserEmpty


# Tokens


def test_password_change_user_deletion_and_auth_disable_revoke_tokens() -> None:
    state = auth_enabled_state()
    for token in ("1", "2"):
        apply_all(state, Authenticate("ann", token))
    apply_all(state, Authenticate("root", "3"))
    apply_as(state, UserChangePassword("ann", b"new"), "root")
    assert state.auth.tokens == {"3": "root"}
    apply_all(state, Authenticate("ann", "4"))
    apply_as(state, UserDelete("ann"), "root")
    assert state.auth.tokens == {"3": "root"}
    apply_as(state, AuthDisable(), "root")
    assert state.auth.tokens == {}


def test_unknown_and_passwordless_users_cannot_authenticate() -> None:
    state = State()
    assert apply_as(state, Authenticate("ann", "1")) is errors.AuthNotEnabled
    state = auth_enabled_state()
    apply_as(state, UserAdd("cert", b"", True), "root")
    for user in ("bob", "cert"):
        assert apply_as(state, Authenticate(user, "1")) is errors.AuthFailed
    for user, error in (("bob", errors.AuthFailed), ("cert", errors.NoPasswordUser)):
        with pytest.raises(error):
            state.auth.password(user)
    with pytest.raises(errors.AuthNotEnabled):
        Auth().password("ann")


# Permissions


@pytest.mark.parametrize(
    ("command", "is_allowed"),
    [
        (Range(b"b"), True),
        (Range(b"a", b"d"), True),  # two permissions together
        (Range(b"a", b"d\0"), False),
        (Range(b"c", ALL_FROM), False),
        (Range(b"d"), False),
        (Put(b"c", b"v"), True),
        (Put(b"b", b"v"), False),
        (Put(b"d", b"v"), False),
        (DeleteRange(b"c", b"d"), True),
        (DeleteRange(b"b", b"d"), False),
        (Txn((), (Put(b"c", b"v"),), (Range(b"a"),)), True),
        (Txn((), (), (Put(b"b", b"v"),)), False),
        (Txn((), (Txn((), (Put(b"b", b"v"),), ()),), ()), False),
        (
            Txn((Compare(CompareResult.EQUAL, CompareTarget.MOD, b"x", 0),), (Range(b"a"),), ()),
            False,
        ),
        (UserAdd("eve", b"", False), False),
        (LeaseGrant(7, 60), True),
        (Compact(1), True),
    ],
)
def test_commands_are_authorized_by_role_permissions(command: Plain, *, is_allowed: bool) -> None:
    state = apply_all(State(), Put(b"b", b"v"), *ROOT, *ANN, AuthEnable())
    assert (apply_as(state, command, "ann") is not errors.PermissionDenied) == is_allowed
    assert apply_as(state, command, "root") is not errors.PermissionDenied
    assert apply_as(state, command, "bob") is not None


def test_prev_kv_requires_read_permission() -> None:
    state = auth_enabled_state()
    for command in (
        RoleAdd("writer"),
        RoleGrantPermission("writer", WRITE, b"w", b""),
        UserAdd("will", b"", False),
        UserGrantRole("will", "writer"),
    ):
        assert apply_as(state, command, "root") is None
    assert apply_as(state, Put(b"w", b"v"), "will") is not errors.PermissionDenied
    for secret in (Put(b"w", b"v", prev_kv=True), DeleteRange(b"w", prev_kv=True)):
        assert apply_as(state, secret, "will") is errors.PermissionDenied
        assert apply_as(state, Txn((), (secret,), ()), "will") is errors.PermissionDenied


def test_lease_operations_require_permission_on_attached_keys() -> None:
    state = apply_all(State(), LeaseGrant(1, 60), LeaseGrant(2, 60), Put(b"x", b"v", lease=1))
    apply_all(state, Put(b"b", b"v", lease=2), *ROOT, *ANN, AuthEnable())
    assert apply_as(state, LeaseRevoke(1), "ann") is errors.PermissionDenied
    assert apply_as(state, LeaseRevoke(2), "ann") is errors.PermissionDenied
    assert apply_as(state, Put(b"c", b"v", lease=1), "ann") is errors.PermissionDenied
    assert apply_as(state, LeaseTimeToLive(1, keys=True), "ann") is errors.PermissionDenied
    assert apply_as(state, LeaseTimeToLive(2, keys=True), "ann").keys == (b"b",)
    assert apply_as(state, LeaseTimeToLive(1), "ann").id == 1
    assert apply_as(state, LeaseRevoke(1), "root") is None


def test_anonymous_callers_may_only_use_leases() -> None:
    state = auth_enabled_state()
    for command in (Put(b"c", b"v"), Range(b"c"), DeleteRange(b"c"), Txn((), (Range(b"c"),), ())):
        assert apply_as(state, command) is errors.UserEmpty
    assert apply_as(state, UserAdd("eve", b"", False)) is errors.UserEmpty
    assert apply_as(state, AuthDisable()) is errors.UserEmpty
    for allowed in (LeaseGrant(1, 60), LeaseRenew(1), LeaseExpire((1,)), LeaseRevoke(1)):
        assert apply_as(state, allowed) is not errors.UserEmpty


def test_command_with_an_old_auth_revision_is_rejected() -> None:
    state = auth_enabled_state()
    old = As("ann", state.auth.revision, Put(b"c", b"v"))
    apply_as(state, UserRevokeRole("ann", "reader"), "root")
    assert isinstance(state.apply(old, 0).result, errors.AuthOldRevision)
    assert apply_as(state, old.command, "ann") is errors.PermissionDenied


def test_alarms_apply_to_authenticated_users() -> None:
    state = auth_enabled_state()
    apply_all(state, Alarm(AlarmAction.ACTIVATE, 1, AlarmType.NOSPACE))
    assert apply_as(state, Put(b"c", b"v"), "ann") is errors.NoSpace
    assert apply_as(state, Put(b"d", b"v"), "ann") is errors.PermissionDenied
    assert apply_as(state, DeleteRange(b"c"), "ann") is not errors.NoSpace


@pytest.mark.parametrize(
    ("key", "end", "is_covered"),
    [
        (b"a", b"", True),
        (b"a", b"b", True),
        (b"a", b"c", False),
        (b"b", b"", False),
        (b"m", b"", True),
        (b"m", b"m\0", True),
        (b"m", b"n", False),
        (b"x", ALL_FROM, True),
        (b"y", b"z", True),
        (b"w", ALL_FROM, False),
    ],
)
def test_ranges_cover_only_contained_key_ranges(
    key: bytes, end: bytes, *, is_covered: bool
) -> None:
    ranges = Ranges(
        Permission(start, stop, READ)
        for start, stop in ((b"x", ALL_FROM), (b"a", b"b"), (b"m", b""), (b"aa", b"ab"))
    )
    assert ranges.cover(key, end) == is_covered
