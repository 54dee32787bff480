"""A container's view of the files: maps its paths to the host's, as mounts would.

A path of the container is absolute and has no trailing slash, so its root is the empty string.
"""

import errno
import os
import re
from collections.abc import Mapping

from ...spec import Spec
from .layers import SharedFiles, link
from .thread import failure

DEVICES = b"fd full mqueue null ptmx pts random stderr stdin stdout tty urandom zero"
SHARED = (b"/proc", b"/sys", *(b"/dev/" + each for each in DEVICES.split()))
"""The host's files that an image's container sees."""
LINKS_MAX = 40
PROCESS_LINK = re.compile(rb"/proc/\w+(?:/task/\d+)?/(?:cwd|exe|root|(fd/\d+|ns/\w+))")
"""A link whose target is a path of the host."""


class Root:
    """The root directory and the mounts. Creating it creates the missing mount points."""

    def __init__(self, spec: Spec, container_pid: int) -> None:
        scratch = os.fsencode(os.path.realpath(spec.scratch))
        self.programs = scratch + b"/programs"
        """The directory with the copies that `programs.py` makes."""
        self.shared = SharedFiles(scratch)
        self._container_pid = container_pid
        self._mounts: dict[bytes, bytes] = {}
        self._targets = {self.programs: b"", b"": b""}
        self._read_only: dict[bytes, bool] = {}
        self._spare = scratch + b"/mount-points"
        self._add(b"", scratch + b"/root" if spec.layers else b"")
        for name in ("/dev", "/proc", "/sys"):
            self._make(name, is_directory=True)
        for shared in SHARED:
            self._add(shared, shared)
        if spec.layers:
            os.makedirs(shm := spec.shm or f"{os.path.dirname(spec.ports)}/shm", exist_ok=True)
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
        self._mounts[target], self._targets[source] = source, target
        self._read_only[target] = read_only

    def _mount(self, target: str, source: str, *, read_only: bool = False) -> None:
        path = self._make(target, is_directory=os.path.isdir(source))
        self._add(path, os.fsencode(os.path.realpath(source)).rstrip(b"/"), read_only=read_only)

    def _make(self, name: str, *, is_directory: bool) -> bytes:
        """Create a path with its parents, and return it resolved. The host's files stay as is."""
        path = self.resolve(os.fsencode(name), 0, must_exist=False)
        if os.path.exists(self.on_host(path)):
            return path
        while (host := self.on_host(path)) == path:
            missing = path
            while not os.path.exists(parent := os.path.dirname(missing)):
                missing = parent
            self._add(missing, self._spare + missing)
        os.makedirs(host if is_directory else os.path.dirname(host), 0o755, exist_ok=True)
        if not is_directory:
            os.close(os.open(host, os.O_CREAT, 0o644))
        return path

    def on_host(self, path: bytes) -> bytes:
        """Return the host's name for a resolved path."""
        top = _longest(self._mounts, path)
        return self._mounts[top] + path[len(top) :] or b"/"

    def in_container(self, host: bytes) -> bytes:
        """Return the container's name for a resolved path of the host."""
        top = _longest(self._targets, host)
        return (self._targets[top] + host[len(top) :]).rstrip(b"/")

    def is_read_only(self, path: bytes) -> bool:
        """Return whether a resolved path is on a read-only mount."""
        return self._read_only[_longest(self._read_only, path)]

    def mount_point(self, path: bytes) -> bytes:
        """Return the mount that has a resolved path."""
        return _longest(self._mounts, path)

    def resolve(
        self, path: bytes, pid: int, *, follow: bool = True, must_exist: bool = True
    ) -> bytes:
        """Resolve `..` and symlinks in an absolute path, for a process. Raises OSError.

        The last name need not exist. If it is a symlink, it is resolved only with `follow`.
        """
        resolved, names, links = b"", path.split(b"/")[::-1], 0
        while names:
            name = names.pop()
            if name == b".." and must_exist:
                os.stat(self.on_host(resolved) + b"/")  # it must be a directory
            if name in (b"", b".", b".."):
                resolved = resolved.rpartition(b"/")[0] if name == b".." else resolved
                continue
            if resolved == b"/proc" and (names or follow):
                name = {b"self": b"%d" % pid, b"1": b"%d" % self._container_pid}.get(name, name)
                name = b"%d" % pid if name == b"thread-self" else name
            parent, resolved = resolved, resolved + b"/" + name
            if not (names or follow):
                break
            try:
                target = self.read_link(resolved)
            except OSError as error:
                if error.errno != errno.EINVAL and must_exist and any(names):
                    raise
                continue
            if not names and (found := PROCESS_LINK.fullmatch(resolved)) and found[1]:
                break  # only the kernel can open a pipe or a deleted file
            if (links := links + 1) > LINKS_MAX:
                raise failure(errno.ELOOP)
            resolved = b"" if target.startswith(b"/") else parent
            names += target.split(b"/")[::-1]
        return resolved

    def read_link(self, path: bytes) -> bytes:
        """Return the target of a symlink, as the container sees it. Raises OSError."""
        target = os.readlink(self.on_host(path))
        if target.startswith(b"/") and PROCESS_LINK.fullmatch(path):
            return self.in_container(target) or b"/"
        return target


def _longest(prefixes: Mapping[bytes, object], path: bytes) -> bytes:
    while path not in prefixes:
        path = path.rpartition(b"/")[0]
    return path
