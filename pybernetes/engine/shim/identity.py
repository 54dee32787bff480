"""Resolves a container's user and groups: its spec first, then the image and its files."""

import os
import stat
from collections.abc import Callable, Sequence
from contextlib import suppress

from pybernetes.linux import namespaces, prctl, users

from ..spec import Spec, StartError


def resolved(spec: Spec, locate: Callable[[str], str] = str) -> Spec:
    """Add user, group, groups and HOME from the image's files, which `locate` finds.

    A container on the host's files gets only the IDs in its spec, not the host's memberships.
    """
    if not spec.layers:
        return spec
    user, _, group = (spec.user or "0").partition(":")
    if spec.uid is not None:
        user, group = str(spec.uid), ""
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
    home = rest[1] if len(rest) > 1 and rest[1] else "/"
    return spec._replace(
        uid=int(uid),
        gid=int(gid) if spec.gid is None else spec.gid,
        groups=spec.groups if spec.strict_groups else sorted({*spec.groups, *member_of}),
        env={**spec.env, "HOME": spec.env.get("HOME", home)},  # a default is last, as in runc
    )


def table(path: str) -> list[list[str]]:
    """Parse /etc/passwd or /etc/group into rows of fields; empty if the file is missing."""
    with suppress(FileNotFoundError), open(path, errors="replace") as file:
        return [line.rstrip("\n").split(":") for line in file if line.count(":") > 2]
    return []


def has_real_ids(spec: Spec) -> bool:
    """Return whether a rootless container may be any user. Root loses no file by that."""
    return spec.real_ids or (spec.inside_userns and not spec.uid)


def has_own_ids(spec: Spec) -> bool:
    """Return whether the container can switch to its IDs, and needs no further user namespace."""
    if not spec.mode.is_rootless:
        return not spec.userns
    last = users.last_ids()
    return has_real_ids(spec) and (spec.uid or 0) <= last.uid and (spec.gid or 0) <= last.gid


def take(spec: Spec, userns: int | None) -> None:
    """Switch to the container's user and groups, dropping all other groups."""
    uid, gid, groups = spec.uid, spec.gid, spec.groups
    if spec.mode.is_rootless:
        take_rootless(uid or 0, gid or 0, groups, is_real=has_real_ids(spec))
        return
    if spec.mode.is_host_root:
        chown_streams((uid or 0) + spec.first_user)
    elif uid is None and gid is None and not groups:
        return
    elif uid and os.geteuid() == 0:
        with suppress(PermissionError):  # without CAP_CHOWN only /dev/stdout cannot be opened
            chown_streams(uid)
    if userns is not None:  # from here on, IDs are those of that namespace
        namespaces.enter(userns)
        uid, gid = uid or 0, gid or 0
    switch(uid, gid, groups)


def take_rootless(uid: int, gid: int, groups: Sequence[int], *, is_real: bool) -> None:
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


def switch(uid: int | None, gid: int | None, groups: Sequence[int]) -> None:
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
