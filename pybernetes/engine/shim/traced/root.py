"""A container's view of the files: maps its paths to the host's and back, as mounts would.

Nothing is really mounted, so the tracer translates each path in a system call with `Root`.

For example, with the mounts {"": "/scratch/root", "/data": "/srv/volume"}, the container's
`/data/a` is `/srv/volume/a` on the host, and its `/bin/sh` is `/scratch/root/bin/sh`. The way back
is ambiguous if two mounts show the same file, so `thread.paths.opened_through` remembers the mount
through which a descriptor was opened.

A *resolved* path is absolute and has no `..`, no symlink among its directories and no trailing
slash. So the root directory is the empty string, ROOT_PATH.

A *magic link* is a link in /proc such as `cwd` or `fd/3`. Reading it gives a path of the host, and
the kernel follows it to the file even if that path is gone.
Source: path_resolution(7), symlink(7).
"""

import errno
import os
import re
from collections.abc import Container, Iterable
from stat import S_ISDIR, S_ISLNK, S_ISREG, S_IXGRP, S_IXOTH

from pybernetes.linux.capabilities import DAC_OVERRIDE
from pybernetes.linux.mounting import AT_FDCWD

from ..setup.host_access import is_public
from .actions import failure
from .files import DELETED_SUFFIX, ResolvedFile
from .program_copies import ProgramCopies
from .refusals import Refusals
from .shared_files import SharedFiles
from .thread import PATH_BYTES_MAX, Thread

SHARED_WITH_HOST = (
    b"/proc",
    b"/sys",
    b"/dev/fd",
    b"/dev/full",
    b"/dev/mqueue",
    b"/dev/null",
    b"/dev/ptmx",
    b"/dev/pts",
    b"/dev/random",
    b"/dev/stderr",
    b"/dev/stdin",
    b"/dev/stdout",
    b"/dev/tty",
    b"/dev/urandom",
    b"/dev/zero",
)
"""The host's files that an image's container sees."""
ROOT_PATH = b""
SYMLINKS_MAX = 40
NAME_BYTES_MAX = 256
DIRECTORY_PATH_BYTES_MAX = PATH_BYTES_MAX - 2 * NAME_BYTES_MAX
"""A longer path of the host leaves too little room for the names that a call appends."""
SEARCHABLE_BY_ALL = S_IXGRP | S_IXOTH
"""If a directory's mode on the host has these bits, every container user may search it."""
MAGIC_LINK = re.compile(rb"/proc/\w+(?:/task/\d+)?/(?:cwd|exe|root|(?P<descriptor>fd/\d+|ns/\w+))")


class Root:
    """A container's root directory and mounts, and other state that all call handlers share."""

    def __init__(self, *, scratch: str, has_image: bool, hostname: str, container_pid: int) -> None:
        self.scratch = os.fsencode(os.path.realpath(scratch))
        self.hostname = hostname.encode()
        self.is_container_start = container_pid == os.getpid()
        """False if this process starts a command in a running container."""
        self.container_pid = container_pid
        """The process that stands in for PID 1."""
        self.shared_files = SharedFiles(self.scratch)
        self.program_copies = ProgramCopies(self.scratch)
        self.refusals = Refusals(self.scratch)
        self.mounts: dict[bytes, bytes] = {}
        """The source on the host of each mount point."""
        self.host_mounts: set[bytes] = set()
        """The mount points that show the host's own files, of which only the public ones."""
        self.overlapping_mounts: set[bytes] = set()
        """The mount points with files that another mount shows too."""
        self._mount_points_by_source = {ROOT_PATH: ROOT_PATH}
        """The reverse of `mounts`. It is used when the mount that a file came from is unknown."""
        self._read_only_by_path: dict[bytes, bool] = {}
        root_source = self.scratch + b"/root" if has_image else ROOT_PATH
        self.add_mount(ROOT_PATH, root_source)

    def add_mount(self, mount_point: bytes, source: bytes, *, read_only: bool = False) -> None:
        """Show a real path of the host at a resolved path of the container."""
        for other_mount_point, other_source in self.mounts.items():
            overlaps = _is_within(source, other_source) or _is_within(other_source, source)
            if overlaps and other_mount_point != ROOT_PATH:
                self.overlapping_mounts |= {other_mount_point, mount_point}
        self.mounts[mount_point] = source
        self.host_mounts.discard(mount_point)  # a volume may replace one of them
        self.set_read_only(mount_point, read_only=read_only)
        # If two mounts show the same files, a read-only one must not win the reverse lookup.
        is_mounted_already = _longest_prefix(self._mount_points_by_source, source) != ROOT_PATH
        if not (read_only and is_mounted_already):
            self._mount_points_by_source[source] = mount_point

    def set_read_only(self, path: bytes, *, read_only: bool) -> None:
        """Forbid or allow changes below a resolved path. Mounts there keep their own setting."""
        self._read_only_by_path[path] = read_only

    def is_read_only(self, path: bytes) -> bool:
        """Return whether a resolved path is on a read-only mount."""
        return self._read_only_by_path[_longest_prefix(self._read_only_by_path, path)]

    def require_writable_mount(self, file: ResolvedFile, thread: Thread) -> None:
        """Raise OSError if a file is on a read-only mount."""
        path = file.path
        # For a descriptor, check its file's path. A deleted file has no links, and is exempt.
        if file.is_descriptor and file.status.st_nlink and obeys_read_only_mount(file.status):
            path = self.read_link(path, thread)
        if self.is_read_only(path):
            raise failure(errno.EROFS)

    def mount_point_of(self, path: bytes) -> bytes:
        """Return the mount point that a resolved path is in."""
        return _longest_prefix(self.mounts, path)

    def is_private(self, path: bytes, status: os.stat_result) -> bool:
        """Return whether a resolved path is a file of the host that the container must not use."""
        return not is_public(status.st_mode) and self.mount_point_of(path) in self.host_mounts

    def on_host(self, path: bytes) -> bytes:
        """Return the host's name for a resolved path."""
        mount_point = _longest_prefix(self.mounts, path)
        return (self.mounts[mount_point] + path[len(mount_point) :]) or b"/"

    def in_container(self, host_path: bytes, preferred_mounts: Iterable[bytes] = ()) -> bytes:
        """Return the container's name for a path of the host, which several mounts may show."""
        if _is_within(host_path, self.program_copies.directory):
            return self.program_copies.original_path(host_path)
        for mount_point in preferred_mounts:
            source = self.mounts[mount_point]
            if _is_within(host_path, source):
                return mount_point + host_path[len(source) :]
        source = _longest_prefix(self._mount_points_by_source, host_path)
        return (self._mount_points_by_source[source] + host_path[len(source) :]).rstrip(b"/")

    def path_of_descriptor(self, thread: Thread, descriptor: int) -> bytes:
        """Return the resolved path of a descriptor or of AT_FDCWD. Raises OSError.

        If the file has no usable path, return its magic link.
        """
        link = thread.proc_link(descriptor)
        try:
            host_path = os.readlink(link)
        except OSError as error:
            if error.errno == errno.ENAMETOOLONG:
                return link
            raise failure(errno.EBADF) from error
        has_path = host_path.startswith(b"/") and not host_path.endswith(DELETED_SUFFIX)
        if not has_path or len(host_path) > DIRECTORY_PATH_BYTES_MAX:
            return link
        opened_through = thread.paths.opened_through
        if descriptor in opened_through:
            return self.in_container(host_path, [opened_through[descriptor]])
        # The descriptor may come from `dup`, which is not traced. It most likely copies a recently
        # opened one, so try the latest mounts first. The root mount is left out, because
        # without an image it has all of the host's files.
        latest_mounts = (path for path in reversed(opened_through.values()) if path != ROOT_PATH)
        return self.in_container(host_path, latest_mounts)

    def read_link(self, path: bytes, thread: Thread) -> bytes:
        """Return a symlink's target; for a magic link, as a container's path. Raises OSError."""
        link_target = os.readlink(self.on_host(path))
        if not (link_target.startswith(b"/") and MAGIC_LINK.fullmatch(path)):
            return link_target
        mount_point = _mount_behind_link(path, thread)
        preferred_mounts = [mount_point] if mount_point else []
        return self.in_container(link_target, preferred_mounts) or b"/"

    def resolve_for_set_up(self, path: str) -> ResolvedFile:
        """Resolve an absolute path as the container's root. Its parents need not exist."""
        return self.resolve(os.fsencode(path), Thread(tid=0), needs_parents=False)

    def resolve(
        self,
        given_path: bytes,
        thread: Thread,
        start: bytes | None = None,
        *,
        follow: bool = True,
        needs_parents: bool = True,
    ) -> ResolvedFile:
        """Resolve `..` and symlinks, name by name, as the kernel would. Raises OSError.

        A relative path begins at `start`, or else at the working directory. The last name need not
        exist. If it is a symlink, it is resolved only with `follow`.
        """
        if given_path.startswith(b"/"):
            path = thread.paths.chroot
        else:
            path = self.path_of_descriptor(thread, AT_FDCWD) if start is None else start
        host_path = self.on_host(path)
        status = None  # of `host_path`, once it is known
        names_left = given_path.split(b"/")[::-1]  # a stack; a trailing slash leaves an empty name
        symlink_count = 0
        must_check_search = not thread.credentials.has(DAC_OVERRIDE)
        while names_left:
            if not (name := names_left.pop()):
                continue
            if must_check_search and path:
                status = status or os.stat(host_path)
                _require_searchable(path, host_path, status, thread)
            next_path = _follow_dots(path, name, thread) if name in (b".", b"..") else None
            if next_path is not None:
                if next_path != path:
                    path = next_path
                    host_path = self.on_host(path)
                    status = None
                continue
            follows_this_name = follow or bool(names_left)
            if path == b"/proc" and follows_this_name:
                name = self._real_name_in_proc(name, names_left, thread)
            path += b"/" + name
            host_path = self.mounts.get(path, host_path.rstrip(b"/") + b"/" + name) or b"/"
            try:
                status = self._lstat_if_public(path, host_path, thread)
            except FileNotFoundError:
                if not any(names_left):  # only the last name is missing
                    return ResolvedFile(path, host_path, None)
                if needs_parents:
                    raise
                status = None
                continue
            if S_ISDIR(status.st_mode):
                continue
            if S_ISLNK(status.st_mode) and follows_this_name:
                magic_link = MAGIC_LINK.fullmatch(path)
                if magic_link and magic_link["descriptor"] and not names_left:
                    return ResolvedFile(path, host_path, os.stat(host_path), is_descriptor=True)
                symlink_count += 1
                if symlink_count > SYMLINKS_MAX:
                    raise failure(errno.ELOOP)
                link_target = self.read_link(path, thread) if magic_link else os.readlink(host_path)
                names_left += link_target.split(b"/")[::-1]
                path = _start_of_link_target(path, link_target, thread, is_magic=bool(magic_link))
                host_path = self.on_host(path)
                status = None
            elif names_left:
                raise failure(errno.ENOTDIR)
        status = status or os.stat(host_path)
        # `start` may itself be a magic link.
        is_descriptor = S_ISDIR(status.st_mode) and bool(MAGIC_LINK.fullmatch(path))
        return ResolvedFile(path, host_path, status, is_descriptor)

    def _lstat_if_public(self, path: bytes, host_path: bytes, thread: Thread) -> os.stat_result:
        """Return a file's status. Raises OSError, also for a private file of the host."""
        status = os.lstat(host_path)
        # The set-up, which has no process yet, covers such a path if a mount point is below it.
        if self.host_mounts and thread.pid and self.is_private(path, status):
            raise failure(errno.EACCES)
        return status

    def _real_name_in_proc(self, name: bytes, names_left: list[bytes], thread: Thread) -> bytes:
        """Translate the names in /proc that would mean the tracer or the host's init."""
        if name == b"self" and thread.pid:  # the set-up has no process yet
            return b"%d" % thread.pid
        if name == b"thread-self":
            return b"%d/task/%d" % (thread.pid, thread.tid)
        # /proc/1 means the container's first process, except for `stat` and `status`. These name
        # the parent process, so PID 1 would seem to be its own ancestor.
        if name == b"1" and names_left not in ([b"stat"], [b"status"]):
            return b"%d" % self.container_pid
        return name


def _require_searchable(
    path: bytes, host_path: bytes, status: os.stat_result, thread: Thread
) -> None:
    if status.st_mode & SEARCHABLE_BY_ALL != SEARCHABLE_BY_ALL:
        ResolvedFile(path, host_path, status).require_access(thread.credentials, os.X_OK)


def _follow_dots(directory: bytes, name: bytes, thread: Thread) -> bytes | None:
    """Return where `.` or `..` leads; None above a magic link, where only the kernel knows."""
    if name == b"." or directory == thread.paths.chroot:
        return directory
    if MAGIC_LINK.fullmatch(directory.rstrip(b"/.")):
        return None
    return directory.rpartition(b"/")[0]


def _start_of_link_target(
    link: bytes, link_target: bytes, thread: Thread, *, is_magic: bool
) -> bytes:
    """Return the directory from which a symlink's target is resolved."""
    if not link_target.startswith(b"/"):
        return link.rpartition(b"/")[0]
    return ROOT_PATH if is_magic else thread.paths.chroot


def _mount_behind_link(magic_link: bytes, thread: Thread) -> bytes | None:
    """Return the mount point through which a process opened one of its own files, if known."""
    if not magic_link.startswith(b"/proc/%d/" % thread.pid):
        return None
    name = magic_link.rpartition(b"/")[2]
    if name == b"cwd":
        return thread.paths.opened_through.get(AT_FDCWD)
    if name.isdigit():
        return thread.paths.opened_through.get(int(name))
    return None


def _longest_prefix(prefixes: Container[bytes], path: bytes) -> bytes:
    """Return the path itself or its nearest ancestor among `prefixes`, which include the root."""
    while path not in prefixes:
        path = path.rpartition(b"/")[0]
    return path


def _is_within(path: bytes, directory: bytes) -> bool:
    return path == directory or path.startswith(directory + b"/")


def obeys_read_only_mount(status: os.stat_result) -> bool:
    """Return whether a read-only mount stops writes to a file. Pipes and devices stay writable."""
    return S_ISREG(status.st_mode) or S_ISDIR(status.st_mode)
