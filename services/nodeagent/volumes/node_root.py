"""A node's own root file system, in which its hostPath and local volumes lie, as in kind.

The root is a directory in the node's data directory, with a table of mounts on top. No mount is
made on the host: the table only translates paths. It has:

- the user's extra mounts;
- the SYSTEM_PATHS of the host, read-only;
- the directories that the node agent itself uses, such as /var/log.
"""

import errno
import os
import stat
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from ..core.volumes import extra_mounts, kubelet_dir
from ..core.volumes.extra_mounts import ROOT, ExtraMount
from ..host import log_links, public_paths
from . import paths

DIRECTORY: Final = "host-paths"
"""The subdirectory of the data directory with the paths that exist only on this node."""
SYSTEM_PATHS: Final = (
    "/dev",
    "/proc",
    "/sys",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/os-release",
    "/etc/ssl/certs",
    "/lib/modules",
    "/run/udev/data",
)
DOCKER_LOGS: Final = "/var/lib/docker/containers"
"""A system path on the Docker runtime, where the files in /var/log/pods are symlinks into it."""
PYTHON_ROOT: Final = Path("/run/pybernetes/python")
"""Below this, the node has the `python_paths` for the pods of `pybernetes doctor`, read-only."""
SKELETON: Final = {
    **dict.fromkeys(("/etc", "/home", "/media", "/mnt", "/opt", "/root", "/run", "/srv"), 0o755),
    **dict.fromkeys(("/usr", "/usr/local", "/usr/local/bin", "/var", "/var/lib"), 0o755),
    **dict.fromkeys(("/dev/shm", "/tmp", "/var/tmp"), 0o1777),
}
"""The directories that every node has, with their modes."""
AGENT_PATHS: Final = (paths.LOGS, kubelet_dir.PATH)
SHARED_MEMORY: Final = Path("/dev/shm")
RUN: Final = Path("/run")
VAR_RUN: Final = Path("/var/run")
"""A symlink to RUN."""
SYMLINKS_MAX: Final = 40
"""As in Linux."""


def python_paths() -> list[str]:
    """Return the host's paths that this process's interpreter needs to run."""
    installation = (f"{sys.base_prefix}/{name}" for name in ("bin", "lib", "lib64"))
    system = ("/usr", "/lib", "/lib64", "/nix/store", "/etc/ld.so.cache")
    return [path for path in dict.fromkeys((*system, *installation)) if os.path.exists(path)]


class NodeRoot:
    """Translates a node's paths to the host's. The methods raise OSError."""

    def __init__(self, data_dir: Path, mounts: Iterable[ExtraMount], runtime: str = "") -> None:
        self._data_dir = data_dir
        self._root = data_dir / DIRECTORY
        self._user_mounts = [*map(_without_var_run, mounts)]
        self._runtime = runtime

    def mounts(self, *, has_system_paths: bool = True) -> list[ExtraMount]:
        """Return the table of mounts, in which a mount precedes the mounts below it."""
        built_in = [*self._own_mounts(), *(self._system_mounts() if has_system_paths else ())]
        uncovered = [
            mount
            for mount in built_in
            if not extra_mounts.resolve(self._user_mounts, mount.node_path)
        ]
        return sorted([*uncovered, *self._user_mounts], key=lambda mount: mount.node_path)

    def locate(self, path: Path, *, has_system_paths: bool = True) -> ExtraMount:
        """Return where a node's path is on the host.

        Symlinks are followed inside the node, so that one which a pod has made cannot lead to the
        host's files.
        """
        # A provisioned PV, and a volume that a CSI driver is told of, have the host's path.
        data_dir = ExtraMount(self._data_dir, self._data_dir)
        table = [*self.mounts(has_system_paths=has_system_paths), data_dir]
        for top in AGENT_PATHS:  # unlike a mount at such a path, one above it does not hide it
            if all(mount.node_path != top for mount in self._user_mounts):
                table += (own for own in self._own_mounts() if own.node_path.is_relative_to(top))
        if path.is_relative_to(PYTHON_ROOT):
            table += _python_mounts()
        resolved = _follow_symlinks(table, path)
        located = extra_mounts.resolve(table, resolved)
        assert located is not None  # the table has a mount at the root
        return located

    def owns(self, located: ExtraMount) -> bool:
        """Return whether a result of `locate` is the node's own, and not the host's."""
        own_dirs = (self._data_dir, log_links.root_of(self._data_dir))
        return any(map(located.host_path.is_relative_to, own_dirs))

    def create(self) -> None:
        """Create the node's directories, where they are missing."""
        public_paths.create_directory(self._root)
        for name, mode in SKELETON.items():
            directory = self._own_path(Path(name))
            if self._is_plain(directory) and not os.path.lexists(directory):
                public_paths.create_directory(directory)
                directory.chmod(mode)
        var_run = self._own_path(VAR_RUN)
        if self._is_plain(var_run.parent):
            with suppress(FileExistsError):
                var_run.symlink_to("../run")
        for path in AGENT_PATHS:
            paths.redirect(path, self._data_dir)  # for the directories that it creates
        for mount in self.mounts():
            point = self._own_path(mount.node_path)
            if self._is_plain(point) and not os.path.lexists(point):
                public_paths.create_mount_point(point, source=mount.host_path)

    def misses(self, path: Path, located: ExtraMount) -> bool:
        """Return whether the host has content at a path where the node has none."""
        is_in_root = located.host_path.is_relative_to(self._root)
        is_expected_empty = str(located.node_path) in SKELETON
        if not is_in_root or is_expected_empty:
            return False
        return _has_content(path) and not _has_content(located.host_path)

    def _own_path(self, path: Path) -> Path:
        return self._root / path.relative_to(ROOT)

    def _is_plain(self, own_path: Path) -> bool:
        """Return whether a path below the root passes through no symlink that a pod has made."""
        return own_path.resolve() == self._root.resolve() / own_path.relative_to(self._root)

    def _own_mounts(self) -> Iterator[ExtraMount]:
        yield ExtraMount(self._root, ROOT)
        yield ExtraMount(self._own_path(SHARED_MEMORY), SHARED_MEMORY)
        yield ExtraMount(log_links.root_of(self._data_dir), paths.LOGS)
        for name in ("", *kubelet_dir.ENTRIES):
            path = kubelet_dir.PATH / name
            yield ExtraMount(kubelet_dir.on_host(path, self._data_dir), path)

    def _system_mounts(self) -> Iterator[ExtraMount]:
        names = (*SYSTEM_PATHS, DOCKER_LOGS) if self._runtime == "docker" else SYSTEM_PATHS
        for name in filter(os.path.exists, names):
            yield ExtraMount(Path(name), Path(name), read_only=True)


def _python_mounts() -> Iterator[ExtraMount]:
    for path in map(Path, python_paths()):
        yield ExtraMount(path, PYTHON_ROOT / path.relative_to(ROOT), read_only=True)


def _without_var_run(mount: ExtraMount) -> ExtraMount:
    """Return a mount whose path on the node is the one that a lookup arrives at."""
    if not mount.node_path.is_relative_to(VAR_RUN):
        return mount
    node_path = RUN / mount.node_path.relative_to(VAR_RUN)
    return ExtraMount(mount.host_path, node_path, mount.read_only)


def _follow_symlinks(table: list[ExtraMount], path: Path) -> Path:
    """Return a node's path without symlinks. Its last components need not exist."""
    mount_points = {mount.node_path for mount in table}
    resolved = ROOT
    remaining = _reversed_names(str(path))
    symlinks = 0
    while remaining:
        name = remaining.pop()
        if name == "..":
            resolved = resolved.parent
            continue
        resolved /= name
        located = extra_mounts.resolve(table, resolved)
        assert located is not None
        if resolved in mount_points or not os.path.islink(located.host_path):
            continue
        symlinks += 1
        if symlinks > SYMLINKS_MAX:
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), str(path))
        target = os.readlink(located.host_path)
        remaining += _reversed_names(target)
        resolved = ROOT if os.path.isabs(target) else resolved.parent
    return resolved


def _reversed_names(path: str) -> list[str]:
    return [name for name in reversed(path.split("/")) if name not in ("", ".")]


def _has_content(path: Path) -> bool:
    """Return whether a path is a directory with entries, a file with data, or a special file."""
    try:
        info = path.stat()
        if stat.S_ISDIR(info.st_mode):
            return any(path.iterdir())
    except OSError:  # it is missing, or of no use to this user
        return False
    return info.st_size > 0 or not stat.S_ISREG(info.st_mode)
