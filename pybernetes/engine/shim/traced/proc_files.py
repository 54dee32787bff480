"""The files in /proc that a container gets in place of the host's. Source: proc(5).

The tracer emulates a container with ptrace where the host forbids namespaces. The real files would
show the host's user, mounts and hostname, so it serves these when a program opens them.

`Root` is the container's view of the file system. `root.mounts` maps paths in the container
(targets) to paths on the host (sources), and `root.on_host` translates any path in that way.
"""

import os
import re
from typing import NamedTuple, Self

from .credentials import Credentials
from .root import SHARED_WITH_HOST, Root
from .thread import Thread

EMULATED_FILE = re.compile(
    rb"/proc/(?:\d+/task/)?(?P<tid>\d+)/(?P<name>status|mountinfo|mounts|loginuid)"
)
"""Matches paths such as /proc/12/status and /proc/12/task/13/mounts."""


class _MountLine(NamedTuple):
    """A line of mountinfo. Its paths are escaped."""

    mount_id: bytes
    parent_id: bytes
    device: bytes
    path_in_file_system: bytes
    mount_point: bytes
    options: bytes
    """The mount's options, and any optional fields after them."""
    file_system: bytes
    """The type, the source and the options of the file system."""

    @classmethod
    def parse(cls, line: bytes) -> Self:
        mount_fields, _, file_system = line.partition(b" - ")
        return cls._make([*mount_fields.split(maxsplit=5), file_system])

    def format_for_mountinfo(self) -> bytes:
        return b"%s %s %s %s %s %s - %s\n" % self

    def format_for_mounts(self) -> bytes:
        file_system_type, source, *_ = self.file_system.split(b" ")
        options = self.options.partition(b" ")[0]
        return b"%s %s %s %s 0 0\n" % (source, self.mount_point, file_system_type, options)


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
        return b"".join(mount.format_for_mounts() for mount in mounts)
    return b"".join(mount.format_for_mountinfo() for mount in mounts)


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
    for line in real_status.splitlines():
        key, separator, real_value = line.partition(b":\t")
        lines.append(key + separator + emulated_values.get(key, real_value) + b"\n")
    return b"".join(lines)


def _container_mounts(root: Root, real_mountinfo: bytes) -> list[_MountLine]:
    """Return the host's mounts that the container sees, and a bind mount for each of its own.

    The container's own mounts are emulated, so the kernel does not list them. The line for each is
    derived from the host's mount that contains its source. Paths are compared without a trailing
    slash, so the root directory is b"".
    """
    host_mounts = [_MountLine.parse(line) for line in real_mountinfo.splitlines()]
    host_mounts_by_path = {mount.mount_point.rstrip(b"/"): mount for mount in host_mounts}
    # Keep the host's mounts that have the same path in the container, such as /proc.
    container_mounts = [
        mount
        for mount in host_mounts
        if root.on_host(mount.mount_point.rstrip(b"/")) == mount.mount_point
    ]
    first_free_id = max(int(mount.mount_id) for mount in host_mounts) + 1
    for mount_id, (target, source) in enumerate(root.mounts.items(), first_free_id):
        if target in SHARED_WITH_HOST or target == source:
            continue
        escaped_source = _escape(source)
        # Walk up from the source to the nearest mount point of the host.
        host_mount_point = escaped_source
        while host_mount_point and host_mount_point not in host_mounts_by_path:
            host_mount_point = host_mount_point.rpartition(b"/")[0]
        # In a chroot, the host lists no mount for its root directory.
        host_mount = host_mounts_by_path.get(host_mount_point, host_mounts[0])
        path_in_mount = escaped_source[len(host_mount_point) + 1 :]
        path_in_file_system = os.path.join(host_mount.path_in_file_system, path_in_mount)
        bind_mount = host_mount._replace(
            mount_id=b"%d" % mount_id,
            path_in_file_system=os.path.normpath(path_in_file_system),
            mount_point=_escape(target) or b"/",
            options=b"ro" if root.is_read_only(target) else b"rw",
        )
        if target:
            container_mounts.append(bind_mount)
        else:  # the root directory comes first
            container_mounts.insert(0, bind_mount)
    return container_mounts


def _escape(path: bytes) -> bytes:
    """Write white space and backslashes in octal, as the kernel does."""
    return re.sub(rb"[\s\\]", lambda match: b"\\%03o" % ord(match[0]), path)
