"""The root of a container without an image: the host's files, less those that its spec hides.

The root is an overlay of the host's files, whose writes go to a tmpfs in `spec.scratch`. It is
built in two steps, because the host's paths are out of reach after pivot_root:

1. Before it, `mount_root` mounts the overlay, and clones whatever else is needed from the host.
2. After it, `complete_root` attaches the clones, replaces the *hidden* directories by empty ones,
   puts the *shared* paths back inside those, and covers the *masked* ones.

With `spec.public_only`, the host's files are seen through one more overlay, which lets even the
container's root read only what is world-readable.

If the container has its own user namespace, the host's files are first mounted *ID-mapped*, so that
they keep their owners in it. The private functions put such intermediate mounts in `scratch_dir`.
"""

import os
import stat
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from pybernetes.formats.mountinfo import Mounted
from pybernetes.linux import mounting
from pybernetes.linux.mounting import MS, copy_mount

from ...spec import Spec
from . import host_secrets, mount_points, overlays
from .devices import device_flags

_SKIPPED_TYPE_NAMES = """
autofs binfmt_misc bpf cgroup cgroup2 configfs debugfs devpts devtmpfs efivarfs fusectl hugetlbfs
mqueue nsfs overlay proc pstore rpc_pipefs securityfs sysfs tmpfs tracefs
"""
SKIPPED_TYPES = frozenset(_SKIPPED_TYPE_NAMES.split())
"""The file systems that a container does not get from the host."""
KERNEL_DIRECTORIES = ("/proc", "/sys", "/dev")
TEMPORARY_DIRECTORIES = ("/tmp", "/run", "/var/tmp")


class Symlink(NamedTuple):
    target: str


class HostParts(NamedTuple):
    """What `complete_root` adds to the root, by path."""

    mounts: dict[str, int]
    """Clones of the host's other file systems, parents first."""
    shared: dict[str, int | Symlink]
    """What stays visible inside the hidden directories: a clone, or a symlink to re-create."""


def mount_root(spec: Spec, host_mounts: Sequence[Mounted]) -> HostParts:
    """Mount the host's root on `<spec.scratch>/root`, and clone the other parts."""
    overlays.move_scratch_to_memory(spec)
    if spec.mode.is_host_root:
        id_mapped_root = overlays.mount_id_mapped("/", spec.scratch, spec)
        _mount_private_copy(id_mapped_root, spec.scratch, spec, flags=device_flags(spec))
        mount_clones = _clone_host_mounts(spec, host_mounts)
    else:
        _mount_rootless_root(spec)
        mount_clones = {}
    return HostParts(mount_clones, shared=_clone_shared_paths(spec))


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
    mask_paths = host_secrets.mask(spec.masked)
    return [*spec.hidden, *parts.shared, *mask_paths]


def _hide(directory: str, spec: Spec) -> None:
    if directory in TEMPORARY_DIRECTORIES:
        options = host_secrets.TEMPORARY_OPTIONS
    else:
        options = f"mode=755,size={spec.scratch_bytes},uid={spec.first_user},gid={spec.first_user}"
    mount_points.create_directory(directory)
    mounting.mount("tmpfs", directory, "tmpfs", MS.NOSUID | MS.NODEV, options)


def _mount_private_copy(source: str, scratch_dir: str, spec: Spec, *, flags: int) -> str:
    """Mount a writable overlay of the host's `source`; return its path. Raises OSError."""
    if spec.public_only:
        # Overlays stack only two deep, so this fails if the host's files are on an overlay
        # themselves. Then only the masks protect them.
        with suppress(OSError):
            public_view = host_secrets.mount_public(source, scratch_dir)
            # A failed mount leaves its work directory unusable, so this attempt has its own.
            return overlays.mount_writable(
                [public_view], scratch_dir, spec, flags=flags, work_name="public-work"
            )
    return overlays.mount_writable([source], scratch_dir, spec, flags=flags)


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
        elif os.path.isdir(source) and source not in KERNEL_DIRECTORIES:
            _mount_top_directory(source, spec)


def _mount_top_directory(source: str, spec: Spec) -> None:
    target = f"{spec.scratch}/root{source}"
    upper = f"{spec.scratch}/upper{source}"
    work = f"{spec.scratch}/work{source}"
    for path in (target, upper, work):
        os.mkdir(path, mount_points.DIRECTORY_MODE)
    options = overlays.overlay_options(spec)
    try:
        mounting.mount_overlay([source], target, MS.NODEV, options, upperdir=upper, workdir=work)
    except OSError:
        mounting.put_mount(copy_mount(source, MS.RDONLY), target)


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
            if spec.public_only and type_by_path[path] != "squashfs":
                with suppress(OSError):  # not every file system can be a layer; the masks remain
                    source = host_secrets.mount_public(source, scratch_dir)
        elif spec.public_only and not os.stat(path).st_mode & stat.S_IROTH:
            continue
        clones[path] = copy_mount(source, MS.RDONLY, recursive=False)
    return clones


def _clone_shared_paths(spec: Spec) -> dict[str, int | Symlink]:
    shared: dict[str, int | Symlink] = {}
    for number, path in enumerate(spec.shared):
        if os.path.islink(path):
            shared[path] = Symlink(os.readlink(path))
        elif os.path.isfile(path):
            shared[path] = copy_mount(path, MS.RDONLY)
        elif os.path.isdir(path):
            shared[path] = _clone_shared_directory(path, f"{spec.scratch}/shared/{number}", spec)
    return shared


def _clone_shared_directory(path: str, scratch_dir: str, spec: Spec) -> int:
    id_mapped_path = _mount_id_mapped_if_possible(path, scratch_dir, spec)
    try:
        return copy_mount(_mount_private_copy(id_mapped_path, scratch_dir, spec, flags=MS.NODEV))
    except OSError:  # rootless, a directory with mounts in it cannot be a layer
        return copy_mount(path, MS.RDONLY | MS.NODEV)


def _mount_id_mapped_if_possible(path: str, scratch_dir: str, spec: Spec) -> str:
    try:
        return overlays.mount_id_mapped(path, scratch_dir, spec)
    except OSError:  # on such a file system, the container sees `nobody` as every owner
        return path
