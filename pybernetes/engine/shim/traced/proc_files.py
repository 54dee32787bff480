"""The files in /proc that a container gets in place of the host's. Source: proc(5).

The real files would show the host's user, mounts and hostname, so the tracer serves these when a
program opens them.
"""

import os
import re

from pybernetes.formats import mountinfo
from pybernetes.formats.mountinfo import Mounted

from .credentials import Credentials
from .root import SHARED_WITH_HOST, Root
from .thread import Thread

EMULATED_FILE = re.compile(
    rb"/proc/(?:\d+/task/)?(?P<tid>\d+)/(?P<name>status|mountinfo|mounts|loginuid)"
)
"""Matches paths such as /proc/12/status and /proc/12/task/13/mounts."""


def emulated_content(root: Root, reader: Thread, path: bytes) -> bytes:
    """Return what the container reads at a resolved path; empty if it gets the host's file."""
    if path == b"/proc/sys/kernel/hostname":
        return root.hostname + b"\n"
    match = EMULATED_FILE.fullmatch(path)
    if match is None:
        return b""
    described_thread = reader.all_threads.get(int(match["tid"]))
    if described_thread is None:  # a process of the host, or of another tracer
        return b""
    if match["name"] == b"status":
        real_status = _read_real_file(described_thread, "status")
        return _with_credentials(real_status, described_thread.credentials)
    if match["name"] == b"loginuid":
        # PAM fails if root cannot write this file. Serve an unchanged copy, which is writable.
        return _read_real_file(described_thread, "loginuid")
    mounts = _container_mounts(root, _read_real_file(described_thread, "mountinfo"))
    if match["name"] == b"mounts":
        return b"".join(mountinfo.format_fstab_line(mount) for mount in mounts)
    return b"".join(mountinfo.format_line(mount) for mount in mounts)


def _read_real_file(thread: Thread, name: str) -> bytes:
    with open(f"/proc/{thread.tid}/{name}", "rb") as file:
        return file.read()


def _with_credentials(real_status: bytes, credentials: Credentials) -> bytes:
    emulated_values = {
        b"Uid": b"%d\t%d\t%d\t%d" % credentials.uids,
        b"Gid": b"%d\t%d\t%d\t%d" % credentials.gids,
        b"Groups": b" ".join(b"%d" % gid for gid in credentials.groups) + b" ",
        b"NoNewPrivs": b"%d" % credentials.no_new_privileges,
        b"CapInh": b"%016x" % credentials.inheritable,
        b"CapPrm": b"%016x" % credentials.permitted,
        b"CapEff": b"%016x" % credentials.effective,
        b"CapBnd": b"%016x" % credentials.bounding,
        b"CapAmb": b"%016x" % credentials.ambient,
    }
    lines = []
    for line in real_status.removesuffix(b"\n").split(b"\n"):  # a name may contain "\r"
        key, separator, real_value = line.partition(b":\t")
        lines.append(key + separator + emulated_values.get(key, real_value) + b"\n")
    return b"".join(lines)


def _container_mounts(root: Root, real_mountinfo: bytes) -> list[Mounted]:
    """Return the host's mounts that the container sees, and a bind mount for each of its own.

    The container's own mounts are emulated, so the kernel does not list them. The line for each is
    derived from the host's mount that contains its source. Paths are compared without a trailing
    slash, so the root directory is b"".
    """
    host_mounts = mountinfo.parse(real_mountinfo)
    host_mounts_by_path = {os.fsencode(mount.path).rstrip(b"/"): mount for mount in host_mounts}
    container_mounts = [mount for mount in host_mounts if _has_same_path_inside(root, mount)]
    first_free_id = max(mount.id for mount in host_mounts) + 1
    for mount_id, (target, source) in enumerate(root.mounts.items(), first_free_id):
        if target in SHARED_WITH_HOST or target == source:
            continue
        # Walk up from the source to the nearest mount point of the host.
        host_mount_point = source
        while host_mount_point and host_mount_point not in host_mounts_by_path:
            host_mount_point = host_mount_point.rpartition(b"/")[0]
        # In a chroot, the host lists no mount for its root directory.
        host_mount = host_mounts_by_path.get(host_mount_point, host_mounts[0])
        path_in_mount = os.fsdecode(source[len(host_mount_point) + 1 :])
        bind_mount = host_mount._replace(
            id=mount_id,
            root=os.path.normpath(os.path.join(host_mount.root, path_in_mount)),
            path=os.fsdecode(target) or "/",
            mount_options="ro" if root.is_read_only(target) else "rw",
            tags=(),
        )
        if target:
            container_mounts.append(bind_mount)
        else:  # the root directory comes first
            container_mounts.insert(0, bind_mount)
    return container_mounts


def _has_same_path_inside(root: Root, mount: Mounted) -> bool:
    """Return whether the container sees a mount of the host where the host does, such as /proc."""
    mount_point = os.fsencode(mount.path)
    return root.on_host(mount_point.rstrip(b"/")) == mount_point
