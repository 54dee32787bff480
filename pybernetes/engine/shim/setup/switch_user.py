"""Switches a process to its container's user and groups.

The process is a fork of the shim. In a rootless cluster, the shim is root of a user namespace,
whose other IDs are the user's subordinate IDs.

Usually the process sets the IDs that the container's spec asks for. In two cases it also enters
a *nested* user namespace, one below the shim's:

- `spec.userns` names a user namespace for the container.
- A rootless container cannot have the requested IDs in the shim's namespace. The nested namespace
  then makes the IDs that it does have appear as the requested ones.

For example, a rootless container *wants* UID 70000, but the shim's namespace ends at 65536. The
process takes that *nearest* UID, and then enters a nested namespace in which it is called 70000.
"""

import os
import stat
from collections.abc import Sequence
from contextlib import suppress

from pybernetes.linux import namespaces, prctl, users
from pybernetes.linux.users import Ids

from ...spec import Spec
from ..descriptors import STANDARD_STREAMS

ROOT_IDS = Ids(uid=0, gid=0)


def needs_nested_namespace(spec: Spec) -> bool:
    """Return whether `switch` may enter a user namespace, which grants all capabilities anew."""
    if not spec.mode.is_rootless:
        return bool(spec.userns)
    return not _has_real_ids(spec) or _nearest_ids(spec) != _wanted_ids(spec)


def switch(spec: Spec, userns_fd: int | None) -> None:
    """Take the spec's IDs, and drop all other groups.

    `userns_fd` is an open file descriptor of `spec.userns`, or None.
    """
    if spec.mode.is_rootless:
        _switch_rootless(spec)
    elif spec.mode.is_host_root:
        _switch_as_root(spec, userns_fd)
    else:
        _switch_without_namespaces(spec)


def _switch_as_root(spec: Spec, userns_fd: int | None) -> None:
    wanted = _wanted_ids(spec)
    # The sum is this user's UID on the host.
    _give_streams_to(spec.first_user + wanted.uid)
    if userns_fd is None:
        _set_ids(spec.uid, spec.gid, spec.groups)
    else:
        namespaces.enter(userns_fd)
        _set_ids(wanted.uid, wanted.gid, spec.groups)


def _switch_rootless(spec: Spec) -> None:
    wanted = _wanted_ids(spec)
    nearest = _nearest_ids(spec)
    keeps_shim_ids = not _has_real_ids(spec) and nearest != wanted
    if not keeps_shim_ids:
        last_gid = users.last_ids().gid
        _give_streams_to(nearest.uid)
        _set_ids(nearest.uid, nearest.gid, [min(group, last_gid) for group in spec.groups])
    if nearest != wanted:
        prctl.prctl(prctl.SET_DUMPABLE)  # or the files of the ID maps would belong to root
        users.enter(wanted.uid, wanted.gid)  # creates the nested namespace


def _switch_without_namespaces(spec: Spec) -> None:
    if spec.uid is None and spec.gid is None and not spec.groups:
        return
    if spec.uid and os.geteuid() == 0:
        # This fails without CAP_CHOWN. The streams still work then, but cannot be opened again.
        with suppress(PermissionError):
            _give_streams_to(spec.uid)
    _set_ids(spec.uid, spec.gid, spec.groups)


def _wanted_ids(spec: Spec) -> Ids:
    return Ids(uid=spec.uid or 0, gid=spec.gid or 0)


def _has_real_ids(spec: Spec) -> bool:
    """Return whether a rootless container's users are subordinate IDs.

    If not, the container's user is the shim's user under another ID, so that it keeps the shim's
    access to volumes. A container that runs as root has that access anyway, so it gets real IDs
    whenever the shim is already in the cluster's user namespace (`inside_userns`).
    """
    return spec.real_ids or (spec.inside_userns and not spec.uid)


def _nearest_ids(spec: Spec) -> Ids:
    """Return the IDs that a rootless container has in the shim's user namespace."""
    if not _has_real_ids(spec):
        return ROOT_IDS
    wanted = _wanted_ids(spec)
    last = users.last_ids()
    return Ids(uid=min(wanted.uid, last.uid), gid=min(wanted.gid, last.gid))


def _set_ids(uid: int | None, gid: int | None, groups: Sequence[int]) -> None:
    """Set the groups if that is allowed, and then the IDs that are given."""
    if os.geteuid() == 0 and users.may_set_groups():
        all_groups = set(groups)
        if gid is not None:
            all_groups.add(gid)
        os.setgroups(sorted(all_groups))
    # These are the calls that runc makes, so a seccomp profile that was recorded there has them.
    if gid is not None:
        os.setgid(gid)
    if uid is not None:
        prctl.prctl(prctl.SET_KEEPCAPS)  # keep all capabilities; confinement.py drops the unwanted
        os.setuid(uid)


def _give_streams_to(uid: int) -> None:
    """Let a user open the standard streams again, as programs do through /dev/stdout."""
    for descriptor in STANDARD_STREAMS:
        if stat.S_ISFIFO(os.fstat(descriptor).st_mode) or os.isatty(descriptor):
            os.fchown(descriptor, uid, -1)
