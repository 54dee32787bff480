"""Image volumes: a read-only overlay of an image's layers."""

import os
from collections.abc import Sequence
from pathlib import Path

from pybernetes.engine.host import user_namespace
from pybernetes.linux import mounting
from pybernetes.linux.files import O_PATH
from pybernetes.uninterrupted import in_own_thread

from . import sub_paths


def mount(layers: Sequence[Path], target: Path) -> Path:
    """Mount layers (topmost first) at `target` and return it. Raises OSError."""
    target.mkdir(parents=True, exist_ok=True)
    if not layers or mounting.below(target):
        return target
    if len(layers) > 1:
        _overlay(layers, target)
        return target
    descriptor = os.open(layers[0], O_PATH | os.O_CLOEXEC)
    try:
        sub_paths.bind_descriptor(descriptor, target)
        mounting.make_read_only(target)
    finally:
        os.close(descriptor)
    return target


def _overlay(layers: Sequence[Path], target: Path) -> None:
    """Mount several layers by relative names, since the options must fit into one page.

    A dedicated thread changes into their common directory.
    """
    common_dir = os.path.commonpath([each.parent for each in layers])
    names = [_escaped(os.path.relpath(each, common_dir)) for each in layers]

    def work() -> None:
        mounting.unshare_cwd()
        os.chdir(common_dir)
        options = f"lowerdir={':'.join(names)}{',userxattr' * user_namespace.is_inside()}"
        mounting.mount("overlay", target, "overlay", mounting.MS_RDONLY, options)

    in_own_thread(work)


def _escaped(path: str) -> str:
    return "".join(f"\\{char}" if char in "\\:," else char for char in path)
