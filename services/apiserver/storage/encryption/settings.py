"""Loads the EncryptionConfiguration file, and reloads it when it changes."""

import asyncio
from pathlib import Path
from typing import Final

from pybernetes.logs import get_logger

from ...core import encryption_settings
from ...core.encryption_settings import Encrypted
from ...settings.settings_file import load, raise_if_invalid, state_of
from .transformer import Transformer

POLL_INTERVAL_S: Final = 1.0
"""Polling interval of the file; a new key must be loaded before it is used."""

log = get_logger("encryption")


def read(file: Path) -> list[Encrypted]:
    """Return the file's entries, each with resources and their providers. Raises ValueError."""
    tree = load(
        file,
        encryption_settings.GROUP,
        encryption_settings.KIND,
        encryption_settings.VERSIONS,
        encryption_settings.FIELDS,
    )
    raise_if_invalid(str(file), list(encryption_settings.check(tree)))
    return encryption_settings.read(tree)


async def follow(file: Path, transformer: Transformer) -> None:
    """Reload the file into the transformer until cancelled. An invalid file is ignored."""
    last_state = state_of(file)  # the inode, modification time and size
    while True:
        await asyncio.sleep(POLL_INTERVAL_S)
        if (state := state_of(file)) == last_state:
            continue
        last_state = state
        try:
            transformer.use(read(file))
        except ValueError as error:
            log.error("encryption settings not reloaded", why=str(error))
        else:
            log.info("encryption settings reloaded", file=str(file))
