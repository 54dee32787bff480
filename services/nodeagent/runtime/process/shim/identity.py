"""Resolves a container's user and groups: the pod spec first, then the image and its files."""

import os
import stat
from contextlib import suppress

from . import users
from .system import CLONE_NEWUSER, StartError, call
from .types import Spec


def complete(spec: Spec) -> None:
    """Resolve user, group, groups and HOME from the new root's passwd and group files.

    Containers on the host's files get only the IDs in the pod spec, not the host's group
    memberships.
    """
    if not spec.get("layers"):
        return
    user, _, group = (spec.get("user") or "0").partition(":")
    if spec["uid"] is not None:
        user, group = str(spec["uid"]), ""
    passwd = table("/etc/passwd")
    passwd_entry = next((each for each in passwd if each[0] == user), None)
    passwd_entry = passwd_entry or next((each for each in passwd if each[2] == user), None)
    name, _, uid, gid, *rest = passwd_entry or ("", "", user, "0")
    groups = table("/etc/group")
    gid = next((each[2] for each in groups if group and group in (each[0], each[2])), group or gid)
    if not uid.isdigit():
        raise StartError(f"unable to find user {user}: no matching entries in passwd file")
    if not gid.isdigit():
        raise StartError(f"unable to find group {group}: no matching entries in group file")
    member_of = [int(each[2]) for each in groups if name and name in each[3].split(",")]
    spec["uid"] = int(uid)
    spec["gid"] = int(gid) if spec["gid"] is None else spec["gid"]
    if not spec.get("strict_groups"):
        spec["groups"] = sorted({*(spec["groups"] or ()), *member_of})
    spec["env"].setdefault("HOME", rest[1] if len(rest) > 1 and rest[1] else "/")


def table(path: str) -> list[list[str]]:
    """Parse /etc/passwd or /etc/group into rows of fields; empty if the file is missing."""
    with suppress(FileNotFoundError), open(path, errors="replace") as file:
        return [line.rstrip("\n").split(":") for line in file if line.count(":") > 2]
    return []


def take(spec: Spec) -> None:
    """Switch to the container's user and groups, dropping all other groups."""
    uid, gid, groups = spec.get("uid"), spec.get("gid"), spec.get("groups") or []
    if spec["mode"] == "root":
        chown_streams((uid or 0) + spec.get("first_user", 0))
    elif spec["mode"] == "plain" and uid and os.geteuid() == 0:
        with suppress(PermissionError):  # without CAP_CHOWN only /dev/stdout cannot be opened
            chown_streams(uid)
    if spec.get("users"):  # from here on, IDs are those of the pod's user namespace
        call("setns", spec["users"], CLONE_NEWUSER)
        uid, gid = uid or 0, gid or 0
    if spec["mode"] == "plain" and uid is None and gid is None and not groups:
        return
    if spec["mode"] == "user" and (uid or gid):
        users.enter(uid or 0, gid or 0)  # maps the only available user to this UID
        return
    if os.geteuid() == 0 and may_set_groups():
        os.setgroups([*([] if gid is None else [gid]), *(each for each in groups if each != gid)])
    if gid is not None:
        os.setresgid(gid, gid, gid)
    if uid is not None:
        os.setresuid(uid, uid, uid)


def chown_streams(uid: int) -> None:
    """Chown the standard streams, so that the user can reopen them, as with /dev/stdout."""
    for descriptor in (0, 1, 2):
        if stat.S_ISFIFO(os.fstat(descriptor).st_mode) or os.isatty(descriptor):
            os.fchown(descriptor, uid, -1)


def may_set_groups() -> bool:
    """Return whether setgroups is allowed in this user namespace."""
    with open("/proc/self/setgroups") as file:
        return file.read() == "allow\n"
