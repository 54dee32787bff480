"""A value computed from all objects of a resource, cached until one of them changes."""

from collections.abc import Callable, Iterable
from typing import Generic, Protocol, TypeVar

from pybernetes.machinery.resource import Json, Resource

from ..core.watching.selection import Selection
from ..core.watching.watch_cache import WatchCache
from ..storage import paths

T = TypeVar("T")


class Objects(Protocol):
    """Where plugins find objects."""

    def of(self, resource: Resource) -> WatchCache:
        """Return the cache of a resource."""
        ...

    async def fresh(self) -> int:
        """Wait until the caches hold every write acknowledged before."""
        ...


class Summary(Generic[T]):
    """One such thing."""

    def __init__(
        self, objects: Objects, resource: Resource, make: Callable[[Iterable[Json]], T]
    ) -> None:
        self._cache = objects.of(resource)
        self._prefix = paths.prefix(resource)
        self._make = make
        self._made: list[T] = []
        self.changes = 0
        """How often any of the objects changed: equal, and it is the same."""
        self._cache.listen(self.forget)

    def get(self) -> T:
        """Return it as of now."""
        if not self._made:
            found = self._cache.select(self._prefix, Selection())
            self._made.append(self._make(entry.tree() for entry in found))
        return self._made[0]

    def forget(self) -> None:
        """Work it out anew when it is needed next."""
        self.changes += 1
        self._made.clear()
