"""Builds scheduler profiles from the configuration, and loads out-of-tree plugins."""

from collections.abc import Iterator
from typing import Any, Final

import msgspec

from pybernetes.component.config import ConfigError

from .config import Config
from .core.cluster import Cluster
from .core.framework import Profile
from .core.plugins.out_of_tree import OutOfTreePlugin
from .core.plugins.registry import POINTS, profile_of
from .core.settings.configuration import ProfileSettings, Settings

PLUGINS: Final = "pybernetes.scheduler_plugins"
"""The entry point group in which installed packages register plugins."""


def profiles_of(config: Config, settings: Settings, cluster: Cluster) -> tuple[Profile, ...]:
    """Build a scheduler's profiles. Raises ConfigError naming the invalid field."""
    ignored_resources = frozenset(
        resource.name
        for extender in settings.extenders
        for resource in extender.managed_resources
        if resource.ignored_by_scheduler
    )
    profiles = []
    for index, profile_settings in enumerate(settings.profiles):
        name = profile_settings.scheduler_name or config.scheduler_name
        named_settings = msgspec.structs.replace(profile_settings, scheduler_name=name)
        try:
            plugins = dict(_load_out_of_tree(named_settings))
            profile = profile_of(cluster, named_settings, plugins, ignored_resources)
        except ValueError as error:
            raise ConfigError(f"--config {config.config}: profiles[{index}].{error}") from error
        profiles.append(profile)
    return tuple(profiles)


def _load_out_of_tree(settings: ProfileSettings) -> Iterator[tuple[str, OutOfTreePlugin]]:
    """Load the installed out-of-tree plugins that a profile enables.

    Raises ValueError if one fails to load.
    """
    # A path says where the configuration names a plugin.
    field_paths = {
        name: path for name, _, path in settings.plugins.explicitly_enabled() if name not in POINTS
    }
    if not field_paths:
        return
    from importlib.metadata import entry_points  # scans all installed packages

    for entry in entry_points(group=PLUGINS):
        if entry.name not in field_paths:
            continue
        args: Any = settings.args.get(entry.name, {})
        try:
            plugin = entry.load()(args)
            yield entry.name, OutOfTreePlugin(entry.name, plugin)
        except Exception as error:
            detail = f'"{entry.name}" ({entry.value}): {type(error).__name__}: {error}'
            raise ValueError(
                f"plugins.{field_paths[entry.name]}: Invalid value: {detail}"
            ) from error
