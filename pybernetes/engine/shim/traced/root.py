"""A container's view of the files: maps its paths to the host's, as mounts would.

A path of the container is absolute and has no trailing slash, so its root is the empty string.
"""

import errno
import os
import re
from collections.abc import Mapping
from stat import S_IFDIR, S_ISDIR, S_ISLNK

from pybernetes.linux import ownership_records
from pybernetes.linux.capabilities import DAC_OVERRIDE
from pybernetes.linux.mounting import AT_FDCWD
from pybernetes.linux.ownership_records import Record, can_have_record

from ...spec import Spec
from .files import File
from .layers import DELETED, SharedFiles, link
from .thread import PATH_BYTES_MAX, Thread, failure

DEVICES = b"fd full mqueue null ptmx pts random stderr stdin stdout tty urandom zero"
SHARED = (b"/proc", b"/sys", *(b"/dev/" + each for each in DEVICES.split()))
"""The host's files that an image's container sees."""
LINKS_MAX, NAME_BYTES_MAX, REFUSALS_MAX = 40, 256, 20
PROCESS_LINK = re.compile(rb"/proc/\w+(?:/task/\d+)?/(?:cwd|exe|root|(fd/\d+|ns/\w+))")
"""A link whose target is a path of the host."""


class Root:
    """The root directory and the mounts. Creating it creates the missing mount points."""

    def __init__(self, spec: Spec, container_pid: int) -> None:
        self._scratch = scratch = os.fsencode(os.path.realpath(spec.scratch))
        self.programs = scratch + b"/programs"
        """The directory with the copies that `programs.py` makes."""
        self.shared = SharedFiles(scratch)
        self.container_pid, self.hostname = container_pid, spec.hostname.encode()
        self.mounts: dict[bytes, bytes] = {}
        """The host's path of each mount point."""
        self.overlapping: set[bytes] = set()
        """The mount points with files that another one has too."""
        self._targets = {b"": b""}
        self._read_only: dict[bytes, bool] = {}
        self._refused: set[str] = set()
        self._add(b"", scratch + b"/root" if spec.layers else b"")
        for shared in SHARED:
            if os.path.lexists(shared):
                self._make(os.fsdecode(shared), is_directory=os.path.isdir(shared))
            self._add(shared, shared)
        if spec.layers:
            if not os.path.exists(shm := spec.shm or f"{os.path.dirname(spec.ports)}/shm"):
                os.makedirs(shm, exist_ok=True)
                ownership_records.write(shm, Record(0, 0, S_IFDIR | 0o1777))
            self._mount("/dev/shm", shm)
        files = {path: f"{spec.scratch}/{os.path.basename(path)}" for path in spec.files}
        for path, source in {**files, **spec.etc}.items():
            if not os.path.exists(source):
                with open(source, "w") as file:
                    file.write(spec.files[path])
            self._mount(path, source)
        for index, each in enumerate(spec.mounts_in_order()):
            source, kept = each.source, f"{spec.scratch}/mount-{index}"
            if "/.." in source and os.path.isfile(source) and not os.path.exists(kept):
                link(source, kept, {})  # a subPath of a ConfigMap, which its next update removes
            source = kept if os.path.exists(kept) else source
            self._mount(each.target, source, read_only=each.read_only)
        for path in spec.volumes:  # declared by the image; their contents are kept
            directory = self._make(path, is_directory=True)
            self._read_only.setdefault(directory, False)
        self._make(spec.working_dir or "/", is_directory=True)
        self._read_only[b""] = spec.read_only_root

    def _add(self, target: bytes, source: bytes, *, read_only: bool = False) -> None:
        for other, its_source in self.mounts.items():
            if other and (_is_below(source, its_source) or _is_below(its_source, source)):
                self.overlapping |= {other, target}
        self.mounts[target], self._read_only[target] = source, read_only
        if not (read_only and _longest(self._targets, source)):  # in doubt, a file is writable
            self._targets[source] = target

    def _mount(self, target: str, source: str, *, read_only: bool = False) -> None:
        path = self._make(target, is_directory=os.path.isdir(source))
        self._add(path, os.fsencode(os.path.realpath(source)).rstrip(b"/"), read_only=read_only)

    def _make(self, name: str, *, is_directory: bool) -> bytes:
        """Create a path with its parents, and return it resolved. The host's files stay as is."""
        path, host, found, _ = self.resolve(os.fsencode(name), Thread(0), must_exist=False)
        if found:
            return path
        parent = self._make(os.fsdecode(os.path.dirname(path)), is_directory=True)
        if self.on_host(path) == path:
            os.makedirs(spare := self._scratch + b"/mount-points" + parent, exist_ok=True)
            self._add(path, os.path.join(spare, os.path.basename(path)))
        if not os.path.lexists(host := self.on_host(path)):
            if is_directory:
                os.makedirs(host, exist_ok=True)
                ownership_records.write(host, Record(0, 0, S_IFDIR | 0o755))
            else:
                os.close(os.open(host, os.O_CREAT, 0o644))
        return path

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
            with open(self._scratch + b"/refused", "a", errors="replace") as file:
                file.write(f"{what}\n")
        return failure(number)


def _longest(prefixes: Mapping[bytes, object], path: bytes) -> bytes:
    while path not in prefixes:
        path = path.rpartition(b"/")[0]
    return path


def _is_below(path: bytes, top: bytes) -> bool:
    return path.startswith(top) and path[len(top) : len(top) + 1] in (b"", b"/")
