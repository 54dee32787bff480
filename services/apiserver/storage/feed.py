"""The changes to one cache's objects since the consumer last read them.

For consumers that maintain derived state, such as an index, and need it only occasionally: a change
costs nothing until they read it.
"""

from collections.abc import Callable, Iterator

from pybernetes.machinery.resource import Resource
from pybernetes.primitives.dataclass import dataclass

from ..core.watching.entry import Entry
from ..core.watching.selection import Selection
from ..core.watching.watch_cache import Watcher
from . import paths
from .cache import Caches


@dataclass(frozen=True, slots=True)
class ObjectChange:
    """A change of one object."""

    entry: Entry
    """The object, as the cache holds it."""
    is_gone: bool = False


class Feed:
    """The pending changes of one resource."""

    def __init__(self, caches: Caches, resource: Resource, wake: Callable[[], None]) -> None:
        """`wake` is called whenever changes may be pending."""
        self._cache = caches.of(resource)
        self._prefix = paths.prefix(resource)
        self._wake = wake
        self._watcher: Watcher | None = None

    @property
    def needs_resync(self) -> bool:
        """Whether the consumer's state is invalid and the next `take` yields all objects."""
        # The cache cuts a watcher off if it falls too far behind, or if the cache is refilled.
        return self._watcher is None or self._watcher.is_cut

    def resync(self) -> None:
        """Stop watching, so that the next `take` yields all objects."""
        if self._watcher is not None:
            self._cache.unwatch(self._watcher)
            self._watcher = None

    def take(self) -> Iterator[ObjectChange]:
        """Yield the pending changes or, if `needs_resync` is true, every existing object."""
        if not self.needs_resync:
            assert self._watcher is not None
            for event in self._watcher.take():
                yield ObjectChange(event.entry, is_gone=event.type == "DELETED")
            return
        self.resync()
        self._watcher = self._cache.watch(Selection(), self._cache.revision, self._wake)
        yield from map(ObjectChange, self._cache.select(self._prefix, Selection()))
