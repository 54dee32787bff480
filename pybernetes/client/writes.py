"""Read-your-writes consistency: tracks whether a cache has seen a client's own writes.

A controller that reconciles on a cache older than its own last write does the same thing twice. So
it records its writes under the key being reconciled, and skips that key until the caches have
caught up. Source: Kubernetes pkg/controller/util/consistency.
"""

from collections.abc import Callable, Hashable
from typing import Final, Protocol

from .kinds import Kind

SWEEP_KEYS_MIN: Final = 16
"""The number of keys at which `Writes` first sweeps: it drops the keys whose writes were seen.

The next sweep is due when the number of remaining keys has doubled.
"""


class Cache(Protocol):
    """The part of an Informer that this module uses."""

    is_dropped: bool
    """Whether the informer has stopped for good, so that there is no point in waiting for it."""

    @property
    def revision(self) -> int:
        """The newest revision that the cache reflects."""
        ...

    def get(self, namespace: str, name: str) -> Kind | None:
        """Return one object."""
        ...


class Writes[K: Hashable]:
    """The writes under each key that the caches do not reflect yet.

    A key is *settled* once the caches reflect all of its writes. A controller that skips an
    unsettled key usually need not retry, because the write's watch event enqueues the key again.
    If that event might enqueue a different key, the controller must retry after a short delay.
    """

    def __init__(self) -> None:
        self._checks_by_key: dict[K, list[Callable[[], bool]]] = {}
        """For each key, one function per write, which returns whether the cache has seen it."""
        self._sweep_at_key_count = SWEEP_KEYS_MIN

    def wrote(self, key: K, cache: Cache, written: Kind) -> None:
        """Record that a create or a patch returned `written`, which `cache` will receive."""
        revision = int(written.metadata.resource_version or 0)
        self._record(key, lambda: cache.is_dropped or cache.revision >= revision)

    def deleted(self, key: K, cache: Cache, gone: Kind) -> None:
        """Record that `gone` was deleted, or marked for deletion."""
        meta = gone.metadata
        namespace = meta.namespace
        name = meta.name
        uid = meta.uid

        def is_seen() -> bool:
            cached = cache.get(namespace, name)
            return (
                cache.is_dropped
                or cached is None
                or cached.metadata.uid != uid
                or cached.metadata.deletion_timestamp is not None
            )

        self._record(key, is_seen)

    def settled(self, key: K) -> bool:
        """Whether the caches reflect every write recorded under `key`."""
        unseen = [is_seen for is_seen in self._checks_by_key.get(key, ()) if not is_seen()]
        if unseen:
            self._checks_by_key[key] = unseen
            return False
        self._checks_by_key.pop(key, None)
        return True

    def forget(self, key: K) -> None:
        """Drop the records of `key`, whose object no longer exists."""
        self._checks_by_key.pop(key, None)

    def _record(self, key: K, is_seen: Callable[[], bool]) -> None:
        # Nobody checks a deleted object's key again, so only this sweep removes it.
        if len(self._checks_by_key) >= self._sweep_at_key_count:
            for recorded_key in [*self._checks_by_key]:
                self.settled(recorded_key)  # drops the key if it is settled
            self._sweep_at_key_count = max(SWEEP_KEYS_MIN, 2 * len(self._checks_by_key))
        self._checks_by_key.setdefault(key, []).append(is_seen)
