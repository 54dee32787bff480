"""Sets up the files and mounts that a traced container sees.

Nothing is really mounted: this module fills the table of mounts in `Root`, and creates the mount
points. `lay_out` decides what goes where, and calls the methods of `_TracedRoot` to do it. New
files go into the scratch directory, with a record of their owner.

Each command that enters the container (`kubectl exec`) repeats these steps, and finds the files
that the container's start has created.
"""

import errno
import os
import stat
from contextlib import suppress

from pybernetes.linux import ownership_records
from pybernetes.linux.ownership_records import Ownership

from ...spec import Mount, Spec
from ..setup.host_access import TEMPORARY_DIRECTORIES
from ..setup.layout import depth_of, lay_out
from .layers import link_or_copy
from .root import ROOT_PATH, SHARED_WITH_HOST, Root

PIN_NAME_BYTES = 8
ATOMIC_VERSION_PREFIX = "/.."
"""Marks a path into one version of a ConfigMap or Secret volume.

Each version is a directory whose name starts with `..`, and the next update deletes it.
"""
COVERS = b"/covers"
"""The part of the scratch directory with the replacements for directories of the host."""


def build_root(spec: Spec, container_pid: int) -> Root:
    """Return the container's view of the files, and create the missing mount points."""
    root = Root(
        scratch=spec.scratch,
        has_image=bool(spec.layers),
        hostname=spec.hostname,
        container_pid=container_pid,
    )
    for path in SHARED_WITH_HOST:
        if os.path.lexists(path):
            _create_path(root, os.fsdecode(path), is_directory=os.path.isdir(path))
        root.add_mount(path, path)
    if spec.hidden:
        _hide_host_files(root, spec)
    if spec.layers or spec.hidden:
        _mount_shared_memory(root, spec)
    lay_out(spec, _TracedRoot(spec, root))
    # Only now, because `lay_out` refuses to create a mount point in a read-only mount.
    for path, source in root.mounts.items():
        is_cover = source.startswith(root.scratch + COVERS)
        if path in root.host_mounts or (is_cover and spec.read_only_root):
            root.set_read_only(path, read_only=True)
    return root


def _hide_host_files(root: Root, spec: Spec) -> None:
    """Apply the hidden, shared and masked paths of a container without an image."""
    root.host_mounts.add(ROOT_PATH)
    for directory in spec.hidden:
        _cover(root, _create_path(root, directory, is_directory=True))
    for directory in TEMPORARY_DIRECTORIES:
        host_path = root.resolve_for_set_up(directory).host_path
        if root.is_container_start and host_path.startswith(root.scratch):
            _record_root_as_owner(host_path, mode=stat.S_IFDIR | 0o1777)
    for path in spec.shared:
        _share(root, path)
    for directory in spec.masked:
        file = root.resolve_for_set_up(directory)
        if file.exists:
            _cover(root, file.path)


def _share(root: Root, path: str) -> None:
    """Show a path of the host inside a hidden directory."""
    if os.path.islink(path):
        parent = _create_path(root, os.path.dirname(path), is_directory=True)
        link = root.on_host(parent + b"/" + os.fsencode(os.path.basename(path)))
        with suppress(FileExistsError):  # it is visible anyway, or the container's start made it
            os.symlink(os.readlink(path), link)
    elif os.path.exists(path):
        root.host_mounts.add(_mount(root, path, path))


def _cover(root: Root, directory: bytes) -> None:
    """Replace a directory of the host, given as a resolved path, by an empty one."""
    if root.mount_point_of(directory) not in root.host_mounts:
        return
    empty_directory = root.scratch + COVERS + directory
    os.makedirs(empty_directory, exist_ok=True)
    root.add_mount(directory, empty_directory)


class _TracedRoot:
    """The `RootBuilder` that fills the tracer's table of mounts."""

    def __init__(self, spec: Spec, root: Root) -> None:
        self._spec = spec
        self._root = root

    def write_file(self, path: str, text: str) -> None:
        if path in self._spec.etc:  # a file that the pod's containers share will be mounted there
            return
        source = f"{self._spec.scratch}/{os.path.basename(path)}"
        if not os.path.exists(source):
            with open(source, "w", encoding="utf-8") as file:
                file.write(text)
            _record_root_as_owner(os.fsencode(source), mode=stat.S_IFREG | 0o644)
        _mount(self._root, path, source, read_only=self._spec.read_only_root)

    def mount(self, mount: Mount) -> None:
        is_in_atomic_volume = ATOMIC_VERSION_PREFIX in mount.source and mount in self._spec.mounts
        source = self._pin_sub_path(mount) if is_in_atomic_volume else mount.source
        _mount(self._root, mount.target, source, read_only=mount.read_only)

    def add_image_volume(self, path: str) -> None:
        directory = _create_path(self._root, path, is_directory=True)
        if not self._root.is_read_only(directory):  # inside a read-only volume, it stays so
            self._root.set_read_only(directory, read_only=False)

    def create_directory(self, path: str) -> None:
        _create_path(self._root, path, is_directory=True)

    def make_read_only(self) -> None:
        self._root.set_read_only(ROOT_PATH, read_only=True)

    def _pin_sub_path(self, mount: Mount) -> str:
        """Return a path of a subPath's file that outlasts the next update of its ConfigMap.

        A real mount would keep that file alive, and here a hard link does.
        """
        # An exec must compute the same name as the container's start did, even after an upgrade.
        index = sorted(self._spec.mounts, key=lambda other: depth_of(other.target)).index(mount)
        pinned = f"{self._spec.scratch}/mount-{index}"
        if os.path.isfile(mount.source) and not os.path.exists(pinned):
            _pin(mount.source, pinned)
        return pinned if os.path.exists(pinned) else mount.source


def _pin(source: str, pinned: str) -> None:
    """Make `pinned` lead to a hard link to a file of a volume."""
    volume, _, _ = source.partition(ATOMIC_VERSION_PREFIX)
    if os.stat(volume).st_dev == os.stat(os.path.dirname(pinned)).st_dev:
        link_or_copy(source, pinned)
        return
    # A copy would put a Secret on disk, so the link is made beside its volume.
    beside = f"{os.path.dirname(volume)}/..pinned-{os.urandom(PIN_NAME_BYTES).hex()}"
    link_or_copy(source, beside)
    os.symlink(beside, pinned)


def _mount_shared_memory(root: Root, spec: Spec) -> None:
    """Mount /dev/shm, which the containers of a pod share.

    By default it is created in the directory that holds `spec.ports`, because they share that too.
    """
    directory = spec.shm or f"{os.path.dirname(spec.ports)}/shm"
    if not os.path.exists(directory):
        os.makedirs(directory, exist_ok=True)
        _record_root_as_owner(os.fsencode(directory), mode=stat.S_IFDIR | 0o1777)
    _mount(root, "/dev/shm", directory)


def _mount(root: Root, target: str, source: str, *, read_only: bool = False) -> bytes:
    """Add a mount, and return its resolved mount point."""
    mount_point = _create_path(root, target, is_directory=os.path.isdir(source))
    real_source = os.fsencode(os.path.realpath(source)).rstrip(b"/")
    root.add_mount(mount_point, real_source, read_only=read_only)
    return mount_point


def _create_path(root: Root, container_path: str, *, is_directory: bool) -> bytes:
    """Create a path of the container with its parents, and return it resolved."""
    if root.host_mounts:
        _cover_private_parent(root, container_path)
    file = root.resolve_for_set_up(container_path)
    if file.exists:
        return file.path
    parent = _create_path(root, os.fsdecode(os.path.dirname(file.path)), is_directory=True)
    # Only the container's start may fail here, not an exec. The mount point may have been deleted
    # since the start, which a real mount would have prevented.
    if root.is_container_start and root.is_read_only(parent):
        raise OSError(errno.EROFS, os.strerror(errno.EROFS), container_path)
    is_among_host_files = root.on_host(file.path) == file.path
    if is_among_host_files:  # nothing may be created there, so redirect the path to a stand-in
        stand_in_parent = root.scratch + b"/mount-points" + parent
        os.makedirs(stand_in_parent, exist_ok=True)
        root.add_mount(file.path, os.path.join(stand_in_parent, os.path.basename(file.path)))
    host_path = root.on_host(file.path)
    if not os.path.lexists(host_path):
        if is_directory:
            os.makedirs(host_path, exist_ok=True)
            _record_root_as_owner(host_path, mode=stat.S_IFDIR | 0o755)
        else:
            os.close(os.open(host_path, os.O_CREAT, 0o644))
            _record_root_as_owner(host_path, mode=stat.S_IFREG | 0o644)
    return file.path


def _cover_private_parent(root: Root, container_path: str) -> None:
    """Keep a path usable that lies in a private directory of the host, by covering that."""
    parent = ""
    for name in container_path.split("/")[1:-1]:
        parent += f"/{name}"
        directory = root.resolve_for_set_up(parent)
        if directory.exists and root.is_private(directory.path, directory.status):
            _cover(root, directory.path)


def _record_root_as_owner(host_path: bytes, *, mode: int) -> None:
    """Record that the container's root user owns a new file.

    As in Linux, the file inherits the group of a setgid directory.
    """
    parent_path = os.path.dirname(host_path)
    parent_record = ownership_records.read(parent_path, os.stat(parent_path).st_mode)
    gid = 0
    if parent_record and parent_record.mode & stat.S_ISGID:
        gid = parent_record.gid
        if stat.S_ISDIR(mode):
            mode |= stat.S_ISGID
    ownership_records.write(host_path, Ownership(uid=0, gid=gid, mode=mode))
