"""A profile's plugins at each extension point, with their order and weights.

Source: Kubernetes pkg/scheduler/apis/config/v1/default_plugins.go (mergePluginSet),
pkg/scheduler/framework/runtime/framework.go (expandMultiPointPlugins, getValidScoreWeights).
"""

from collections.abc import Callable, Iterator
from typing import Final

from pybernetes.schema.validate import duplicate

from .part import FieldErrors, Part, invalid

ALL: Final = "*"
REMOVED: Final = ("AzureDiskLimits", "CinderLimits", "EBSLimits", "GCEPDLimits")


class PluginRef(Part, frozen=True):
    """A plugin name and its score weight; a weight of 0 is treated as 1."""

    name: str
    weight: int | None = None


class PluginSet(Part, frozen=True):
    """The enabled and disabled plugins at one extension point."""

    enabled: tuple[PluginRef, ...] = ()
    disabled: tuple[PluginRef, ...] = ()

    def validate(self, path: str) -> FieldErrors:
        """Yield the validation errors that do not depend on which plugins exist."""
        seen = set()
        for index, plugin in enumerate(self.enabled):
            where = f"{path}.enabled[{index}].name"
            if plugin.name in REMOVED:
                yield invalid(where, plugin.name, "this plugin has been removed")
            if plugin.name in seen:
                yield duplicate(where, plugin.name)
            if (plugin.weight or 0) < 0:
                yield invalid(
                    f"{path}.enabled[{index}].weight", plugin.weight, "must not be negative"
                )
            seen.add(plugin.name)

    def disables(self, name: str) -> bool:
        """Whether the plugin is disabled, by name or by `*`."""
        return any(plugin.name in (name, ALL) for plugin in self.disabled)


class Plugins(Part, frozen=True):
    """A profile's changes to the default plugins."""

    pre_enqueue: PluginSet = PluginSet()
    queue_sort: PluginSet = PluginSet()
    pre_filter: PluginSet = PluginSet()
    filter: PluginSet = PluginSet()
    post_filter: PluginSet = PluginSet()
    pre_score: PluginSet = PluginSet()
    score: PluginSet = PluginSet()
    reserve: PluginSet = PluginSet()
    permit: PluginSet = PluginSet()
    pre_bind: PluginSet = PluginSet()
    bind: PluginSet = PluginSet()
    post_bind: PluginSet = PluginSet()
    multi_point: PluginSet = PluginSet()
    """Applies to every extension point that a plugin implements."""

    def validate(self, path: str) -> FieldErrors:
        for field in self.__struct_fields__:
            plugin_set: PluginSet = getattr(self, field)
            yield from plugin_set.validate(f"{path}.{json_name(field)}")

    def explicitly_enabled(self) -> Iterator[tuple[str, str, str]]:
        """Yield the name, extension point and field path of every explicitly enabled plugin."""
        for field in self.__struct_fields__:
            plugin_set: PluginSet = getattr(self, field)
            for index, plugin in enumerate(plugin_set.enabled):
                yield plugin.name, field, f"{json_name(field)}.enabled[{index}].name"


POINTS: Final = tuple(name for name in Plugins.__struct_fields__ if name != "multi_point")
"""The extension points, in execution order."""

Implements = Callable[[str, str], bool]
"""Whether a plugin, by name, implements an extension point."""


def json_name(field: str) -> str:
    """Return a field's camelCase name in the file."""
    first, *rest = field.split("_")
    return first + "".join(map(str.capitalize, rest))


def multi_point_plugins(defaults: tuple[PluginRef, ...], plugins: Plugins) -> tuple[PluginRef, ...]:
    """Return a profile's multiPoint plugins: the defaults merged with its own.

    Kubernetes: `mergePluginSet`.
    """
    plugin_set = plugins.multi_point
    configured = {plugin.name: plugin for plugin in plugin_set.enabled}
    # A configured plugin takes the place of the default of the same name. The others follow.
    merged = [
        configured.pop(plugin.name, plugin)
        for plugin in defaults
        if not plugin_set.disables(plugin.name)
    ]
    return (*merged, *configured.values())


def enabled_at(
    point: str, plugins: Plugins, multi_point: tuple[PluginRef, ...], implements: Implements
) -> dict[str, int]:
    """Return the plugins at an extension point, in order, with their weights.

    First come the plugins that both this point and multiPoint enable, then those that only
    multiPoint enables, and last those that only this point enables.

    Kubernetes: `expandMultiPointPlugins`, `getValidScoreWeights`.
    """
    plugin_set: PluginSet = getattr(plugins, point)
    explicit = {plugin.name: plugin for plugin in plugin_set.enabled}
    inherited = {
        plugin.name: plugin
        for plugin in multi_point
        if implements(plugin.name, point) and not plugin_set.disables(plugin.name)
    }
    in_both = {name: plugin for name, plugin in explicit.items() if name in inherited}
    only_inherited = {name: plugin for name, plugin in inherited.items() if name not in explicit}
    only_explicit = {name: plugin for name, plugin in explicit.items() if name not in inherited}
    ordered = in_both | only_inherited | only_explicit
    return {name: plugin.weight or 1 for name, plugin in ordered.items()}
