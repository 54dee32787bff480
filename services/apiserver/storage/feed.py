"""The changes to one cache's objects since the consumer last read them.

For those who keep something of their own of all objects, such as an index, and need it only now and
then: a change costs them nothing until they ask.
"""

from collections.abc import Callable, Iterator

from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Resource

from ..core.watching.entry import Entry
from ..core.watching.selection import Selection
from ..core.watching.watch_cache import Watcher
from . import paths
from .cache import Caches


@dataclass(frozen=True, slots=True)
class ObjectChange:
    """A change of one object."""

    entry: Entry
    is_gone: bool = False


class Feed:
    """The news of one resource."""

    def __init__(self, caches: Caches, resource: Resource, wake: Callable[[], None]) -> None:
        """`wake` is called whenever there may be news."""
        self._cache = caches.of(resource)
        self._prefix = paths.prefix(resource)
        self._wake = wake
        self._watcher: Watcher | None = None

    @property
    def begins_anew(self) -> bool:
        """Whether what was heard so far is void, and every object comes next."""
        return self._watcher is None or self._watcher.is_cut

    def begin_anew(self) -> None:
        """Let every object come next."""
        if self._watcher is not None:
            self._cache.unwatch(self._watcher)
            self._watcher = None

    def take(self) -> Iterator[ObjectChange]:
        """Yield what is new."""
        if not self.begins_anew:
            assert self._watcher is not None
            for told in self._watcher.take():
                yield ObjectChange(told.entry, told.type == "DELETED")
            return
        self.begin_anew()
        self._watcher = self._cache.watch(Selection(), self._cache.revision, self._wake)
        yield from map(ObjectChange, self._cache.select(self._prefix, Selection()))
