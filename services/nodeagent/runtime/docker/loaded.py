"""Records which of Docker's images `pybernetes build` and `load` have given to a cluster.

Docker cannot tell them from pulled ones, because its containerd image store gives every image a
repository digest. Each name has a file with the image's ID, in the directory that the nodes share.
The record no longer applies once the name refers to another image.
"""

import hashlib
from pathlib import Path
from typing import Final

from pybernetes.engine.core.references import Reference
from pybernetes.linux.files import replace_file

DIRECTORY: Final = "loaded-into-docker"


def record(image_store: Path, name: Reference, image_id: str) -> None:
    """Record that an image was loaded under a name. Blocks. Raises OSError."""
    path = _path(image_store, name)
    image_store.mkdir(parents=True, exist_ok=True, mode=0o700)
    path.parent.mkdir(exist_ok=True)
    replace_file(path, image_id.encode())


def is_recorded(image_store: Path, name: Reference, image_id: str) -> bool:
    """Return whether this image is the last one that was loaded under a name. Blocks."""
    try:
        return _path(image_store, name).read_bytes() == image_id.encode()
    except FileNotFoundError:
        return False


def _path(image_store: Path, name: Reference) -> Path:
    """Return the file for an image name, which is hashed because it may be too long."""
    return image_store / DIRECTORY / hashlib.sha256(str(name).encode()).hexdigest()
