"""Reads the configuration file of simulated nodes and their pods' behaviour."""

from collections.abc import AsyncGenerator
from pathlib import Path

from pybernetes.component import yaml_text
from pybernetes.component.config import ConfigError
from pybernetes.linux.directory_watcher import DirectoryWatcher
from pybernetes.logs import get_logger
from pybernetes.uninterrupted import in_thread

from ..core.simulated.settings import Settings, settings_of

log = get_logger("settings")


def read(file: Path | None, count: int | None) -> Settings:
    """Read the file; `count` is the number of nodes from the command line.

    Raises ConfigError that names the invalid field.
    """
    if file is None:
        return settings_of({}, count)
    try:
        return settings_of(yaml_text.read(file), count)
    except ValueError as error:
        raise ConfigError(f"{file}: {error}") from error


async def changes(file: Path, count: int | None, current: Settings) -> AsyncGenerator[Settings]:
    """Yield the settings whenever the file changes; an invalid file is logged and skipped."""
    # The node autoscaler runs only if a node group had a `max` size when the cluster started.
    has_autoscaler = current.is_autoscaled
    watcher = DirectoryWatcher(file.parent)
    try:
        while True:
            await watcher.changed()
            try:
                settings = await in_thread(read, file, count)
            except ConfigError as error:
                log.error("keeping the previous settings", why=str(error))
                continue
            if settings.is_autoscaled and not has_autoscaler:
                why = "the first group with `max` needs `pybernetes down` and `pybernetes up`"
                log.error("keeping the previous settings", why=why)
            elif settings != current:
                current = settings
                yield settings
    finally:
        watcher.close()
