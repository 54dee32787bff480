"""The admission chain: mutating plugins first, then validating plugins.

A write that no plugin is concerned with costs one look into a dictionary.
"""

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import field
from typing import Protocol

from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..core.resource import Requester
from ..writing.charge import Charge
from .reinvocation import Rounds


@dataclass(frozen=True, slots=True, kw_only=True)
class Attributes:
    """What a plugin may know of a write."""

    user: Requester | None
    """Who asks; None: the server itself."""
    verb: str
    """create, update, delete or connect."""
    resource: Resource
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    """Empty while it is still to be generated."""
    new: Json | None = None
    """The object to be; a mutating plugin changes it in place."""
    old: Json | None = None
    """The object that is there."""
    options: Json | None = None
    """CreateOptions, UpdateOptions or DeleteOptions, as far as they are given."""
    dry_run: bool = False
    is_patch: bool = False
    """The update was requested with the verb patch."""
    charge: Charge = field(default_factory=Charge)
    """Where a validating plugin puts what has to change together with the object."""
    rounds: Rounds = field(default_factory=Rounds)

    @property
    def shown_name(self) -> str:
        """How refusals name the object: what its name begins with, if that is all there is."""
        return self.name or trees.name_of(self.new) or trees.text(self.new, "metadata.generateName")


class Plugin(Protocol):
    """One concern."""

    name: str
    """As Kubernetes calls it."""

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Return whether such writes are of any concern. The answer is remembered."""
        ...


class Mutating(Plugin, Protocol):
    """A plugin that completes objects, before their strategy judges them."""

    async def admit(self, attributes: Attributes) -> None:
        """Change `attributes.new`. Raises the ApiError that refuses the write."""
        ...

    def basis(self, attributes: Attributes) -> Hashable:
        """Return what the change depends on beside the object: equal, and it is the same change.

        None: it may always be another one.
        """
        ...


class Validating(Plugin, Protocol):
    """A plugin that judges what is about to be stored or deleted.

    What it finds it may say in the object's status, and nowhere else.
    """

    async def validate(self, attributes: Attributes) -> None:
        """Raise the ApiError that refuses the write."""
        ...

    def basis(self, attributes: Attributes) -> Hashable:
        """Return what the judgement depends on beside the object: equal, and it is the same.

        None: it may always be another one.
        """
        ...


@dataclass(frozen=True, slots=True)
class Stages:
    """The plugins that are concerned with one kind of write."""

    mutating: Sequence[Mutating]
    validating: Sequence[Validating]

    def __bool__(self) -> bool:
        return bool(self.mutating or self.validating)

    async def admit(self, attributes: Attributes) -> None:
        """Let every plugin complete the object, and again if one of them has asked for it.

        Raises what the first to refuse says.
        """
        rounds = attributes.rounds
        rounds.begin()
        for plugin in self.mutating:
            await plugin.admit(attributes)
        if rounds.is_wanted:
            rounds.is_second = True
            for plugin in self.mutating:
                await plugin.admit(attributes)

    def basis(self, attributes: Attributes) -> Hashable:
        """Return what the plugins' part in a write depends on beside the object.

        None: it may always be another one.
        """
        plugins: tuple[Mutating | Validating, ...] = (*self.mutating, *self.validating)
        found = tuple(plugin.basis(attributes) for plugin in plugins)
        return None if None in found else found

    async def validate(self, attributes: Attributes) -> None:
        """Let every plugin judge. Raises what the first to refuse says."""
        for plugin in self.validating:
            await plugin.validate(attributes)


class Chain:
    """Every plugin, in order."""

    def __init__(
        self,
        mutating: Iterable[Mutating] = (),
        validating: Iterable[Validating] = (),
        acting: frozenset[str] | None = None,
    ) -> None:
        """`acting` are the names of those that are asked; None: everybody is."""
        self._mutating = [each for each in mutating if acting is None or each.name in acting]
        self._validating = [each for each in validating if acting is None or each.name in acting]
        self._stages: dict[tuple[str, Resource, str], Stages] = {}

    def of(self, verb: str, resource: Resource, subresource: str = "") -> Stages:
        """Return who is concerned with such a write."""
        key = (verb, resource, subresource)
        found = self._stages.get(key)
        if found is None:
            found = self._stages[key] = Stages(
                [each for each in self._mutating if each.handles(*key)],
                [each for each in self._validating if each.handles(*key)],
            )
        return found

    def forget(self) -> None:
        """Ask everybody anew what they are concerned with: somebody's configuration has changed."""
        self._stages.clear()
