"""Image volumes: a read-only overlay of an image's layers."""

import os
from collections.abc import Sequence
from pathlib import Path

from ..uninterrupted import in_own_thread
from . import mounting, sub_paths


def mount(layers: Sequence[Path], target: Path) -> Path:
    """Mount layers (topmost first) at `target` and return it. Raises OSError."""
    target.mkdir(parents=True, exist_ok=True)
    if not layers or mounting.below(target):
        return target
    if len(layers) > 1:
        _overlay(layers, target)
        return target
    opened = os.open(layers[0], os.O_PATH | os.O_CLOEXEC)
    try:
        sub_paths.held(opened, target)
        mounting.make_read_only(target)
    finally:
        os.close(opened)
    return target


def _overlay(layers: Sequence[Path], target: Path) -> None:
    """Mount several layers by relative names, since the options must fit into one page.

    A dedicated thread changes into their common directory.
    """
    together = os.path.commonpath([each.parent for each in layers])
    names = [_escaped(os.path.relpath(each, together)) for each in layers]

    def work() -> None:
        mounting.leave_directory()
        os.chdir(together)
        options = f"lowerdir={':'.join(names)}"
        mounting.mount("overlay", target, "overlay", mounting.MS_RDONLY, options)

    in_own_thread(work)


def _escaped(path: str) -> str:
    return "".join(f"\\{letter}" if letter in "\\:," else letter for letter in path)
