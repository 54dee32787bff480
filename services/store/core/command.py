"""The commands of the store's replicated state machine, and their encoding for the Raft log.

Most commands and fields mirror etcd's gRPC requests.

The first byte of an encoded command is the version of the format, so that a member rejects a
command of another version instead of misreading it.
"""

from enum import IntEnum

import msgspec

FORMAT = 1
"""Increment on every change to a Struct below that older members would misread."""


class SortOrder(IntEnum):
    """The sort order of a Range; the values match etcd's."""

    NONE = 0
    ASCEND = 1
    DESCEND = 2


class SortTarget(IntEnum):
    """The field that a Range sorts by; the values match etcd's."""

    KEY = 0
    VERSION = 1
    CREATE = 2
    MOD = 3
    VALUE = 4


class CompareResult(IntEnum):
    """The operator of a Compare; the values match etcd's."""

    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


class CompareTarget(IntEnum):
    """The field that a Compare tests; the values match etcd's."""

    VERSION = 0
    CREATE = 1
    MOD = 2
    VALUE = 3
    LEASE = 4


class AlarmAction(IntEnum):
    """The action of an Alarm command; the values match etcd's."""

    GET = 0
    ACTIVATE = 1
    DEACTIVATE = 2


class AlarmType(IntEnum):
    """The type of an alarm; the values match etcd's."""

    NONE = 0
    NOSPACE = 1
    CORRUPT = 2


class PermissionType(IntEnum):
    """The access that a permission grants; the values match etcd's."""

    READ = 0
    WRITE = 1
    READWRITE = 2


class _Command(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Base class of all commands: encoded as an array with the tag first."""


class Range(_Command, frozen=True, tag=1):
    """Read the keys from `key` up to, but not including, `end`.

    An empty `end` selects only `key`, and a zero byte selects all keys from `key` on.
    """

    key: bytes
    end: bytes = b""
    limit: int = 0
    revision: int = 0
    sort_order: SortOrder = SortOrder.NONE
    sort_target: SortTarget = SortTarget.KEY
    keys_only: bool = False
    count_only: bool = False
    min_mod_revision: int = 0
    max_mod_revision: int = 0
    min_create_revision: int = 0
    max_create_revision: int = 0


class Put(_Command, frozen=True, tag=2):
    """Write one key."""

    key: bytes
    value: bytes
    lease: int = 0
    prev_kv: bool = False
    ignore_value: bool = False
    ignore_lease: bool = False


class DeleteRange(_Command, frozen=True, tag=3):
    """Delete keys; `end` as in a Range."""

    key: bytes
    end: bytes = b""
    prev_kv: bool = False


class Compare(_Command, frozen=True):
    """A condition of a transaction, on every key of a range."""

    result: CompareResult
    target: CompareTarget
    key: bytes
    operand: int | bytes
    """The value to compare with: bytes if the target is VALUE, otherwise an integer."""
    end: bytes = b""


class Txn(_Command, frozen=True, tag=4):
    """Run `success` if all comparisons hold, otherwise `failure`, atomically at one revision."""

    compare: tuple[Compare, ...]
    success: "tuple[Operation, ...]"
    failure: "tuple[Operation, ...]"


class Compact(_Command, frozen=True, tag=5):
    """Discard versions that were superseded before a revision."""

    revision: int


class LeaseGrant(_Command, frozen=True, tag=6):
    """Create a lease; the proposer chooses the ID, so that all members agree."""

    id: int
    ttl_s: int


class LeaseRevoke(_Command, frozen=True, tag=7):
    """Revoke a lease and delete its keys."""

    id: int


class LeaseRenew(_Command, frozen=True, tag=8):
    """Reset a lease's TTL."""

    id: int


class LeaseExpire(_Command, frozen=True, tag=9):
    """Revoke those listed leases that have expired, and delete their keys."""

    ids: tuple[int, ...]


class LeaseRestart(_Command, frozen=True, tag=10):
    """Reset every lease's TTL on the clock of a new leader."""


class LeaseTimeToLive(_Command, frozen=True, tag=11):
    """Read a lease's remaining TTL on the leader's clock."""

    id: int
    keys: bool = False


class Alarm(_Command, frozen=True, tag=12):
    """List, activate or deactivate alarms."""

    action: AlarmAction
    member: int = 0
    alarm: AlarmType = AlarmType.NONE


class AuthEnable(_Command, frozen=True, tag=20):
    """Enable authentication."""


class AuthDisable(_Command, frozen=True, tag=21):
    """Disable authentication."""


class Authenticate(_Command, frozen=True, tag=22):
    """Register a token for an authenticated user."""

    user: str
    token: str


class UserAdd(_Command, frozen=True, tag=23):
    """Create a user; the password is hashed already."""

    name: str
    password: bytes
    no_password: bool


class UserDelete(_Command, frozen=True, tag=24):
    """Delete a user."""

    name: str


class UserChangePassword(_Command, frozen=True, tag=25):
    """Change a user's password; the password is already hashed."""

    name: str
    password: bytes


class UserGrantRole(_Command, frozen=True, tag=26):
    """Grant a role to a user."""

    name: str
    role: str


class UserRevokeRole(_Command, frozen=True, tag=27):
    """Revoke a role from a user."""

    name: str
    role: str


class RoleAdd(_Command, frozen=True, tag=28):
    """Create a role."""

    name: str


class RoleDelete(_Command, frozen=True, tag=29):
    """Delete a role and revoke it from all users."""

    name: str


class RoleGrantPermission(_Command, frozen=True, tag=30):
    """Grant a role a permission on a key range."""

    name: str
    allowed: PermissionType
    key: bytes
    end: bytes


class RoleRevokePermission(_Command, frozen=True, tag=31):
    """Revoke a role's permission on a key range."""

    name: str
    key: bytes
    end: bytes


AuthCommand = (
    AuthEnable
    | AuthDisable
    | UserAdd
    | UserDelete
    | UserChangePassword
    | UserGrantRole
    | UserRevokeRole
    | RoleAdd
    | RoleDelete
    | RoleGrantPermission
    | RoleRevokePermission
)
"""Commands that require the root role."""


class MemberAdd(_Command, frozen=True, tag=40):
    """Add a member that will start later."""

    id: int
    peer_urls: tuple[str, ...]
    is_learner: bool


class MemberPromote(_Command, frozen=True, tag=41):
    """Promote a learner to a voter."""

    id: int


class MemberUpdate(_Command, frozen=True, tag=42):
    """Change a member's peer URLs."""

    id: int
    peer_urls: tuple[str, ...]


class MemberRemove(_Command, frozen=True, tag=43):
    """Remove a member permanently."""

    id: int


class MemberPublish(_Command, frozen=True, tag=44):
    """Publish a member's name and client URLs."""

    id: int
    name: str
    client_urls: tuple[str, ...]


MembershipChange = MemberAdd | MemberPromote | MemberUpdate | MemberRemove
"""Commands that change the membership or peer URLs; only one runs at a time."""

Operation = Range | Put | DeleteRange | Txn
Plain = (
    Range
    | Put
    | DeleteRange
    | Txn
    | Compact
    | LeaseGrant
    | LeaseRevoke
    | LeaseRenew
    | LeaseExpire
    | LeaseRestart
    | LeaseTimeToLive
    | Alarm
    | Authenticate
    | AuthCommand
    | MemberAdd
    | MemberPromote
    | MemberUpdate
    | MemberRemove
    | MemberPublish
)
"""All commands except the `As` wrapper."""


class As(_Command, frozen=True, tag=13):
    """Wraps a command so that it runs as an authenticated user.

    `auth_revision` is the version of the users and roles at the time when the user was checked.
    """

    user: str
    auth_revision: int
    command: Plain


Command = Plain | As

_VERSION = bytes((FORMAT,))
_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Command] = msgspec.msgpack.Decoder(Command)


class UnknownFormat(ValueError):
    """A command was encoded in an unknown format version."""


def encode(command: Command) -> bytes:
    """Encode a command, prefixed with the format version."""
    return _VERSION + _encoder.encode(command)


def decode(data: bytes) -> Command:
    """Decode a command; raise UnknownFormat for another format version."""
    if not data or data[0] != FORMAT:
        raise UnknownFormat(
            f"command format {data[0] if data else 'none'}: this version of the store reads"
            f" {FORMAT}"
        )
    return _decoder.decode(memoryview(data)[1:])
