"""Image volumes: a read-only overlay of an image's layers."""

import os
from collections.abc import Sequence
from pathlib import Path

from pybernetes.engine.host import user_namespace
from pybernetes.linux import mounting
from pybernetes.linux.files import O_PATH

from . import sub_paths


def mount(layers: Sequence[Path], target: Path) -> Path:
    """Mount layers (topmost first) at `target` and return it. Raises OSError."""
    target.mkdir(parents=True, exist_ok=True)
    if not layers or mounting.below(target):
        return target
    if len(layers) > 1:
        options = ["userxattr"] if user_namespace.is_inside() else []
        mounting.mount_overlay(layers, target, mounting.MS.RDONLY, *options)
        return target
    descriptor = os.open(layers[0], O_PATH | os.O_CLOEXEC)
    try:
        sub_paths.bind_descriptor(descriptor, target)
        mounting.make_read_only(target)
    finally:
        os.close(descriptor)
    return target
