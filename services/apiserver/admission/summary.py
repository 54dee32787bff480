"""How admission plugins read the cluster's objects.

`Objects` gives them the watch caches. A `CachedSummary` is a value computed from all objects of a
resource, such as the default IngressClass, and is kept until one of them changes.
"""

from collections.abc import Callable, Iterable
from itertools import chain
from typing import Protocol

from pybernetes.machinery.resource import Json, Resource

from ..core.watching.selection import Selection
from ..core.watching.watch_cache import WatchCache
from ..storage import paths


class Objects(Protocol):
    """The watch caches, as admission plugins use them."""

    def of(self, resource: Resource) -> WatchCache:
        """Return the cache of a resource."""
        ...

    async def catch_up(self) -> int:
        """Wait until the caches contain all previously acknowledged writes."""
        ...


class Manifests:
    """The admission webhooks and policies from manifest files, which the API does not show."""

    def __init__(self) -> None:
        self.objects: dict[Resource, list[Json]] = {}
        self.listeners: list[Callable[[], None]] = []

    def replace(self, objects: dict[Resource, list[Json]]) -> None:
        """Replace the objects of some resources, and tell the listeners."""
        self.objects |= objects
        for listener in self.listeners:
            listener()


class CachedSummary[T]:
    """A lazily computed value over all objects of a resource.

    `compute` gets the objects from manifest files first, and then the stored ones.
    """

    def __init__(
        self,
        objects: Objects,
        resource: Resource,
        compute: Callable[[Iterable[Json]], T],
        manifests: Manifests | None = None,
    ) -> None:
        self._resource = resource
        self._manifests = manifests or Manifests()
        self._manifests.listeners.append(self.invalidate)
        self._cache = objects.of(resource)
        self._prefix = paths.prefix(resource)
        self._compute = compute
        self._cached: list[T] = []
        """`[value]`, or `[]` if it must be computed. It is a list because the value may be None."""
        self.changes = 0
        """A change counter; the value is unchanged as long as the counter is."""
        self._cache.listen(self.invalidate)

    def get(self) -> T:
        """Return the current value, computing it if needed."""
        if not self._cached:
            entries = self._cache.select(self._prefix, Selection())
            static = self._manifests.objects.get(self._resource, ())
            self._cached.append(self._compute(chain(static, (entry.tree() for entry in entries))))
        return self._cached[0]

    def invalidate(self) -> None:
        """Make the next `get` compute the value again."""
        self.changes += 1
        self._cached.clear()
