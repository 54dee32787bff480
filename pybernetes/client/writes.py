"""Read-your-writes consistency: tracks whether a cache has seen a client's own writes.

A controller that reconciles on a cache older than its own last write does the same thing twice. So
it records its writes under the key being reconciled, and skips that key until the caches have
caught up. Source: Kubernetes pkg/controller/util/consistency.
"""

from collections.abc import Callable, Hashable
from typing import Generic, Protocol, TypeVar

from .kinds import Kind

K = TypeVar("K", bound=Hashable)


class Cache(Protocol):
    """The part of an Informer that this module uses."""

    @property
    def revision(self) -> int:
        """The newest revision that the cache reflects."""
        ...

    def get(self, namespace: str, name: str) -> Kind | None:
        """Return one object."""
        ...


class Writes(Generic[K]):
    """The writes under each key that the caches do not reflect yet.

    An unsettled key usually needs no retry: the awaited watch event enqueues it again. A caller
    whose handlers may map that event to another key adds the key again after a short delay.
    """

    def __init__(self) -> None:
        self._unseen: dict[K, list[Callable[[], bool]]] = {}

    def wrote(self, key: K, cache: Cache, written: Kind) -> None:
        """Record that a create or a patch returned `written`, which `cache` will receive."""
        revision = int(written.metadata.resource_version or 0)
        self._record(key, lambda: cache.revision >= revision)

    def deleted(self, key: K, cache: Cache, gone: Kind) -> None:
        """Record that `gone` was deleted, or marked for deletion."""
        meta = gone.metadata
        namespace, name, uid = meta.namespace, meta.name, meta.uid

        def is_observed() -> bool:
            cached = cache.get(namespace, name)
            return (
                cached is None
                or cached.metadata.uid != uid
                or cached.metadata.deletion_timestamp is not None
            )

        self._record(key, is_observed)

    def settled(self, key: K) -> bool:
        """Whether the caches reflect every write recorded under `key`."""
        unseen = [is_observed for is_observed in self._unseen.get(key, ()) if not is_observed()]
        if unseen:
            self._unseen[key] = unseen
            return False
        self._unseen.pop(key, None)
        return True

    def forget(self, key: K) -> None:
        """Drop the records of `key`, whose object no longer exists."""
        self._unseen.pop(key, None)

    def _record(self, key: K, is_observed: Callable[[], bool]) -> None:
        self._unseen.setdefault(key, []).append(is_observed)
