"""Translates the paths of hostPath and local volumes from the node's view to the host's.

A node's path is elsewhere on the host if it is in an extra mount (`core/volumes/extra_mounts.py`),
or if it is *private*. A private path does not exist on the host, and is kept in the node's data
directory.

Only `Host` and `Local` volumes have a path of the node.
"""

import errno
import os
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path

from ..config import Config
from ..core.devices.cdi import HostPath
from ..core.pods.environment import ConfigError
from ..core.volumes import extra_mounts
from ..core.volumes.kinds import Content, Host, Local
from ..core.volumes.mounts import Mount
from ..core.volumes.pvc import volume_error
from ..host import public_paths
from ..runtime.protocol import BoundMount
from . import paths

PRIVATE = "host-paths"
"""The subdirectory of the data directory with the paths that exist only on this node."""


class NodePaths:
    """Applies --extra-mounts and --private-host-paths.

    Differs: a kubelet is root, and can create any hostPath. A rootless node keeps those that it
    cannot create on the host in its data directory.
    """

    def __init__(self, config: Config) -> None:
        self._extra_mounts = extra_mounts.parse(config.extra_mounts)
        self._data_dir = config.data_dir.absolute()
        self._keeps_missing_paths_private = config.private_host_paths
        # Docker or a CRI runtime can mount paths that this user cannot see, such as Docker's logs.
        self._lacks_root = config.is_rootless and config.runtime not in ("docker", "cri")

    def applies_to(self, contents: Iterable[Content]) -> bool:
        """Whether one of these volumes may be elsewhere than its path says."""
        moves_paths = (
            bool(self._extra_mounts) or self._keeps_missing_paths_private or self._lacks_root
        )
        return moves_paths and any(isinstance(content, Host | Local) for content in contents)

    def locate(self, content: Content) -> Content:
        """Return a volume with the host's path in place of the node's. Raises NotMounted."""
        if not isinstance(content, Host | Local) or ".." in Path(content.path).parts:
            return content
        path = Path(content.path)
        try:
            if mount := extra_mounts.resolve(self._extra_mounts, path):
                if mount.read_only and not mount.host_path.exists():
                    raise OSError(errno.ENOENT, "not found in a read-only mount", content.path)
                read_only = content.read_only or mount.read_only
                return replace(content, path=str(mount.host_path), read_only=read_only)
            # The agent creates the directory of a provisioned PV itself, at its first mount.
            is_provisioned = isinstance(content, Local) and content.may_create
            if not is_provisioned and (
                self._is_private(path) or self._needs_root_to_create(content)
            ):
                return replace(content, path=str(self._create_private(path)))
        except OSError as error:
            raise volume_error(content, error) from error
        return content

    def bind_for_plugin(self, mount: HostPath) -> BoundMount:
        """Return a device plugin's mount, whose source is like a hostPath without a type.

        A missing source becomes a directory. Raises OSError or ConfigError. Source: containerd's
        `WithMounts`.
        """
        if not os.path.isabs(mount.source):
            raise ConfigError(f'the host path "{mount.source}" of a device plugin is not absolute')
        declared = Host(mount.target, os.path.normpath(mount.source), "", mount.read_only)
        located = self.locate(declared)
        assert isinstance(located, Host)
        try:
            source = str(paths.prepare_host_path(located, self._data_dir))
        except PermissionError:  # the runtime may have more rights; if not, it reports the error
            source = located.path
        return BoundMount(source, mount.target, located.read_only)

    def forbidden_paths(self, contents: Iterable[Content]) -> list[str]:
        """Return the paths that become private only because the agent's user may not stat them."""
        if self._keeps_missing_paths_private:  # such paths are then private by configuration
            return []
        return [
            content.path
            for content in contents
            if isinstance(content, Host | Local)
            and self._needs_root_to_create(content)
            and _is_stat_denied(content.path)
        ]

    def add_nested(
        self, bound: Sequence[BoundMount], mounts: Sequence[Mount], contents: Iterable[Content]
    ) -> list[BoundMount]:
        """Return a container's bind mounts, with the extra mounts that are below its volumes.

        `mounts` are its volumeMounts, and `bound` the bind mounts made for them. For example, if
        the node's /mnt is mounted at /data, an extra mount at /mnt/a is added at /data/a. Nothing
        is added below a directory that the node shares with the host, because the mount points
        would be created on the host.
        """
        volumes = {
            content.name: Path(content.path)
            for content in contents
            if isinstance(content, Host | Local)
        }
        by_target = {entry.target: entry for entry in bound}
        own_targets = set(by_target)
        for mount in mounts:
            path = volumes.get(mount.volume)
            if path is None:
                continue
            if not (extra_mounts.resolve(self._extra_mounts, path) or self._is_private(path)):
                continue
            parent = path / mount.sub_path
            for extra in self._extra_mounts:
                if extra.node_path == path or not extra.node_path.is_relative_to(parent):
                    continue
                target = str(mount.target / extra.node_path.relative_to(parent))
                # Another volume of the container at that place takes precedence.
                if target == mount.target or target not in own_targets:
                    read_only = mount.read_only or extra.read_only
                    by_target[target] = BoundMount(str(extra.host_path), target, read_only)
        return sorted(by_target.values(), key=lambda entry: entry.target)

    def _is_private(self, path: Path) -> bool:
        return self._keeps_missing_paths_private and self._has_no_place(path)

    def _needs_root_to_create(self, content: Host | Local) -> bool:
        """Whether a missing path must be private, because only root could create it on the host."""
        path = Path(content.path)
        if not self._lacks_root or not self._has_no_place(path) or _can_create(path):
            return False
        is_created_on_demand = isinstance(content, Host) and content.type in paths.CREATING_TYPES
        return is_created_on_demand or os.path.lexists(self._private_path(path))

    def _has_no_place(self, path: Path) -> bool:
        """Whether the host lacks a path, and the node has no other place for it."""
        has_place = os.path.lexists(path) or paths.redirect(path, self._data_dir) != path
        return not has_place and not path.is_relative_to(self._data_dir)

    def _private_path(self, path: Path) -> Path:
        return self._data_dir / PRIVATE / path.relative_to(path.anchor)

    def _create_private(self, path: Path) -> Path:
        """Return a private path, after creating its parent and the mount points below it."""
        private = self._private_path(path)
        public_paths.create_directory(private.parent)
        for extra in self._extra_mounts:
            if extra.node_path.is_relative_to(path):
                point = private / extra.node_path.relative_to(path)
                if not os.path.lexists(point):
                    public_paths.create_mount_point(point, source=extra.host_path)
        return private


def _is_stat_denied(path: str) -> bool:
    """Whether this process may not find out if a path exists."""
    try:
        os.lstat(path)
    except OSError as error:
        return error.errno == errno.EACCES
    return False


def _can_create(path: Path) -> bool:
    """Whether this process may write to the nearest directory above a missing path."""
    existing = next(filter(os.path.isdir, path.parents), path)
    return os.access(existing, os.W_OK | os.X_OK)
