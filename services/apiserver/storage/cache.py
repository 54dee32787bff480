"""The watch caches of all resources, fed by one watch of the store's `/registry/` prefix.

One stream carries every resource, so all caches share one revision, and a list is consistent with
the store as soon as that revision is reached.

`load` fills the caches, and `follow` applies the changes from then on. A request that needs a newer
revision waits in `wait_for`.

Lists and bookmarks promise that nothing up to their revision is still to come. So a change at or
before the caches' revision fails an assertion, and the restarted server reads the store anew.
"""

import asyncio
import random
from collections.abc import Callable, Iterable, Mapping
from contextlib import aclosing, suppress
from typing import Protocol

from pybernetes.logs import get_logger
from pybernetes.machinery.errors import NO_QUORUM, STOPPING, ApiError, Timeout
from pybernetes.machinery.resource import Resource
from pybernetes.primitives.backoff import delay_s

from ..core.watching.entry import Entry, FieldsOf, with_version
from ..core.watching.history import Budget
from ..core.watching.lag import Lag
from ..core.watching.selection import Selection
from ..core.watching.unreadable import StoredVersions, Unreadable, decoding_fault, read_error
from ..core.watching.watch_cache import Clock as SharedRevision
from ..core.watching.watch_cache import WatchCache
from . import paths
from .etcd import CompactedError, Etcd, KeyValue, not_attempted, prefix_end
from .etcd_watch import MARKER, Batch, Change, EtcdWatch
from .read_barrier import ReadBarrier
from .revision_waiters import RevisionWaiters
from .unreadable import GroupResource, UnreadableObjects

REPLAYED_REVISIONS = 1_000
"""Revisions replayed at startup, so that the previous process's watches need no relist."""

CONSISTENT_READ_TIMEOUT_S = 5.0
"""How long a consistent read waits for the caches to catch up with the store."""

REVISION_TIMEOUT_S = 3.0
"""How long a read waits for a client-specified resourceVersion, as in Kubernetes."""

DECRYPT_RETRY_S = 2.0
DECRYPT_RETRY_MAX = 200
"""Maximum number of undecryptable objects retried per interval."""

RETRY_INITIAL_S = 0.05
RETRY_MAX_S = 1.0

log = get_logger("cache")


class Listener(Protocol):
    """A listener that is notified of every change to a resource, before any watcher."""

    def refilled(self, entries: Iterable[Entry]) -> None:
        """Handle a refill of the cache with these objects."""
        ...

    def changed(self, key: str, entry: Entry | None) -> None:
        """Handle a changed object; `entry` is None if it was deleted."""
        ...


class Caches:
    """The watch caches of all stored resources, kept in sync with the store."""

    def __init__(
        self,
        etcd: Etcd,
        layout: paths.Layout,
        fields_of: Callable[[str, str], FieldsOf],
        *,
        rng: random.Random | None = None,
    ) -> None:
        self.revision = 0
        """All store changes up to this revision have been applied."""
        self.revision_at_load = 0
        """The store's newest revision when the caches were filled."""
        self.changed_bytes = 0
        """The size of all changes that were applied, which is what the store's history grew by."""
        self.claims: set[str] = set()
        """Keys of the store's records of allocated cluster IPs and node ports."""
        self.loaded = dict.fromkeys(layout.resources(), 0)
        """How many objects of each resource were read when the caches were filled."""
        self.unreadable = UnreadableObjects()
        """Objects that cannot be read; a cache keeps their last readable state, if any."""
        self.budget = Budget()
        """The memory limit that the event histories of all caches share."""
        self.lag = Lag()
        """How far the caches are behind this server's own writes."""
        self.barrier = ReadBarrier(etcd)
        """Asks the store for its current revision, on behalf of consistent reads."""
        self._etcd = etcd
        self._layout = layout
        self._crd_versions: dict[GroupResource, StoredVersions] = {}
        self._needs_reload = False
        """Whether the watch was abandoned in order to reload objects that became decryptable."""
        self._is_stopping = False
        self._shared_revision = SharedRevision()
        self._empty_since_revision = 0
        """Since this revision, every resource without a cache is known to have no objects."""
        self._caches = {
            owner: WatchCache(self._shared_revision, 0, self.budget) for owner in self.loaded
        }
        self._fields_of = fields_of
        self._field_extractors = {owner: fields_of(*owner) for owner in layout.resources()}
        self._listeners: dict[GroupResource, Listener] = {}
        self._rng = rng or random.Random()
        self._waiters = RevisionWaiters()
        self._watch: EtcdWatch | None = None

    def of(self, resource: Resource) -> WatchCache:
        """Return the cache of a resource, shared by all its versions."""
        return self._ensure_cache((resource.group, resource.plural))

    def _ensure_cache(self, owner: GroupResource) -> WatchCache:
        """Return a resource's cache. That of a custom resource is created on first use."""
        cache = self._caches.get(owner)
        if cache is None:
            cache = WatchCache(self._shared_revision, self._empty_since_revision, self.budget)
            self._caches[owner] = cache
            self._field_extractors[owner] = self._fields_of(*owner)
        return cache

    def field_extractor(self, resource: Resource) -> FieldsOf:
        """Return the function that extracts a resource's selectable fields."""
        self._ensure_cache((resource.group, resource.plural))
        return self._field_extractors[resource.group, resource.plural]

    def listen(self, resource: Resource, listener: Listener) -> None:
        """Register a resource's listener, and pass it the current objects."""
        owner = (resource.group, resource.plural)
        self._listeners[owner] = listener
        listener.refilled(self.of(resource).select(paths.prefix(resource), Selection()))

    def leave(self, resource: Resource) -> None:
        """Remove a resource's listener."""
        self._listeners.pop((resource.group, resource.plural), None)

    def entry_of(self, item: KeyValue, resource: Resource) -> Entry:
        """Return a value read from the store as an entry. Raises StorageReadError."""
        owner = (resource.group, resource.plural)
        self._ensure_cache(owner)
        entry, unreadable = self._decode(owner, item)
        if unreadable is not None:
            raise read_error(*owner, [unreadable])
        assert entry is not None
        return entry

    def use_versions(self, resource: Resource, versions: StoredVersions, revision: int) -> None:
        """Record a CRD's versions as of a revision; objects in other versions are unreadable."""
        owner = (resource.group, resource.plural)
        cache = self.of(resource)
        old_versions = self._crd_versions.get(owner)
        self._crd_versions[owner] = versions
        if old_versions is not None and old_versions.api_versions == versions.api_versions:
            return
        # A watch must not resume across an event in a removed version, nor across the moment at
        # which an object became readable or unreadable.
        expired_revision = cache.last_change_of(lambda entry: versions.fault(entry.raw))
        for entry in cache.select(paths.prefix(resource), Selection()):
            unreadable = self.unreadable.of(resource).get(entry.key)
            if unreadable is not None and not unreadable.is_decoded:
                continue  # its fault has nothing to do with versions
            if fault := versions.fault(entry.raw):
                self.unreadable.add(owner, Unreadable(entry.key, fault, is_decoded=True))
                expired_revision = revision
            elif self.unreadable.discard(owner, entry.key):
                expired_revision = revision
        if expired_revision:
            cache.expire(expired_revision)
        self.unreadable.log_new()

    def forget_versions(self, resource: Resource) -> None:
        """Drop the versions of a deleted CRD."""
        self._crd_versions.pop((resource.group, resource.plural), None)

    def expire_history(self, revision: int) -> set[GroupResource]:
        """Drop the events up to a revision, and the unused caches of CRDs deleted before it.

        Return the resources whose caches were dropped.
        """
        deleted = set()
        for owner, cache in list(self._caches.items()):
            history = cache.history
            history.expire(revision)
            is_defined = owner in self._layout.stored or owner in self._crd_versions
            if is_defined or history.newest > revision or not cache.is_unused:
                continue
            history.shrink_to(0)
            dropped_up_to = history.floor
            self._empty_since_revision = max(self._empty_since_revision, dropped_up_to)
            del self._caches[owner], self._field_extractors[owner]
            self.loaded.pop(owner, None)
            deleted.add(owner)
        return deleted

    def counts(self) -> Mapping[GroupResource, int]:
        """Return the number of objects by resource."""
        return {owner: len(cache) for owner, cache in self._caches.items()}

    def count(self, group: str, plural: str) -> int:
        """Return the number of objects of a resource; 0 if it is not stored."""
        cache = self._caches.get((group, plural))
        return len(cache) if cache is not None else 0

    def cut_all(self) -> None:
        """Terminate all watches."""
        for cache in self._caches.values():
            cache.cut_all()

    def stop(self) -> None:
        """Terminate all watches and reject new ones, for shutdown."""
        self._is_stopping = True
        self.cut_all()

    def check_watchable(self) -> None:
        """Raise Unavailable if a new watch would get no events."""
        if self._is_stopping or not self._etcd.has_quorum:
            raise not_attempted(STOPPING if self._is_stopping else NO_QUORUM)

    async def load(self) -> None:
        """Load all objects from the store. Raises Unavailable if the store is unreachable.

        The first load reads the state of REPLAYED_REVISIONS ago, and `follow` replays the rest.
        """
        newest = self.revision_at_load = await self._etcd.current_revision()
        is_first_load = not self.revision
        try:
            await self._load_at(max(newest - REPLAYED_REVISIONS, 1) if is_first_load else newest)
        except CompactedError:
            await self._load_at(newest)

    async def _load_at(self, revision: int) -> None:
        """Replace the contents of all caches by the store's at a revision."""
        entries_by_owner: dict[GroupResource, list[Entry]] = {owner: [] for owner in self._caches}
        unreadable_objects: list[tuple[GroupResource, Unreadable]] = []
        claims: set[str] = set()
        async for page in self._etcd.scan(paths.ROOT, prefix_end(paths.ROOT), revision):
            for item in page.items:
                owner = self._layout.owner(item.key)
                if owner is not None:
                    self._ensure_cache(owner)
                    entry, unreadable = self._decode(owner, item)
                    if entry is not None:
                        entries_by_owner.setdefault(owner, []).append(entry)
                    if unreadable is not None:
                        unreadable_objects.append((owner, unreadable))
                elif item.key.startswith(paths.CLAIMS):
                    claims.add(item.key)
        self.unreadable.clear()
        for owner, unreadable in unreadable_objects:
            self.unreadable.add(owner, unreadable)
        self.claims = claims
        self._empty_since_revision = revision
        for owner, entries in entries_by_owner.items():
            # `expire_history` may have dropped the cache during the scan.
            self._ensure_cache(owner).refill(entries, revision)
            self.loaded[owner] = self.loaded.get(owner, 0) + len(entries)
        for owner, listener in list(self._listeners.items()):
            listener.refilled(entries_by_owner.get(owner, ()))
        self._advance(revision)
        object_count = sum(map(len, entries_by_owner.values()))
        log.info("registry loaded", revision=revision, objects=object_count)

    async def follow(self) -> None:
        """Apply the store's changes until cancelled. Call `load` first."""
        attempt = 0
        while True:
            revision_before = self.revision
            try:
                await self._follow_once()
            except CompactedError:
                log.warning("fell behind the store's compaction; reloading")
                await self.reload()
                continue
            except ApiError as error:
                if self._needs_reload:
                    await self._reload_decrypted()
                    continue
                log.warning("watch of the store ended", why=error.message, revision=self.revision)
            attempt = 0 if self.revision != revision_before else attempt + 1
            wait_s = delay_s(attempt, initial_s=RETRY_INITIAL_S, max_s=RETRY_MAX_S, rng=self._rng)
            await asyncio.sleep(wait_s)

    async def retry_decryption(self) -> None:
        """Reload the caches whenever a missing key or KMS plugin becomes available again."""
        encryption = self._etcd.encryption
        if encryption is None:
            return
        while True:
            await asyncio.sleep(DECRYPT_RETRY_S)
            undecryptable = [unreadable for unreadable in self.unreadable if unreadable.ciphertext]
            sample_size = min(len(undecryptable), DECRYPT_RETRY_MAX)
            for unreadable in self._rng.sample(undecryptable, sample_size):
                _, fault = await encryption.open(unreadable.key, unreadable.ciphertext)
                if not fault and self._watch is not None:
                    self._needs_reload = True
                    self._watch.abandon()  # the watch fails in `follow`, which then reloads
                    break

    async def _reload_decrypted(self) -> None:
        log.info("unreadable objects can be decrypted now; reloading")
        with suppress(ApiError):  # if this write fails, so do all others
            await self._etcd.touch(paths.ROOT + MARKER)  # a revision that no watcher has seen
        await self.reload()
        self._needs_reload = False

    async def poll_progress(self) -> None:
        """Request watch progress while a read is waiting for a revision, until cancelled."""
        await self._waiters.poll_progress(lambda: self._watch)

    async def catch_up(self) -> int:
        """Wait until the caches contain all acknowledged writes; return their revision.

        Raises Unavailable or Timeout if the store does not respond.
        """
        await self.require_revision(await self.barrier.revision(), CONSISTENT_READ_TIMEOUT_S)
        return self.revision

    def send_bookmarks(self) -> None:
        """Request a bookmark on every watch."""
        for cache in self._caches.values():
            cache.request_progress()

    async def require_revision(
        self, revision: int, timeout_s: float | None = REVISION_TIMEOUT_S
    ) -> None:
        """Wait until the caches have reached a revision. Raises Timeout."""
        if not await self.wait_for(revision, timeout_s):
            raise _too_large_error(revision, self.revision)

    async def wait_for(self, revision: int, timeout_s: float | None) -> bool:
        """Wait until the caches have reached a revision; return whether they did in time."""
        if self.revision >= revision:
            return True
        await self._waiters.wait(revision, timeout_s)
        return self.revision >= revision  # it may have arrived together with the timeout

    async def _follow_once(self) -> None:
        self._watch = EtcdWatch(self._etcd, paths.ROOT, self.revision + 1)
        try:
            async with aclosing(self._watch.batches()) as batches:
                async for batch in batches:
                    self._apply(batch)
        finally:
            self._watch = None

    async def reload(self) -> None:
        """Load the registry, retrying until the store is available."""
        attempt = 0
        while True:
            try:
                return await self.load()
            except (ApiError, CompactedError) as error:
                log.warning("cannot load the registry", why=str(error))
            wait_s = delay_s(attempt, initial_s=RETRY_INITIAL_S, max_s=RETRY_MAX_S, rng=self._rng)
            attempt += 1
            await asyncio.sleep(wait_s)

    def _apply(self, batch: Batch) -> None:
        for change in batch.changes:
            assert self.revision < change.revision <= batch.revision, (
                f"revision {change.revision} is out of order, after {self.revision}"
            )
            self.changed_bytes += len(change.key) + len(change.value or b"")
            owner = self._layout.owner(change.key)
            if owner is not None:
                self._apply_change(owner, change)
            elif change.key.startswith(paths.CLAIMS):
                if change.value is None:
                    self.claims.discard(change.key)
                else:
                    self.claims.add(change.key)
        self._advance(batch.revision)

    def _apply_change(self, owner: GroupResource, change: Change) -> None:
        cache = self._ensure_cache(owner)
        entry = unreadable = None
        if change.value is not None:
            item = KeyValue(change.key, change.value, change.revision, fault=change.fault)
            entry, unreadable = self._decode(owner, item)
        if unreadable is not None:  # no event: watchers keep the last state that they saw
            self.unreadable.add(owner, unreadable)
            if entry is not None:
                cache.replace(change.key, entry)
            return
        was_unreadable = self.unreadable.discard(owner, change.key)
        if owner in self._listeners:
            self._listeners[owner].changed(change.key, entry)
        if was_unreadable:  # watchers may have missed changes of this object, so they must relist
            cache.replace(change.key, entry)
            cache.expire(change.revision)
        else:
            cache.apply(change.key, entry, change.revision)

    def _advance(self, revision: int) -> None:
        """Record that the caches have reached a revision, and wake the requests that waited."""
        if revision > self.revision:
            self.revision = self._shared_revision.revision = revision
            self.lag.record_advance(revision, now_s=asyncio.get_running_loop().time())
        # Log only after the replay, whose older states may use a retired encryption key.
        if self.revision >= self.revision_at_load:
            self.unreadable.log_new()
        self._waiters.on_advance(self.revision)

    def _decode(
        self, owner: GroupResource, item: KeyValue
    ) -> tuple[Entry | None, Unreadable | None]:
        """Return the entry (None if undecodable) and the reason it is unreadable, if any."""
        if item.fault:
            return None, Unreadable(item.key, item.fault, item.value)
        built_in_resource = self._layout.stored.get(owner)
        expected_kind = built_in_resource.kind if built_in_resource else ""
        if fault := decoding_fault(item.key, item.value, expected_kind):
            return None, Unreadable(item.key, fault)
        namespace = self._layout.namespace_of(item.key, owner)
        raw = with_version(item.value, item.revision)
        entry = Entry(item.key, namespace, raw, item.revision, self._field_extractors[owner])
        if built_in_resource is None and owner in self._crd_versions:
            fault = self._crd_versions[owner].fault(raw)
            if fault:
                return entry, Unreadable(item.key, fault, is_decoded=True)
        return entry, None


def _too_large_error(requested: int, current: int) -> Timeout:
    return Timeout(
        f"Timeout: Too large resource version: {requested}, current: {current}",
        details={
            "causes": [
                {"reason": "ResourceVersionTooLarge", "message": "Too large resource version"}
            ],
            "retryAfterSeconds": 1,
        },
    )
