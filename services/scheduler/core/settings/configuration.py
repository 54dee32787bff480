"""Parses and validates a KubeSchedulerConfiguration. Pure.

A field that affects scheduling is either honoured or rejected by name. Fields without effect are
returned, so that the scheduler can log them.

The file is first decoded into `_File`, `_Profile` and `_PluginConfig`. These are then converted to
`Settings` and `ProfileSettings`, which the scheduler uses.

Source: Kubernetes staging/src/k8s.io/kube-scheduler/config/v1, pkg/scheduler/apis/config.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec

from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.schema.validate import duplicate, required

from ..queue import BACKOFF, Backoff
from .arguments import ARGUMENTS, Arguments, VolumeBindingArgs
from .extenders import Extender, validate_extenders
from .part import FieldErrors, Part, decode, forbidden, invalid
from .plugins import REMOVED, Plugins

_IGNORED_FIELDS: Final = frozenset(
    {
        "clientConnection",
        "leaderElection",
        "parallelism",
        "percentageOfNodesToScore",
        "enableProfiling",
        "enableContentionProfiling",
        "delayCacheUntilActive",
    }
)

_TYPE_META: Final = {
    "apiVersion": "kubescheduler.config.k8s.io/v1",
    "kind": "KubeSchedulerConfiguration",
}


class ProfileSettings(msgspec.Struct, frozen=True):
    """The settings of one profile."""

    scheduler_name: str = ""
    """The profile's schedulerName; if empty, --scheduler-name applies."""
    plugins: Plugins = Plugins()
    args: Mapping[str, Any] = {}
    """Arguments by plugin name: `Arguments` for a built-in plugin, the raw args for any other."""

    def args_of[A: Arguments](self, type_: type[A]) -> A:
        """Return the arguments of a built-in plugin, or their defaults if the file has none.

        The type selects the plugin: `VolumeBindingArgs` belongs to `VolumeBinding`.
        """
        args = self.args.get(type_.__name__.removesuffix("Args"))
        return args if isinstance(args, type_) else type_()


class Settings(msgspec.Struct, frozen=True):
    """The parsed configuration file."""

    profiles: tuple[ProfileSettings, ...] = (ProfileSettings(),)
    extenders: tuple[Extender, ...] = ()
    backoff: Backoff = BACKOFF


class _PluginConfig(Part, frozen=True):
    name: str
    args: dict[str, Any] = msgspec.field(default_factory=dict)


class _Profile(Part, frozen=True):
    scheduler_name: str | None = None
    percentage_of_nodes_to_score: int | None = None
    plugins: Plugins = Plugins()
    plugin_config: tuple[_PluginConfig, ...] = ()


class _File(Part, frozen=True):
    api_version: str
    kind: str
    profiles: tuple[_Profile, ...] = ()
    extenders: tuple[Extender, ...] = ()
    pod_initial_backoff_seconds: int | None = None
    pod_max_backoff_seconds: int | None = None


def settings_of(tree: Any, release: Release = DEFAULT) -> tuple[Settings, tuple[str, ...]]:
    """Return a file's settings, and its ignored fields.

    Raises ValueError with the path of each invalid field.

    Kubernetes: `ValidateKubeSchedulerConfiguration`.
    """
    for name, expected in _TYPE_META.items():
        if isinstance(tree, dict) and tree.get(name) != expected:
            raise ValueError(f"{name}: must be {expected}, got {tree.get(name)!r}")
    ignored = tuple(sorted(_IGNORED_FIELDS & tree.keys())) if isinstance(tree, dict) else ()
    if ignored:
        tree = {key: value for key, value in tree.items() if key not in ignored}
    file = decode(tree, _File)
    profiles = file.profiles or (_Profile(),)
    settings = Settings(
        tuple(
            _profile_settings(profile, f"profiles[{index}]")
            for index, profile in enumerate(profiles)
        ),
        file.extenders,
        _backoff_of(file),
    )
    causes = [*_backoff_errors(file), *_profile_errors(profiles, settings, release)]
    causes += validate_extenders("extenders", file.extenders)
    ignored += tuple(_ignored_profile_fields(profiles))
    if causes:
        raise ValueError("; ".join(f"{cause.field}: {cause.message}" for cause in causes))
    return settings, ignored


def _ignored_profile_fields(profiles: tuple[_Profile, ...]) -> Iterator[str]:
    """Yield the paths of the profile fields that are set but have no effect.

    `filterTimeout` has none because our search for devices is limited by a step count, not by time.
    """
    for index, profile in enumerate(profiles):
        if profile.percentage_of_nodes_to_score is not None:
            yield f"profiles[{index}].percentageOfNodesToScore"
        for config_index, plugin in enumerate(profile.plugin_config):
            if plugin.name == "DynamicResources" and "filterTimeout" in plugin.args:
                yield f"profiles[{index}].pluginConfig[{config_index}].args.filterTimeout"


def _profile_settings(profile: _Profile, path: str) -> ProfileSettings:
    args: dict[str, Any] = {}
    for index, plugin in enumerate(profile.plugin_config):
        type_ = ARGUMENTS.get(plugin.name)
        where = f"{path}.pluginConfig[{index}].args"
        args[plugin.name] = decode(plugin.args, type_, where) if type_ is not None else plugin.args
    return ProfileSettings(profile.scheduler_name or "", profile.plugins, args)


def _backoff_of(file: _File) -> Backoff:
    initial_s = file.pod_initial_backoff_seconds
    max_s = file.pod_max_backoff_seconds
    return Backoff(
        BACKOFF.initial_s if initial_s is None else initial_s,
        BACKOFF.max_s if max_s is None else max_s,
    )


def _backoff_errors(file: _File) -> FieldErrors:
    initial_s = file.pod_initial_backoff_seconds
    max_s = file.pod_max_backoff_seconds
    if initial_s is not None and initial_s <= 0:
        yield invalid("podInitialBackoffSeconds", initial_s, "must be greater than 0")
    longest_s = int(BACKOFF.max_s) if max_s is None else max_s
    if longest_s < (BACKOFF.initial_s if initial_s is None else initial_s):
        detail = "must be greater than or equal to PodInitialBackoffSeconds"
        yield invalid("podMaxBackoffSeconds", longest_s, detail)


def _profile_errors(
    profiles: tuple[_Profile, ...], settings: Settings, release: Release
) -> FieldErrors:
    names = set()
    for index, (raw, profile) in enumerate(zip(profiles, settings.profiles, strict=True)):
        path = f"profiles[{index}]"
        # Only a sole profile may omit its name, and even it may not set the name to "".
        if not profile.scheduler_name and (len(profiles) > 1 or raw.scheduler_name is not None):
            yield required(f"{path}.schedulerName")
        elif profile.scheduler_name in names:
            yield duplicate(f"{path}.schedulerName", profile.scheduler_name)
        names.add(profile.scheduler_name)
        yield from raw.plugins.validate(f"{path}.plugins")
        if raw.plugins.queue_sort != profiles[0].plugins.queue_sort:
            yield forbidden(f"{path}.plugins.queueSort", "must be the same for all profiles")
        yield from _argument_errors(raw, profile, f"{path}.pluginConfig", release)


def _argument_errors(
    raw: _Profile, profile: ProfileSettings, path: str, release: Release
) -> FieldErrors:
    seen = set()
    for index, plugin in enumerate(raw.plugin_config):
        if plugin.name in seen:
            yield duplicate(f"{path}[{index}]", plugin.name)
        seen.add(plugin.name)
        args = profile.args[plugin.name]
        kind = f"{plugin.name}Args"
        if plugin.name in REMOVED:
            yield invalid(f"{path}[{index}]", plugin.name, "this plugin has been removed")
        if isinstance(args, Arguments):
            if args.kind not in ("", kind):
                yield invalid(f"{path}[{index}].args.kind", args.kind, f"must be {kind}")
            yield from args.validate(f"{path}[{index}].args")
        has_shape = isinstance(args, VolumeBindingArgs) and args.shape is not None
        if has_shape and release.disables("StorageCapacityScoring"):
            detail = "requires the feature gate StorageCapacityScoring"
            yield forbidden(f"{path}[{index}].args.shape", detail)
