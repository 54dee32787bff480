"""Translates the paths of hostPath and local volumes from the node's view to the host's.

A node either has its own root (`node_root.py`), or the host's. With the host's root, a path is
elsewhere if it is in an extra mount (`core/volumes/extra_mounts.py`), or if it is *private*. A
private path does not exist on the host, and is kept where the node's own root would be.

Only `Host` and `Local` volumes have a path of the node.
"""

import errno
import os
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TypeGuard

from ..config import Config
from ..core.devices.cdi import HostPath
from ..core.pods.environment import ConfigError
from ..core.volumes import extra_mounts, kubelet_dir
from ..core.volumes.extra_mounts import ROOT, ExtraMount
from ..core.volumes.kinds import Content, Host, Local
from ..core.volumes.mounts import Mount
from ..core.volumes.pvc import volume_error
from ..host import public_paths
from ..runtime.protocol import BoundMount
from . import node_root, paths
from .node_root import NodeRoot

WHOLE_HOST = ExtraMount(ROOT, ROOT)


def own_root_of(config: Config, runtime: str = "") -> NodeRoot | None:
    """Return a node's own root; None if it has the host's."""
    mounts = extra_mounts.parse(config.extra_mounts)
    if not config.own_root or WHOLE_HOST in mounts:
        return None
    return NodeRoot(config.data_dir.absolute(), mounts, runtime)


class NodePaths:
    """Applies --own-root, --extra-mounts and --private-host-paths.

    Differs: a kubelet is root, and can create any hostPath. A rootless node with the host's root
    keeps those that it cannot create there in its data directory.
    """

    def __init__(self, config: Config, runtime: str = "") -> None:
        self._own_root = own_root_of(config, runtime)
        mounts = extra_mounts.parse(config.extra_mounts)
        self._extra_mounts = [mount for mount in mounts if mount != WHOLE_HOST]
        self._data_dir = config.data_dir.absolute()
        self._keeps_missing_paths_private = config.private_host_paths
        # Docker or a CRI runtime can mount paths that this user cannot see, such as Docker's logs.
        self._lacks_root = config.is_rootless and config.runtime not in ("docker", "cri")

    def applies_to(self, contents: Iterable[Content]) -> bool:
        """Whether one of these volumes may be elsewhere than its path says."""
        moves_paths = (
            self._own_root is not None
            or bool(self._extra_mounts)
            or self._keeps_missing_paths_private
            or self._lacks_root
        )
        return moves_paths and any(map(_has_node_path, contents))

    def locate(self, content: Content) -> Content:
        """Return a volume with the host's path in place of the node's. Raises NotMounted."""
        if not _has_node_path(content):
            return content
        try:
            if self._own_root:
                self._own_root.create()
                return _in_own_root(self._own_root, content)
            return self._in_host_root(content)
        except OSError as error:
            raise volume_error(content, error) from error

    def _in_host_root(self, content: Host | Local) -> Host | Local:
        path = Path(content.path)
        if mount := extra_mounts.resolve(self._extra_mounts, path):
            return _moved(content, mount)
        if self._is_private(path) or self._needs_root_to_create(content):
            return _moved(content, ExtraMount(self._create_private(path), path))
        return content

    def missed_paths(self, contents: Iterable[Content]) -> list[str]:
        """Return the paths at which the host has content, and the node's own root has none."""
        root = self._own_root
        if root is None:
            return []
        return [
            content.path
            for content in contents
            if _has_node_path(content) and root.misses(Path(content.path), _locate(root, content))
        ]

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
        if self._own_root or self._keeps_missing_paths_private:  # they are private anyway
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
        volumes = {content.name: content for content in contents if _has_node_path(content)}
        by_target = {entry.target: entry for entry in bound}
        own_targets = {*by_target, str(node_root.SHARED_MEMORY)}  # a pod has its own /dev/shm
        for mount in mounts:
            if mount.volume not in volumes:
                continue
            for relative, extra in self._mounts_in(volumes[mount.volume], mount.sub_path):
                target = str(mount.target / relative)
                # Another volume of the container at that place takes precedence.
                if target == mount.target or target not in own_targets:
                    read_only = mount.read_only or extra.read_only
                    by_target[target] = BoundMount(str(extra.host_path), target, read_only)
        return sorted(by_target.values(), key=lambda entry: entry.target)

    def _mounts_in(self, volume: Host | Local, sub_path: str) -> Iterator[tuple[Path, ExtraMount]]:
        """Yield the mounts that a volume's subPath shows, each with its path relative to that."""
        path = Path(volume.path)
        if self._own_root:
            path = _locate(self._own_root, volume).node_path
            table = self._own_root.mounts()
        elif extra_mounts.resolve(self._extra_mounts, path) or self._is_private(path):
            table = self._extra_mounts
        else:
            return
        if path == kubelet_dir.PATH:  # `files.bind` adds its entries, with their propagation
            table = [mount for mount in table if mount in self._extra_mounts]
        below = [mount for mount in table if path in mount.node_path.parents]
        top = path / sub_path
        if extra_mounts.resolve(below, top):
            yield Path(), self._covering_mount(below, top)
        for mount in below:
            if top in mount.node_path.parents:
                yield mount.node_path.relative_to(top), mount

    def _covering_mount(self, mounts: Sequence[ExtraMount], path: Path) -> ExtraMount:
        """Return the place of a subPath that lies in one of the mounts; create it if missing."""
        root = self._own_root
        mount = root.locate(path) if root else extra_mounts.resolve(mounts, path)
        assert mount is not None
        if not (mount.read_only or os.path.lexists(mount.host_path)):
            public_paths.create_directory(mount.host_path)
        return mount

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
        return self._data_dir / node_root.DIRECTORY / path.relative_to(path.anchor)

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


def _has_node_path(content: Content) -> TypeGuard[Host | Local]:
    """Whether a volume's path must be translated.

    A provisioned PV already has the host's path, and a path with ".." is refused later.
    """
    if not isinstance(content, Host | Local):
        return False
    is_provisioned = isinstance(content, Local) and content.may_create
    return not is_provisioned and ".." not in Path(content.path).parts


def _locate(root: NodeRoot, content: Host | Local) -> ExtraMount:
    # The node formats and mounts the device of a local PV, which must not be a disk of the host
    # just because a manifest names it.
    return root.locate(Path(content.path), has_system_paths=isinstance(content, Host))


def _in_own_root(root: NodeRoot, content: Host | Local) -> Host | Local:
    located = _locate(root, content)
    return replace(_moved(content, located), is_on_host=not root.owns(located))


def _moved(content: Host | Local, located: ExtraMount) -> Host | Local:
    """Return a volume at its place on the host. Raises OSError."""
    if located.read_only and not located.host_path.exists():
        raise OSError(errno.ENOENT, "not found in a read-only mount", content.path)
    return replace(
        content,
        path=str(located.host_path),
        node_path=content.path,
        read_only=content.read_only or located.read_only,
    )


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
