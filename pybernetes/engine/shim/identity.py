"""Resolves a container's user and groups: the pod spec first, then the image and its files."""

import os
import stat
from collections.abc import Callable
from contextlib import suppress

from pybernetes.linux import namespaces, prctl, users

from ..spec import Spec, StartError


def complete(spec: Spec, locate: Callable[[str], str] = str) -> None:
    """Resolve user, group, groups and HOME from the image's files, which `locate` finds.

    Containers on the host's files get only the IDs in the pod spec, not the host's group
    memberships.
    """
    if not spec.get("layers"):
        return
    user, _, group = (spec.get("user") or "0").partition(":")
    if spec["uid"] is not None:
        user, group = str(spec["uid"]), ""
    passwd = table(locate("/etc/passwd"))
    passwd_entry = next((each for each in passwd if each[0] == user), None)
    passwd_entry = passwd_entry or next((each for each in passwd if each[2] == user), None)
    name, _, uid, gid, *rest = passwd_entry or ("", "", user, "0")
    groups = table(locate("/etc/group"))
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


def has_real_ids(spec: Spec) -> bool:
    """Return whether a rootless container may be any user. Root loses no file by that."""
    return bool(spec.get("real_ids") or (spec.get("inside_userns") and not spec["uid"]))


def has_own_ids(spec: Spec) -> bool:
    """Return whether the container can switch to its IDs, and needs no further user namespace."""
    if spec["mode"] != "user":
        return not spec.get("users")
    uid, gid = spec["uid"] or 0, spec["gid"] or 0
    is_mapped = uid <= users.last_ids().uid and gid <= users.last_ids().gid
    return has_real_ids(spec) and is_mapped


def take(spec: Spec) -> None:
    """Switch to the container's user and groups, dropping all other groups."""
    uid, gid, groups = spec.get("uid"), spec.get("gid"), spec.get("groups") or []
    if spec["mode"] == "user":
        take_rootless(uid or 0, gid or 0, groups, is_real=has_real_ids(spec))
        return
    if spec["mode"] == "root":
        chown_streams((uid or 0) + spec.get("first_user", 0))
    elif spec["mode"] == "plain" and uid and os.geteuid() == 0:
        with suppress(PermissionError):  # without CAP_CHOWN only /dev/stdout cannot be opened
            chown_streams(uid)
    if spec.get("users"):  # from here on, IDs are those of the pod's user namespace
        namespaces.enter(spec["users"])
        uid, gid = uid or 0, gid or 0
    if spec["mode"] == "plain" and uid is None and gid is None and not groups:
        return
    switch(uid, gid, groups)


def take_rootless(uid: int, gid: int, groups: list[int], *, is_real: bool) -> None:
    """Switch to the nearest IDs of the namespace; a nested one renames them if they differ.

    Without real IDs, the nearest are always root's.
    """
    last_uid, last_gid = users.last_ids()
    nearest = (min(uid, last_uid), min(gid, last_gid)) if is_real else (0, 0)
    if is_real or nearest == (uid, gid):
        chown_streams(nearest[0])
        switch(*nearest, [min(each, last_gid) for each in groups])
    if nearest != (uid, gid):
        prctl.prctl(prctl.SET_DUMPABLE)  # or the ID maps would belong to root
        users.enter(uid, gid)


def switch(uid: int | None, gid: int | None, groups: list[int]) -> None:
    """Set the groups if that is allowed, and then the IDs that are given."""
    if os.geteuid() == 0 and users.may_set_groups():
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
