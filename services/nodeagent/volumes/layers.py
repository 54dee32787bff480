"""Mounts an image volume, as a read-only overlay of the image's layers.

A traced node cannot mount, so there the layers are assembled into a tree of links at `target/root`.
"""

import os
from collections.abc import Sequence
from pathlib import Path

from pybernetes.engine.host import container_files, user_namespace
from pybernetes.engine.host.owner_keeping import OwnerKeeping
from pybernetes.linux import mounting
from pybernetes.linux.files import O_PATH

from . import sub_paths


def is_mounted(target: Path, owners: OwnerKeeping) -> bool:
    """Return whether `mount` has completed."""
    if owners.are_recorded:
        return (target / "shared").exists()  # `assemble` writes this file last
    return bool(mounting.below(target))


def mount(layers: Sequence[Path], target: Path, owners: OwnerKeeping) -> Path:
    """Mount layers (topmost first) at `target`, and return their root. Raises OSError."""
    if layers and owners.are_recorded:
        from pybernetes.engine.shim.traced.layers import assemble  # few hosts need it

        if not is_mounted(target, owners):
            container_files.remove(target)  # an interrupted attempt
            target.mkdir(parents=True)
            assemble([str(layer) for layer in layers], str(target))
        return target / "root"
    target.mkdir(parents=True, exist_ok=True)
    if not layers or mounting.below(target):  # an empty image, or already mounted
        return target
    if len(layers) > 1:
        # In a user namespace, overlayfs must use `user.*` xattrs instead of `trusted.*`.
        options = ["userxattr"] if user_namespace.is_inside() else []
        mounting.mount_overlay(layers, target, mounting.MS.RDONLY, *options)
        return target
    # A read-only overlay needs two layers, so a single one is bind-mounted.
    descriptor = os.open(layers[0], O_PATH | os.O_CLOEXEC)
    try:
        sub_paths.bind_descriptor(descriptor, target)
        mounting.make_read_only(target)
    finally:
        os.close(descriptor)
    return target
