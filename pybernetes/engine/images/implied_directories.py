"""Copies the owner and mode of an image layer's implied directories from the lower layers.

A directory is implied if the layer's archive uses it without listing it, as with `tmp/file` but no
`tmp/`. An overlay shows the topmost directory's owner and mode, so /tmp would otherwise become
writable only by root.
"""

import os
import stat
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from pybernetes.linux import ownership_records
from pybernetes.linux.files import DIRECTORY_FLAGS

from ..host.owner_keeping import OwnerKeeping


def inherit_metadata(
    layer: Path, lower_layers: Sequence[Path], implied: Sequence[str], owners: OwnerKeeping
) -> None:
    """Give each implied directory the metadata from the topmost lower layer that has it."""
    for path in implied:
        for lower_layer in lower_layers:
            try:
                with ExitStack() as descriptors:
                    source = _open_directory(lower_layer, path, descriptors)
                    target = _open_directory(layer, path, descriptors)
                    _copy_metadata(source, target, owners)
            except OSError:  # this lower layer has no directory there
                continue
            break


def _open_directory(layer: Path, path: str, descriptors: ExitStack) -> int:
    """Open an absolute path of a layer, following no symlinks."""
    directory = os.open(layer, DIRECTORY_FLAGS)
    descriptors.callback(os.close, directory)
    _root, *names = path.split("/")
    for name in names:
        directory = os.open(name, DIRECTORY_FLAGS, dir_fd=directory)
        descriptors.callback(os.close, directory)
    return directory


def _copy_metadata(source: int, target: int, owners: OwnerKeeping) -> None:
    info = os.fstat(source)
    with suppress(PermissionError):  # without root, changing the owner may be impossible
        os.fchown(target, info.st_uid, info.st_gid)
    os.fchmod(target, stat.S_IMODE(info.st_mode))
    if owners.are_recorded and (ownership := ownership_records.read(source, info.st_mode)):
        ownership_records.write(target, ownership)
