"""Builds a traced container's root from its spec: what is mounted where, and in which order.

Each command that enters the container repeats these steps, and finds the files of the first run.
"""

import os
import stat

from pybernetes.linux import ownership_records
from pybernetes.linux.ownership_records import Ownership

from ...spec import Spec
from .layers import link_or_copy
from .root import SHARED_WITH_HOST, Root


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
    if spec.layers:
        _mount_shared_memory(root, spec)
    _mount_generated_files(root, spec)
    _mount_volumes(root, spec)
    for image_volume in spec.volumes:  # these keep the image's contents
        directory = _create_path(root, image_volume, is_directory=True)
        if directory not in root.mounts:
            root.set_read_only(directory, read_only=False)
    _create_path(root, spec.working_dir or "/", is_directory=True)
    root.set_read_only(b"", read_only=spec.read_only_root)
    return root


def _mount_shared_memory(root: Root, spec: Spec) -> None:
    directory = spec.shm or f"{os.path.dirname(spec.ports)}/shm"
    if not os.path.exists(directory):
        _create_directory(os.fsencode(directory), mode=0o1777)
    _mount(root, "/dev/shm", directory)


def _mount_generated_files(root: Root, spec: Spec) -> None:
    own_files = {path: f"{spec.scratch}/{os.path.basename(path)}" for path in spec.files}
    for path, source in {**own_files, **spec.etc}.items():
        if not os.path.exists(source):
            with open(source, "w") as file:
                file.write(spec.files[path])
        is_read_only = spec.read_only_root and path in spec.etc and path != "/etc/hosts"
        _mount(root, path, source, read_only=is_read_only)


def _mount_volumes(root: Root, spec: Spec) -> None:
    for index, mount in enumerate(spec.mounts_in_order()):
        # The next update of a ConfigMap removes the file that a subPath names. A real mount would
        # keep that file alive, and here a hard link does.
        pinned = f"{spec.scratch}/mount-{index}"
        if "/.." in mount.source and os.path.isfile(mount.source) and not os.path.exists(pinned):
            link_or_copy(mount.source, pinned)
        source = pinned if os.path.exists(pinned) else mount.source
        _mount(root, mount.target, source, read_only=mount.read_only)


def _mount(root: Root, target: str, source: str, *, read_only: bool = False) -> None:
    mount_point = _create_path(root, target, is_directory=os.path.isdir(source))
    real_source = os.fsencode(os.path.realpath(source)).rstrip(b"/")
    root.add_mount(mount_point, real_source, read_only=read_only)


def _create_path(root: Root, name: str, *, is_directory: bool) -> bytes:
    """Create a path of the container with its parents, and return it resolved."""
    file = root.resolve_for_set_up(name)
    if file.exists:
        return file.path
    parent = _create_path(root, os.fsdecode(os.path.dirname(file.path)), is_directory=True)
    if root.on_host(file.path) == file.path:  # nothing may be created among the host's own files
        stand_in_parent = root.scratch + b"/mount-points" + parent
        os.makedirs(stand_in_parent, exist_ok=True)
        root.add_mount(file.path, os.path.join(stand_in_parent, os.path.basename(file.path)))
    host_path = root.on_host(file.path)
    if not os.path.lexists(host_path):
        if is_directory:
            _create_directory(host_path, mode=0o755)
        else:
            os.close(os.open(host_path, os.O_CREAT, 0o644))
    return file.path


def _create_directory(host_path: bytes, *, mode: int) -> None:
    """Create a directory that belongs to the container's root."""
    os.makedirs(host_path, exist_ok=True)
    ownership_records.write(host_path, Ownership(uid=0, gid=0, mode=stat.S_IFDIR | mode))
