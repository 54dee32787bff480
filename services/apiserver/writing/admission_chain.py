"""The admission chain: mutating plugins first, then validating plugins.

This module defines what a plugin is, and `admission/` has the plugins. A write that no plugin
handles costs one dictionary lookup.

Controllers create many equal objects, such as the pods of a ReplicaSet, and `template_cache.py`
skips admission for such repeats. To make that safe, each plugin has a `cache_key`, which stands for
all of the plugin's inputs except the object itself. Admission runs again when any key changes.
"""

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import field
from typing import Protocol

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass

from ..core import trees
from ..core.resource import Requester
from .charge import Charge
from .reinvocation import Rounds


@dataclass(frozen=True, slots=True, kw_only=True)
class Attributes:
    """The admission attributes of a write."""

    user: Requester | None
    """The requesting user; None for the API server itself."""
    verb: str
    """create, update, delete or connect."""
    resource: Resource
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    """The object's name; empty if it has not been generated yet."""
    new: Json | None = None
    """The incoming object; mutating plugins change it in place."""
    old: Json | None = None
    """The currently stored object."""
    options: Json | None = None
    """CreateOptions, UpdateOptions or DeleteOptions, if given."""
    dry_run: bool = False
    is_patch: bool = False
    """Whether the update was requested as a patch."""
    charge: Charge = field(default_factory=Charge)
    """Quota updates that validating plugins want committed atomically with the object."""
    rounds: Rounds = field(default_factory=Rounds)
    """Tracks which mutating webhooks and policies must be invoked a second time."""

    @property
    def shown_name(self) -> str:
        """The object's name in error messages, falling back to `generateName`."""
        return (
            self.name or trees.name_of(self.new) or trees.text_at(self.new, "metadata.generateName")
        )

    def forbidden(self, reason: str) -> errors.Forbidden:
        """Return the error that rejects this request."""
        return errors.forbidden(self.resource, self.shown_name, reason)


class Plugin(Protocol):
    """An admission plugin."""

    name: str
    """The upstream plugin name."""

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Return whether the plugin applies to such writes. The result is cached."""
        ...


class Mutating(Plugin, Protocol):
    """A plugin that mutates objects before their strategy validates them."""

    async def admit(self, attributes: Attributes) -> None:
        """Mutate `attributes.new`. Raises ApiError to reject the write."""
        ...

    def cache_key(self, attributes: Attributes) -> Hashable:
        """Return a cache key for the mutation's inputs other than the object.

        Equal keys give the same mutation. None means not cacheable.
        """
        ...


class Validating(Plugin, Protocol):
    """A plugin that validates an object before it is stored or deleted.

    It may modify only the object's status, to report its findings.
    """

    async def validate(self, attributes: Attributes) -> None:
        """Raise ApiError to reject the write."""
        ...

    def cache_key(self, attributes: Attributes) -> Hashable:
        """Return a cache key for the validation's inputs other than the object.

        Equal keys give the same result. None means not cacheable.
        """
        ...


@dataclass(frozen=True, slots=True)
class Stages:
    """The plugins that handle one kind of write; false if there are none."""

    mutating: Sequence[Mutating]
    validating: Sequence[Validating]

    def __bool__(self) -> bool:
        return bool(self.mutating or self.validating)

    async def admit(self, attributes: Attributes) -> None:
        """Run the mutating plugins, twice if one of them requests reinvocation.

        Raises the first rejection.
        """
        rounds = attributes.rounds
        # `begin` resets the flags. A plugin may then set `needs_reinvocation` as it runs.
        rounds.begin()
        for plugin in self.mutating:
            await plugin.admit(attributes)
        if rounds.needs_reinvocation:
            rounds.is_second = True
            for plugin in self.mutating:
                await plugin.admit(attributes)

    def cache_key(self, attributes: Attributes) -> Hashable:
        """Return the combined cache key of all plugins, or None if any is not cacheable."""
        plugins: tuple[Mutating | Validating, ...] = (*self.mutating, *self.validating)
        keys = tuple(plugin.cache_key(attributes) for plugin in plugins)
        return None if None in keys else keys

    async def validate(self, attributes: Attributes) -> None:
        """Run the validating plugins. Raises the first rejection."""
        for plugin in self.validating:
            await plugin.validate(attributes)


class Chain:
    """All admission plugins, in order."""

    def __init__(
        self,
        mutating: Iterable[Mutating] = (),
        validating: Iterable[Validating] = (),
        enabled: frozenset[str] | None = None,
    ) -> None:
        """`enabled` holds the names of the enabled plugins; None enables all."""
        self._mutating = [
            plugin for plugin in mutating if enabled is None or plugin.name in enabled
        ]
        self._validating = [
            plugin for plugin in validating if enabled is None or plugin.name in enabled
        ]
        self._stages: dict[tuple[str, Resource, str], Stages] = {}

    def of(self, verb: str, resource: Resource, subresource: str = "") -> Stages:
        """Return the plugins that handle such a write."""
        key = (verb, resource, subresource)
        stages = self._stages.get(key)
        if stages is None:
            stages = self._stages[key] = Stages(
                [plugin for plugin in self._mutating if plugin.handles(*key)],
                [plugin for plugin in self._validating if plugin.handles(*key)],
            )
        return stages

    def forget(self) -> None:
        """Clear the cached `handles` results after a plugin's configuration changed."""
        self._stages.clear()
