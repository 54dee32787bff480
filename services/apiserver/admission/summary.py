"""A value computed from all objects of a resource, cached until one of them changes."""

from collections.abc import Callable, Iterable
from typing import Generic, Protocol, TypeVar

from pybernetes.machinery.resource import Json, Resource

from ..core.watching.selection import Selection
from ..core.watching.watch_cache import WatchCache
from ..storage import paths

T = TypeVar("T")


class Objects(Protocol):
    """The watch caches, as admission plugins use them."""

    def of(self, resource: Resource) -> WatchCache:
        """Return the cache of a resource."""
        ...

    async def fresh(self) -> int:
        """Wait until the caches contain all previously acknowledged writes."""
        ...


class Summary(Generic[T]):
    """A lazily computed value over all objects of a resource."""

    def __init__(
        self, objects: Objects, resource: Resource, compute: Callable[[Iterable[Json]], T]
    ) -> None:
        self._cache = objects.of(resource)
        self._prefix = paths.prefix(resource)
        self._compute = compute
        self._cached: list[T] = []
        self.changes = 0
        """A change counter; the value is unchanged as long as the counter is."""
        self._cache.listen(self.forget)

    def get(self) -> T:
        """Return the current value, computing it if needed."""
        if not self._cached:
            entries = self._cache.select(self._prefix, Selection())
            self._cached.append(self._compute(entry.tree() for entry in entries))
        return self._cached[0]

    def forget(self) -> None:
        """Invalidate the value."""
        self.changes += 1
        self._cached.clear()
