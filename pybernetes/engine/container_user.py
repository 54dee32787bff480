"""Decides a container's user, groups and HOME, from its spec and its image's accounts.

A container without an image has no `spec.layers`, and runs on the host's files. It gets only the
IDs in its spec, not the host's group memberships.

Source: containerd, pkg/oci (WithUser, WithAdditionalGIDs); runc, libcontainer (prepareEnv).
"""

from collections.abc import Callable, Sequence

from .accounts import GroupEntry, PasswdEntry, is_id, read_group, read_passwd
from .spec import Spec, StartError

PASSWD = "/etc/passwd"
GROUP = "/etc/group"


def with_resolved_user(spec: Spec, locate: Callable[[str], str] = str) -> Spec:
    """Return a spec with its UID, GID and all of its groups as numbers. Raises StartError.

    `locate` returns the path under which this process finds a file of the image. The default leaves
    the path unchanged.
    """
    is_resolved = spec.uid is not None and spec.gid is not None and spec.strict_groups
    if is_resolved or not spec.layers:
        return spec
    wanted = spec.user if spec.uid is None else str(spec.uid)
    user_name, _, group_name = wanted.partition(":")
    user = _find_user(user_name or "0", read_passwd(locate(PASSWD)))
    image_groups = read_group(locate(GROUP))
    gid = _find_gid(group_name, image_groups) if group_name else user.gid
    groups = set(spec.groups)
    if user.name and not spec.strict_groups:
        groups.update(group.gid for group in image_groups if _is_member(user, group))
    return spec._replace(
        uid=user.uid,
        gid=gid if spec.gid is None else spec.gid,
        groups=sorted(groups),
        strict_groups=True,  # the memberships are in `groups` now
    )


def with_home(spec: Spec) -> Spec:
    """Return the spec with HOME set to the user's home directory, unless it is set already.

    Call this inside the container, with a result of `with_resolved_user`.
    """
    if not spec.layers or spec.env.get("HOME"):
        return spec
    user = _find_user(str(spec.uid), read_passwd(PASSWD))
    return spec._replace(env={**spec.env, "HOME": user.home})


def _find_user(name: str, users: Sequence[PasswdEntry]) -> PasswdEntry:
    """Look up a name or a UID. A UID needs no entry, and then has root's group."""
    if is_id(name):
        unlisted = PasswdEntry(name="", uid=int(name), gid=0, home="/")
        return next((user for user in users if user.uid == unlisted.uid), unlisted)
    for user in users:
        if user.name == name:
            return user
    raise StartError(f"unable to find user {name}: no matching entries in passwd file")


def _is_member(user: PasswdEntry, group: GroupEntry) -> bool:
    """Return whether a group is one of a user's supplementary groups.

    As in containerd, the group with the user's own name counts only as its primary group.
    """
    return user.name in group.members and group.name != user.name


def _find_gid(name: str, groups: Sequence[GroupEntry]) -> int:
    if is_id(name):
        return int(name)
    for group in groups:
        if group.name == name:
            return group.gid
    raise StartError(f"unable to find group {name}: no matching entries in group file")
