"""Reads the files in a pod's volumes that `fileKeyRef` environment variables refer to."""

import os
import stat
from pathlib import Path

from pybernetes.api.core_v1 import Container
from pybernetes.linux.files import path_of

from ..core.pods.environment import ConfigError
from ..volumes.sub_paths import open_inside

BYTES_MAX = 1 << 20
"""Only this much of a file is read; the rest is ignored."""


def read(root: Path, container: Container) -> dict[tuple[str, str], str]:
    """Return the contents of the existing files, by volume and path. Raises ConfigError.

    `root` is the directory that has a subdirectory for each of the pod's volumes.
    """
    sources = [variable.value_from for variable in container.env if variable.value_from is not None]
    contents: dict[tuple[str, str], str] = {}
    for ref in (source.file_key_ref for source in sources if source.file_key_ref is not None):
        volume = ref.volume_name
        path = ref.path
        try:
            contents[volume, path] = _read_text(root / volume, path)
        except FileNotFoundError:
            continue
        except (OSError, UnicodeDecodeError) as error:
            raise ConfigError(f"couldn't parse env file: {volume}/{path}: {error}") from error
    return contents


def _read_text(volume: Path, path: str) -> str:
    # An O_PATH descriptor cannot be read, so the file is reopened through its path in /proc.
    descriptor = open_inside(volume, path)
    try:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise ConfigError(f"couldn't parse env file: {path} is not a file")
        with open(path_of(descriptor), "rb") as file:
            return file.read(BYTES_MAX).decode()
    finally:
        os.close(descriptor)
