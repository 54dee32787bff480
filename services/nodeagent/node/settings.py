"""Reads the KubeletConfiguration of a node."""

from dataclasses import replace
from pathlib import Path
from typing import Final

import msgspec

from pybernetes.component import yaml_text
from pybernetes.component.config import ConfigError
from pybernetes.contracts.waits import KUBERNETES, Waits
from pybernetes.logs import get_logger

from ..config import Config
from ..core.node.settings import Seconds, Settings, settings_of

LOCAL: Final = Settings(
    eviction_hard={
        "memory.available": "100Mi",
        "nodefs.available": "1Gi",
        "imagefs.available": "1Gi",
        "nodefs.inodesFree": "1%",
    },
    image_gc_high=100,
)
"""The settings of a node without --config.

Differs: the kubelet keeps 15 % of a disk free, which developer machines often lack.
"""

log = get_logger("settings")


def read_settings(file: Path | None, waits: Waits = KUBERNETES) -> Settings:
    """Read the config file, with Kubernetes' defaults for unset fields. Raises ConfigError."""
    if file is None:
        transition = Seconds(waits.pressure_transition_s)
        return msgspec.structs.replace(LOCAL, eviction_pressure_transition_period=transition)
    try:
        settings, ignored = settings_of(yaml_text.read(file))
    except ValueError as error:
        raise ConfigError(f"--config {file}: {error}") from error
    if ignored:
        log.warning("ignoring unsupported settings", file=str(file), fields=" ".join(ignored))
    return settings


def with_file_settings(config: Config, settings: Settings) -> Config:
    """Return the config with the file's values for flags that are at their defaults.

    Raises ValueError for values that are invalid as flags.
    """
    defaults = Config()
    file_values = settings.flags()
    changes = {
        name: value
        for name, value in file_values.items()
        if getattr(config, name) == getattr(defaults, name)
    }
    return replace(config, **changes)
