"""Writes a stored image to an archive.

In a rootless store, the files of a layer may belong to the user's subordinate IDs (/etc/subuid),
and only a process in a user namespace can read those. So `save` starts a child process, which runs
`main` of this module with the arguments `LAYER_STORE STORE ID ARCHIVE NAME...`.
"""

import asyncio
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from ..host.owner_keeping import become_root_if_possible, detect_owner_keeping
from .built import DAMAGED
from .export import export
from .layer_store import LayerStore
from .programs import run_program
from .store import DamagedImage, Store, UnpackingStore

PROGRAM: Final = (sys.executable, "-P", "-m", f"{__package__}.save")


def save(store: Store, image_id: str, names: Sequence[str], archive: Path) -> None:
    """Write an image under these fully qualified names; this may be slow. Raises ImageError."""
    command = (*PROGRAM, str(store.layers.path), str(store.path), image_id, str(archive), *names)
    run_program(command, activity="packing")


def main(layer_directory: str, directory: str, image_id: str, archive: str, *names: str) -> None:
    """Write the archive, or exit with the cause of a failure."""
    try:
        become_root_if_possible()
        layers = LayerStore(Path(layer_directory))
        store = UnpackingStore(Path(directory), detect_owner_keeping(), borrowed_layers=layers)
        with ExitStack() as locks, open(archive, "wb") as file:
            image = store.find(image_id)
            if image is None or not store.lock_layers(image, locks):
                sys.exit("the image has just been removed")
            asyncio.run(export(store, image, names, file))
    except DamagedImage:
        sys.exit(DAMAGED)
    except OSError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(*sys.argv[1:])
