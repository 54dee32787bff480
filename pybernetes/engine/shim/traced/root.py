"""A container's view of the files: maps its paths to the host's, as mounts would.

A path of the container is absolute and has no trailing slash, so its root is the empty string.
"""

import errno
import os
import re
from collections.abc import Mapping
from stat import S_ISDIR, S_ISLNK

from pybernetes.linux.capabilities import DAC_OVERRIDE
from pybernetes.linux.mounting import AT_FDCWD
from pybernetes.linux.ownership_records import can_have_record

from .files import File
from .layers import DELETED, SharedFiles
from .thread import PATH_BYTES_MAX, Thread, failure

DEVICES = b"fd full mqueue null ptmx pts random stderr stdin stdout tty urandom zero"
SHARED_WITH_HOST = (b"/proc", b"/sys", *(b"/dev/" + each for each in DEVICES.split()))
"""The host's files that an image's container sees."""
LINKS_MAX, NAME_BYTES_MAX, REFUSALS_MAX = 40, 256, 20
PROCESS_LINK = re.compile(rb"/proc/\w+(?:/task/\d+)?/(?:cwd|exe|root|(fd/\d+|ns/\w+))")
"""A link whose target is a path of the host."""


class Root:
    """The root directory and the mounts."""

    def __init__(self, *, scratch: str, has_image: bool, hostname: str, container_pid: int) -> None:
        self.scratch = os.fsencode(os.path.realpath(scratch))
        self.programs = self.scratch + b"/programs"
        """The directory with the copies that `programs.py` makes."""
        self.shared = SharedFiles(self.scratch)
        self.container_pid, self.hostname = container_pid, hostname.encode()
        self.mounts: dict[bytes, bytes] = {}
        """The host's path of each mount point."""
        self.overlapping: set[bytes] = set()
        """The mount points with files that another one has too."""
        self._targets = {b"": b""}
        self._read_only: dict[bytes, bool] = {}
        self._refused: set[str] = set()
        self.add_mount(b"", self.scratch + b"/root" if has_image else b"")

    def add_mount(self, target: bytes, source: bytes, *, read_only: bool = False) -> None:
        """Show a real path of the host at a resolved path of the container."""
        for other, its_source in self.mounts.items():
            if other and (_is_below(source, its_source) or _is_below(its_source, source)):
                self.overlapping |= {other, target}
        self.mounts[target], self._read_only[target] = source, read_only
        if not (read_only and _longest(self._targets, source)):  # in doubt, a file is writable
            self._targets[source] = target

    def set_read_only(self, path: bytes, *, read_only: bool) -> None:
        """Forbid or allow changes below a resolved path. Mounts there keep their own setting."""
        self._read_only[path] = read_only

    def resolve_for_set_up(self, path: str) -> File:
        """Resolve an absolute path as the container's root. Its parents need not exist."""
        return self.resolve(os.fsencode(path), Thread(0), must_exist=False)

    def on_host(self, path: bytes) -> bytes:
        """Return the host's name for a resolved path."""
        top = _longest(self.mounts, path)
        return self.mounts[top] + path[len(top) :] or b"/"

    def in_container(self, host: bytes, *likely: bytes) -> bytes:
        """Return the container's name for a path of the host, preferably in these mounts."""
        if _is_below(host, self.programs):
            return b"/" + host[len(self.programs) :].split(b"/", 2)[-1]
        for target in likely:
            if _is_below(host, source := self.mounts[target]):
                return target + host[len(source) :]
        top = _longest(self._targets, host)
        return (self._targets[top] + host[len(top) :]).rstrip(b"/")

    def is_read_only(self, path: bytes) -> bool:
        """Return whether a resolved path is on a read-only mount."""
        return self._read_only[_longest(self._read_only, path)]

    def mount_point(self, path: bytes) -> bytes:
        """Return the mount that has a resolved path."""
        return _longest(self.mounts, path)

    def path_of(self, thread: Thread, descriptor: int) -> bytes:
        """Return the path of a descriptor or AT_FDCWD, or else its link. Raises OSError."""
        link, mounts = thread.link(descriptor), thread.view.mounts
        try:
            host = os.readlink(link)
        except OSError as error:
            if error.errno == errno.ENAMETOOLONG:
                return link
            raise failure(errno.EBADF) from error
        is_deep = len(host) > PATH_BYTES_MAX - 2 * NAME_BYTES_MAX
        if is_deep or host.endswith(DELETED) or not host.startswith(b"/"):
            return link
        # A duplicate was most likely opened last. The root may have all of the host's files.
        likely = (
            [mounts[descriptor]]
            if descriptor in mounts
            else filter(None, reversed(mounts.values()))
        )
        return self.in_container(host, *likely)

    def resolve(
        self,
        path: bytes,
        thread: Thread,
        start: bytes | None = None,
        *,
        follow: bool = True,
        must_exist: bool = True,
    ) -> File:
        """Resolve `..` and symlinks as the kernel would for a thread. Raises OSError.

        A relative path begins at `start`, or at the working directory. The last name need not
        exist. If it is a symlink, it is resolved only with `follow`.
        """
        user, top, mounts = thread.credentials, thread.view.root, self.mounts
        if path.startswith(b"/"):
            resolved = top
        else:
            resolved = self.path_of(thread, AT_FDCWD) if start is None else start
        host, found, names, links = self.on_host(resolved), None, path.split(b"/")[::-1], 0
        may_search = user.has(DAC_OVERRIDE)
        while names:
            if not (name := names.pop()):
                continue
            if resolved and not may_search:
                found = found or os.stat(host)
                if found.st_mode & 0o011 != 0o011:  # see `real_mode`
                    File(resolved, host, found).require(user, os.X_OK)
            if name == b"." or (name == b".." and resolved == top):
                continue
            if name == b".." and not PROCESS_LINK.fullmatch(resolved.rstrip(b"/.")):
                resolved = resolved.rpartition(b"/")[0]
                host, found = self.on_host(resolved), None
                continue
            if resolved == b"/proc" and (names or follow):
                name = self._process(name, names, thread)
            parent, resolved = resolved, resolved + b"/" + name
            host = mounts.get(resolved, host.rstrip(b"/") + b"/" + name) or b"/"
            try:
                found = os.lstat(host)
            except FileNotFoundError:
                if must_exist and any(names):
                    raise
                if not any(names):
                    return File(resolved, host, None)
                found = None
                continue
            if S_ISDIR(found.st_mode) or not (names or follow):
                continue
            if not S_ISLNK(found.st_mode):
                if names:
                    raise failure(errno.ENOTDIR)
                break
            process_link = PROCESS_LINK.fullmatch(resolved)
            if process_link and process_link[1] and not names:
                return File(resolved, host, os.stat(host), is_descriptor=True)
            if (links := links + 1) > LINKS_MAX:
                raise failure(errno.ELOOP)
            target = self.read_link(resolved, thread) if process_link else os.readlink(host)
            resolved = parent if not target.startswith(b"/") else b"" if process_link else top
            host, found = self.on_host(resolved), None
            names += target.split(b"/")[::-1]
        found = found or os.stat(host)
        is_link = S_ISDIR(found.st_mode) and PROCESS_LINK.fullmatch(resolved)  # from `path_of`
        return File(resolved, host, found, bool(is_link))

    def _process(self, name: bytes, rest: list[bytes], thread: Thread) -> bytes:
        if name == b"1" and rest in ([b"stat"], [b"status"]):  # or it would be its own ancestor
            return name
        if name == b"thread-self":
            return b"%d/task/%d" % (thread.pid, thread.tid)
        pid = {b"self": thread.pid, b"1": self.container_pid}.get(name)
        return b"%d" % pid if pid else name

    def read_link(self, path: bytes, thread: Thread) -> bytes:
        """Return the target of a symlink, as a path of the container. Raises OSError."""
        target = os.readlink(self.on_host(path))
        if not (target.startswith(b"/") and PROCESS_LINK.fullmatch(path)):
            return target
        name = path.rpartition(b"/")[2]
        key = AT_FDCWD if name == b"cwd" else int(name) if name.isdigit() else -1
        likely = thread.view.mounts.get(key) if path.startswith(b"/proc/%d/" % thread.pid) else None
        return self.in_container(target, *filter(None, [likely])) or b"/"

    def require_writable(self, file: File, thread: Thread) -> None:
        """Raise OSError if a file is on a read-only mount."""
        path = file.path
        if file.is_descriptor and file.info.st_nlink and can_have_record(file.info.st_mode):
            path = self.read_link(path, thread)
        if self.is_read_only(path):
            raise failure(errno.EROFS)

    def is_shared(self, file: File) -> bool:
        """Return whether a file is a layer's. A descriptor may outlast the container's link."""
        return (file.is_descriptor or file.info.st_nlink > 1) and self.shared.names(file.info) > 0

    def changeable(self, file: File, thread: Thread) -> File:
        """Return the container's own copy of a file. Raises OSError on a read-only mount."""
        is_shared = self.is_shared(file)
        self.require_writable(file, thread)
        if not is_shared:
            return file
        host = self.shared.copy_up(file.host)
        return File(file.path, host, os.lstat(host))

    def refusal(self, what: str, number: int = errno.EPERM) -> OSError:
        """Return the error for what only the tracer cannot do, and tell the node agent."""
        if what not in self._refused and len(self._refused) < REFUSALS_MAX:
            self._refused.add(what)
            with open(self.scratch + b"/refused", "a", errors="replace") as file:
                file.write(f"{what}\n")
        return failure(number)


def _longest(prefixes: Mapping[bytes, object], path: bytes) -> bytes:
    while path not in prefixes:
        path = path.rpartition(b"/")[0]
    return path


def _is_below(path: bytes, top: bytes) -> bool:
    return path.startswith(top) and path[len(top) : len(top) + 1] in (b"", b"/")
