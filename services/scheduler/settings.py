"""Reads the KubeSchedulerConfiguration of a scheduler."""

from collections.abc import Sequence
from pathlib import Path

from pybernetes.component import yaml_text
from pybernetes.component.config import ConfigError
from pybernetes.logs import get_logger
from pybernetes.machinery.releases import DEFAULT, Release

from .core.settings.configuration import Settings, settings_of

log = get_logger("settings")


def parse_file(file: Path, release: Release = DEFAULT) -> tuple[Settings, Sequence[str]]:
    """Return the settings, and the fields that are not supported. Raises ValueError."""
    return settings_of(yaml_text.read(file), release)


def read(file: Path | None, release: Release = DEFAULT) -> Settings:
    """Read the configuration file, with Kubernetes' defaults. Raises ConfigError."""
    if file is None:
        return Settings()
    try:
        settings, ignored = parse_file(file, release)
    except ValueError as error:
        raise ConfigError(f"--config {file}: {error}") from error
    if ignored:
        log.warning("ignoring unsupported settings", file=str(file), fields=" ".join(ignored))
    return settings
