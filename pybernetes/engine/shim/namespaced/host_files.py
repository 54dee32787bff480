"""The root of a container without an image: the host's files, less those that its spec hides.

The root is an overlay of the host's files, whose writes go to a tmpfs in `spec.scratch`. It is
built in two steps, because the host's paths are out of reach after pivot_root:

1. Before it, `mount_root` mounts the overlay, and clones whatever else is needed from the host.
2. After it, `complete_root` attaches the clones, replaces the *hidden* directories by empty ones,
   puts the *shared* paths back inside those, and covers the *masked* ones.

The host's files are seen through one more overlay, which lets even the container's root read only
what is world-readable. Where that is impossible, the private files of the shared paths get masks.

If the container has its own user namespace, the host's files are first mounted *ID-mapped*, so that
they keep their owners in it. The private functions put such intermediate mounts in `scratch_dir`.
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from pybernetes.formats.mountinfo import Mounted
from pybernetes.linux import mounting
from pybernetes.linux.mounting import MS, copy_mount

from ...spec import Spec
from ..setup import host_access
from . import host_secrets, mount_points, overlays
from .devices import device_flags

_SKIPPED_TYPE_NAMES = """
autofs binfmt_misc bpf cgroup cgroup2 configfs debugfs devpts devtmpfs efivarfs fusectl hugetlbfs
mqueue nsfs overlay proc pstore rpc_pipefs securityfs sysfs tmpfs tracefs
"""
SKIPPED_TYPES = frozenset(_SKIPPED_TYPE_NAMES.split())
"""The file systems that a container does not get from the host."""
KERNEL_DIRECTORIES = ("/proc", "/sys", "/dev")


class Symlink(NamedTuple):
    target: str


class HostParts(NamedTuple):
    """What `complete_root` adds to the root, by path."""

    mounts: dict[str, int]
    """Clones of the host's other file systems, parents first."""
    shared: dict[str, int | Symlink]
    """What stays visible inside the hidden directories: a clone, or a symlink to re-create."""
    private: list[str]
    """The paths in the shared directories that need a mask, for lack of a public view."""


def mount_root(spec: Spec, host_mounts: Sequence[Mounted]) -> HostParts:
    """Mount the host's root on `<spec.scratch>/root`, and clone the other parts."""
    overlays.move_scratch_to_memory(spec)
    if spec.mode.is_host_root:
        id_mapped_root = overlays.mount_id_mapped("/", spec.scratch, spec)
        flags = device_flags(spec)
        if not _mount_public_copy(id_mapped_root, spec.scratch, spec, flags=flags):
            overlays.mount_writable([id_mapped_root], spec.scratch, spec, flags=flags)
        mount_clones = _clone_host_mounts(spec, host_mounts)
    else:
        _mount_rootless_root(spec)
        mount_clones = {}
    parts = HostParts(mount_clones, shared={}, private=[])
    for number, path in enumerate(spec.shared):
        _add_shared_path(parts, path, f"{spec.scratch}/shared/{number}", spec)
    return parts


def complete_root(spec: Spec, parts: HostParts) -> list[str]:
    """Add the host's mounts, and then hide, share and mask; return the new writable mounts."""
    for target, clone in parts.mounts.items():
        if os.path.exists(target):  # otherwise it is inside a private directory
            mount_points.attach(clone, target)
    for directory in spec.hidden:
        _hide(directory, spec)
    for target, clone_or_symlink in parts.shared.items():
        if isinstance(clone_or_symlink, Symlink):
            mount_points.create_directory(os.path.dirname(target))
            with suppress(FileExistsError):  # the symlink was visible anyway
                os.symlink(clone_or_symlink.target, target)
        else:
            mount_points.attach(clone_or_symlink, target)
    mask_paths = host_secrets.mask([*spec.masked, *parts.private])
    return [*spec.hidden, *parts.shared, *mask_paths]


def mask_private_files(parts: HostParts) -> None:
    """Mask what `complete_root` could not, because it needs the container's /dev."""
    host_secrets.mask_files(path for path in parts.private if not os.path.isdir(path))


def _hide(directory: str, spec: Spec) -> None:
    if directory in host_access.TEMPORARY_DIRECTORIES:
        options = host_secrets.TEMPORARY_OPTIONS
    else:
        options = f"mode=755,size={spec.scratch_bytes},uid={spec.first_user},gid={spec.first_user}"
    mount_points.create_directory(directory)
    mounting.mount("tmpfs", directory, "tmpfs", MS.NOSUID | MS.NODEV, options)


def _mount_public_copy(source: str, scratch_dir: str, spec: Spec, *, flags: int) -> str | None:
    """Mount a writable overlay of the public files in `source`; return its path.

    Return None if that is impossible: without subordinate IDs, or if the host's files are on an
    overlay themselves, since overlays stack only two deep.
    """
    try:
        public_view = host_secrets.mount_public(source, scratch_dir)
        # A failed mount leaves its work directory unusable, so this attempt has its own.
        return overlays.mount_writable(
            [public_view], scratch_dir, spec, flags=flags, work_name="public-work"
        )
    except OSError:
        return None


def _mount_copy_of_all(source: str, scratch_dir: str, spec: Spec) -> int:
    """Return a mount of a directory with its private files, whose writes never reach the host."""
    try:
        return copy_mount(overlays.mount_writable([source], scratch_dir, spec, flags=MS.NODEV))
    except OSError:  # rootless, a directory with mounts in it cannot be a layer
        return copy_mount(source, MS.RDONLY | MS.NODEV)


def _mount_rootless_root(spec: Spec) -> None:
    """On a rootless node, mount a separate overlay for each directory in the host's root.

    An overlay would reveal what a mount covers, which only root may do. So a directory with mounts
    in it, like the root itself, cannot be a layer. It is shown read-only instead.
    """
    root = f"{spec.scratch}/root"
    mounting.mount(root, root, flags=MS.BIND)  # pivot_root needs a mount point
    for name in os.listdir("/"):
        source = f"/{name}"
        if os.path.islink(source):
            os.symlink(os.readlink(source), root + source)
        elif os.path.isdir(source) and source not in (*KERNEL_DIRECTORIES, *spec.hidden):
            _mount_top_directory(source, spec)


def _mount_top_directory(source: str, spec: Spec) -> None:
    target = f"{spec.scratch}/root{source}"
    os.mkdir(target, mount_points.DIRECTORY_MODE)
    scratch_dir = f"{spec.scratch}/top{source}"
    if public_copy := _mount_public_copy(source, scratch_dir, spec, flags=MS.NODEV):
        mounting.put_mount(copy_mount(public_copy), target)
    else:
        mounting.put_mount(_mount_copy_of_all(source, scratch_dir, spec), target)


def _clone_host_mounts(spec: Spec, host_mounts: Sequence[Mounted]) -> dict[str, int]:
    """Clone the host's other file systems read-only, each without the mounts in it."""
    # `spec.files` has /etc/hosts, which is a mount of its own if the host is itself a container.
    excluded = [*spec.hidden, *spec.masked, *spec.files]
    type_by_path = {
        mount.path: mount.type for mount in host_mounts if mount.type not in SKIPPED_TYPES
    }
    type_by_path.pop("/", None)
    clones = {}
    for number, path in enumerate(sorted(type_by_path)):
        # Even root cannot access some mounts, such as a user's own FUSE mounts.
        if mounting.is_below(path, *excluded) or not os.access(path, os.F_OK):
            continue
        source = path
        if os.path.isdir(path):
            scratch_dir = f"{spec.scratch}/mounts/{number}"
            source = _mount_id_mapped_if_possible(path, scratch_dir, spec)
            # squashfs mounts are packages without secrets, and there are often many.
            if type_by_path[path] != "squashfs":
                with suppress(OSError):  # not every file system can be a layer; the masks remain
                    source = host_secrets.mount_public(source, scratch_dir)
        elif not host_access.is_public(os.stat(path).st_mode):
            continue
        clones[path] = copy_mount(source, MS.RDONLY, recursive=False)
    return clones


def _add_shared_path(parts: HostParts, path: str, scratch_dir: str, spec: Spec) -> None:
    if os.path.islink(path):
        parts.shared[path] = Symlink(os.readlink(path))
    elif os.path.isfile(path):
        parts.shared[path] = copy_mount(path, MS.RDONLY)
    elif os.path.isdir(path):
        source = _mount_id_mapped_if_possible(path, scratch_dir, spec)
        if public_copy := _mount_public_copy(source, scratch_dir, spec, flags=MS.NODEV):
            parts.shared[path] = copy_mount(public_copy)
        else:
            parts.shared[path] = _mount_copy_of_all(source, scratch_dir, spec)
            parts.private.extend(host_access.find_private(path))


def _mount_id_mapped_if_possible(path: str, scratch_dir: str, spec: Spec) -> str:
    try:
        return overlays.mount_id_mapped(path, scratch_dir, spec)
    except OSError:  # on such a file system, the container sees `nobody` as every owner
        return path
