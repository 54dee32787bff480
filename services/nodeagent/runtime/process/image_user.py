"""Looks a container's user up in its image, once, before the container starts.

So neither a volume on /etc/passwd nor a later `usermod` changes the IDs, as with containerd.
"""

import os
from pathlib import Path

from pybernetes.engine import spec as engine
from pybernetes.engine.container_user import with_resolved_user
from pybernetes.engine.host.owner_keeping import OwnerKeeping
from pybernetes.engine.images.file_trees import image_tree
from pybernetes.engine.spec import Spec

from ..protocol import StartError


def with_image_user(spec: Spec, owners: OwnerKeeping) -> Spec:
    """Return a spec with its UID, GID and groups as numbers. Blocks. Raises StartError.

    `owners` says how the unpacked layers store the owners of their files.
    """
    image = image_tree([Path(layer) for layer in spec.layers], owners)

    def locate(path: str) -> str:
        """Return where the host has a file of the image; a missing one reads as empty."""
        file = image.follow(path)
        return file.host_path if file else os.devnull

    try:
        return with_resolved_user(spec, locate)
    except OSError as error:
        raise StartError("CreateContainerError", engine.describe(error)) from error
    except (engine.StartError, ValueError) as error:
        raise StartError("CreateContainerError", str(error)) from error
