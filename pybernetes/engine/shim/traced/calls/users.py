"""Handles the calls that read and change a thread's users and groups. None reaches the kernel.

The emulated IDs exist only in `thread.credentials`.

Source: setuid(2), setreuid(2), setresuid(2), setfsuid(2), getgroups(2).
"""

import errno
import struct
from collections.abc import Callable
from functools import partial
from operator import attrgetter
from typing import NamedTuple

from pybernetes.linux.capabilities import SETGID, SETUID
from pybernetes.linux.ownership_records import NO_ID

from ..actions import Action, failure
from ..credentials import Credentials, ThreadIds
from ..thread import Handler, Thread, as_int, as_unsigned

ID = struct.Struct("I")
GROUPS_MAX = 65536


class _IdKind(NamedTuple):
    """UIDs or GIDs. The calls for both follow the same rules."""

    capability: int
    """The capability that lets a thread take any ID."""
    ids_of: Callable[[Credentials], ThreadIds]
    with_ids: Callable[[Credentials, ThreadIds], Credentials]
    with_file_system_id: Callable[[Credentials, int], Credentials]


UIDS = _IdKind(
    capability=SETUID,
    ids_of=attrgetter("uids"),
    with_ids=Credentials.with_uids,
    with_file_system_id=Credentials.with_file_system_uid,
)
GIDS = _IdKind(
    capability=SETGID,
    ids_of=attrgetter("gids"),
    with_ids=Credentials.with_gids,
    with_file_system_id=Credentials.with_file_system_gid,
)


def _set_id(kind: _IdKind, thread: Thread) -> Action:
    """Handle setuid or setgid. Without the capability, only the effective ID changes."""
    new_id = as_unsigned(thread.arguments[0])
    if new_id == NO_ID:
        return -errno.EINVAL
    old = kind.ids_of(thread.credentials)
    if thread.credentials.has(kind.capability):
        _change_ids(kind, thread, real=new_id, effective=new_id, saved=new_id)
    elif new_id in (old.real, old.saved):
        _change_ids(kind, thread, real=NO_ID, effective=new_id, saved=NO_ID)
    else:
        return -errno.EPERM
    return 0


def _set_real_and_effective(kind: _IdKind, thread: Thread) -> Action:
    """Handle setreuid or setregid."""
    real, effective = map(as_unsigned, thread.arguments[:2])
    old = kind.ids_of(thread.credentials)
    _require_allowed(kind, thread, real, unprivileged_ids=(old.real, old.effective))
    _require_allowed(kind, thread, effective, unprivileged_ids=old.held)
    # The saved ID follows the effective one, unless the thread only switches to its real ID.
    saved = NO_ID
    sets_real_id = real != NO_ID
    sets_other_effective_id = effective not in (NO_ID, old.real)
    if sets_real_id or sets_other_effective_id:
        saved = old.effective if effective == NO_ID else effective
    _change_ids(kind, thread, real=real, effective=effective, saved=saved)
    return 0


def _set_held_ids(kind: _IdKind, thread: Thread) -> Action:
    """Handle setresuid or setresgid."""
    real, effective, saved = map(as_unsigned, thread.arguments[:3])
    old = kind.ids_of(thread.credentials)
    for new_id in (real, effective, saved):
        _require_allowed(kind, thread, new_id, unprivileged_ids=old.held)
    _change_ids(kind, thread, real=real, effective=effective, saved=saved)
    return 0


def _require_allowed(
    kind: _IdKind, thread: Thread, new_id: int, *, unprivileged_ids: tuple[int, ...]
) -> None:
    """Raise OSError unless a thread may take an ID."""
    if new_id == NO_ID or new_id in unprivileged_ids:
        return
    if not thread.credentials.has(kind.capability):
        raise failure(errno.EPERM)


def _change_ids(kind: _IdKind, thread: Thread, *, real: int, effective: int, saved: int) -> None:
    """Change the IDs that are not NO_ID. The file system ID follows the effective one."""
    old = kind.ids_of(thread.credentials)
    if effective == NO_ID:
        effective = old.effective
    new = ThreadIds(
        real=old.real if real == NO_ID else real,
        effective=effective,
        saved=old.saved if saved == NO_ID else saved,
        file_system=effective,
    )
    thread.credentials = kind.with_ids(thread.credentials, new)


def _set_file_system_id(kind: _IdKind, thread: Thread) -> Action:
    """Handle setfsuid or setfsgid, which return the former ID even if the change is refused."""
    new_id = as_unsigned(thread.arguments[0])
    old = kind.ids_of(thread.credentials)
    is_allowed = new_id in old.held or thread.credentials.has(kind.capability)
    if is_allowed and new_id != NO_ID:
        thread.credentials = kind.with_file_system_id(thread.credentials, new_id)
    return old.file_system


def _get_held_ids(kind: _IdKind, thread: Thread) -> Action:
    """Handle getresuid or getresgid, whose three arguments point to where the IDs go."""
    held_ids = kind.ids_of(thread.credentials).held
    for address, held_id in zip(thread.arguments[:3], held_ids, strict=True):
        thread.write(address, ID.pack(held_id))
    return 0


def _getgroups(thread: Thread) -> Action:
    capacity = as_int(thread.arguments[0])
    groups = thread.credentials.groups
    if capacity == 0:  # the program asks how much room it needs
        return len(groups)
    if capacity < len(groups):
        return -errno.EINVAL
    if groups:
        thread.write(thread.arguments[1], b"".join(map(ID.pack, groups)))
    return len(groups)


def _setgroups(thread: Thread) -> Action:
    if not thread.credentials.has(SETGID):
        return -errno.EPERM
    count = as_int(thread.arguments[0])
    if not 0 <= count <= GROUPS_MAX:
        return -errno.EINVAL
    groups = memoryview(thread.read(thread.arguments[1], count * ID.size)).cast("I")
    thread.credentials = thread.credentials._replace(groups=tuple(sorted(groups)))
    return 0


HANDLERS: dict[str, Handler] = {
    "getuid": attrgetter("credentials.uids.real"),
    "getgid": attrgetter("credentials.gids.real"),
    "geteuid": attrgetter("credentials.uids.effective"),
    "getegid": attrgetter("credentials.gids.effective"),
    "getresuid": partial(_get_held_ids, UIDS),
    "getresgid": partial(_get_held_ids, GIDS),
    "setuid": partial(_set_id, UIDS),
    "setgid": partial(_set_id, GIDS),
    "setreuid": partial(_set_real_and_effective, UIDS),
    "setregid": partial(_set_real_and_effective, GIDS),
    "setresuid": partial(_set_held_ids, UIDS),
    "setresgid": partial(_set_held_ids, GIDS),
    "setfsuid": partial(_set_file_system_id, UIDS),
    "setfsgid": partial(_set_file_system_id, GIDS),
    "getgroups": _getgroups,
    "setgroups": _setgroups,
}
