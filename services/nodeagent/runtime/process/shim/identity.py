"""Resolves a container's user and groups: the pod spec first, then the image and its files."""

import os
import stat
from contextlib import suppress

from . import users
from .system import CLONE_NEWUSER, StartError, call
from .types import Spec


def complete(spec: Spec) -> None:
    """Fill in user, group, groups and HOME as the new root's own files have them.

    Containers on the machine's own files are who the pod says and nobody else: that they run there
    makes them no members of its groups.
    """
    if not spec.get("layers"):
        return
    wanted, _, group = (spec.get("user") or "0").partition(":")
    if spec["uid"] is not None:
        wanted, group = str(spec["uid"]), ""
    known = table("/etc/passwd")
    found = next((each for each in known if each[0] == wanted), None)
    found = found or next((each for each in known if each[2] == wanted), None)
    name, _, uid, gid, *rest = found or ("", "", wanted, "0")
    groups = table("/etc/group")
    gid = next((each[2] for each in groups if group and group in (each[0], each[2])), group or gid)
    if not uid.isdigit():
        raise StartError(f"unable to find user {wanted}: no matching entries in passwd file")
    if not gid.isdigit():
        raise StartError(f"unable to find group {group}: no matching entries in group file")
    others = [int(each[2]) for each in groups if name and name in each[3].split(",")]
    spec["uid"] = int(uid)
    spec["gid"] = int(gid) if spec["gid"] is None else spec["gid"]
    if not spec.get("strict_groups"):
        spec["groups"] = sorted({*(spec["groups"] or ()), *others})
    spec["env"].setdefault("HOME", rest[1] if len(rest) > 1 and rest[1] else "/")


def table(path: str) -> list[list[str]]:
    """Return the lines of /etc/passwd or /etc/group, in fields; none if there is no such file."""
    with suppress(FileNotFoundError), open(path, errors="replace") as file:
        return [line.rstrip("\n").split(":") for line in file if line.count(":") > 2]
    return []


def take(spec: Spec) -> None:
    """Become the user that a container is, with its groups and no others."""
    uid, gid, groups = spec.get("uid"), spec.get("gid"), spec.get("groups") or []
    if spec["mode"] == "root":
        give_streams((uid or 0) + spec.get("first_user", 0))
    elif spec["mode"] == "plain" and uid and os.geteuid() == 0:
        with suppress(PermissionError):  # without CAP_CHOWN only /dev/stdout cannot be opened
            give_streams(uid)
    if spec.get("users"):  # from here on, numbers are those of the pod
        call("setns", spec["users"], CLONE_NEWUSER)
        uid, gid = uid or 0, gid or 0
    if spec["mode"] == "plain" and uid is None and gid is None and not groups:
        return
    if spec["mode"] == "user" and (uid or gid):
        users.enter(uid or 0, gid or 0)  # the only user that there is becomes this one
        return
    if os.geteuid() == 0 and may_set_groups():
        os.setgroups([*([] if gid is None else [gid]), *(each for each in groups if each != gid)])
    if gid is not None:
        os.setresgid(gid, gid, gid)
    if uid is not None:
        os.setresuid(uid, uid, uid)


def give_streams(uid: int) -> None:
    """Let a user open again what it reads and writes, as /dev/stdout."""
    for descriptor in (0, 1, 2):
        if stat.S_ISFIFO(os.fstat(descriptor).st_mode) or os.isatty(descriptor):
            os.fchown(descriptor, uid, -1)


def may_set_groups() -> bool:
    """Say whether this user namespace knows groups."""
    with open("/proc/self/setgroups") as file:
        return file.read() == "allow\n"
