"""Mounts overlay file systems, so that a container's writes leave the files below unchanged.

An overlay has a directory of its own, with `upper` and `work`, and is mounted on `root` there. For
a container's image, that directory is `spec.scratch`.
"""

import os
from collections.abc import Sequence

from pybernetes.linux.mounting import MS, copy_mount, mount, mount_overlay, opened, put_mount

from ...spec import Spec
from .devices import device_flags
from .mount_points import DIRECTORY_MODE


def mount_image(spec: Spec) -> None:
    """Mount the image's layers on `root` in the scratch directory. Raises OSError."""
    store = os.path.commonpath([os.path.dirname(layer) for layer in spec.layers])
    # The ID-mapped mount of the layers is inside the scratch directory, which
    # `move_scratch_to_memory` may cover with a tmpfs. A descriptor still reaches them then.
    with opened(mount_id_mapped(store, spec.scratch, spec)) as held_store:
        layers = [f"{held_store}/{os.path.relpath(layer, store)}" for layer in spec.layers]
        _create_scratch_directories(spec)
        try:
            mount_writable(layers, spec.scratch, spec, flags=device_flags(spec))
        except OSError:  # not every file system can be an upper layer
            if spec.builder:  # the build needs the upper layer after the container's exit
                raise
            move_scratch_to_memory(spec)
            mount_writable(layers, spec.scratch, spec, flags=device_flags(spec))


def mount_writable(
    layers: Sequence[str], directory: str, spec: Spec, *, flags: int, work_name: str = "work"
) -> str:
    """Mount an overlay of layers, topmost first; return its path. Raises OSError."""
    target = f"{directory}/root"
    upper = f"{directory}/upper"
    work = f"{directory}/{work_name}"
    for path in (target, upper, work):
        os.makedirs(path, DIRECTORY_MODE, exist_ok=True)
    mount_overlay(layers, target, flags, overlay_options(spec), upperdir=upper, workdir=work)
    return target


def overlay_options(spec: Spec) -> str:
    """Return the mount options. All have `volatile`, as no write is needed after a reboot."""
    if not spec.mode.is_host_root:  # only the host's root may set the usual `trusted.*` xattrs
        return "volatile,userxattr"
    if spec.builder:  # the upper layer must be whole without references to the lower ones
        return "volatile,index=off,metacopy=off,redirect_dir=off"
    return "volatile"


def mount_id_mapped(path: str, directory: str, spec: Spec) -> str:
    """Make an ID-mapped mount of `path` in `directory`, and return the mount point.

    There, files show their original owners inside the pod's user namespace. For a pod without one,
    this returns `path` itself.
    """
    if not spec.userns:
        return path
    target = f"{directory}/lower"
    os.makedirs(target)
    put_mount(copy_mount(path, recursive=False, userns=spec.userns), target)
    return target


def move_scratch_to_memory(spec: Spec) -> None:
    """Cover the scratch directory with a tmpfs."""
    mount("tmpfs", spec.scratch, "tmpfs", MS.NOSUID, f"mode=755,size={spec.scratch_bytes}")
    _create_scratch_directories(spec)


def _create_scratch_directories(spec: Spec) -> None:
    for name in ("upper", "work", "root"):
        os.makedirs(f"{spec.scratch}/{name}", DIRECTORY_MODE, exist_ok=True)
    # Whoever owns `upper` owns the container's /.
    if spec.first_user:
        os.chown(f"{spec.scratch}/upper", spec.first_user, spec.first_user)
