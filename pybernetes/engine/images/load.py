"""Loads an image archive into a node's store, for `pybernetes load`.

This module is also a program with the arguments `STORE ARCHIVE NAME`, which prints the images'
names. It enters a user namespace with the user's subordinate IDs, so that files keep their owners.
"""

import asyncio
import platform
import sys
from pathlib import Path
from typing import Final

from ..core.manifests import ImageError
from ..host.owner_keeping import become_root_if_possible, detect_owner_keeping
from . import archives
from .programs import run_program
from .store import UnpackingStore

PROGRAM: Final = (sys.executable, "-P", "-m", f"{__package__}.load")


def load(directory: Path, archive: Path, name: str) -> list[str]:
    """Load an archive into the store in `directory`; return the images' names.

    Raises ImageError.
    Unless `name` is empty, it replaces the name that the image has in the archive.
    """
    store = UnpackingStore(directory, detect_owner_keeping())
    store.open()
    try:
        names = asyncio.run(archives.load(store, archive, platform.machine(), name))
    except ValueError as error:  # `name` is invalid
        raise ImageError(str(error)) from error
    store.flush()  # otherwise a reboot would discard an image that cannot be pulled again
    store.tidy()
    return names


def load_in_user_namespace(directory: Path, archive: Path, name: str) -> list[str]:
    """Call `load` in a child process, where the files can keep their owners. Raises ImageError."""
    command = (*PROGRAM, str(directory), str(archive), name)
    # Inherited descriptors stay open, since an archive's path may be /dev/fd/N.
    return run_program(command, activity="unpacking", close_fds=False).split()


def main(directory: str, archive: str, name: str) -> None:
    """Print the names of the loaded images, or exit with the cause of a failure."""
    try:
        become_root_if_possible()
        names = load(Path(directory), Path(archive), name)
        sys.stdout.write("\n".join(names))
    except (ImageError, OSError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(*sys.argv[1:])
