"""Serves get and list, with the requested resourceVersion semantics.

- A read without a resourceVersion must be current. It asks the store for its revision, and waits
  for the caches to reach it. If they are late, it reads from the store.
- A read with a resourceVersion is served from the caches, once they are at least that new.
- A list at an exact revision is read from the store.
- A later page of a list is read from the first page's snapshot, or else from the store.

A read fails if it would include an unreadable object (see `core/watching/unreadable.py`).

Source: https://kubernetes.io/docs/reference/using-api/api-concepts/#resource-versions, and
Kubernetes staging/src/k8s.io/apiserver/pkg/storage/cacher/delegator.go.
"""

from collections.abc import Iterator, Sequence
from contextlib import aclosing
from dataclasses import replace
from itertools import islice
from math import inf

from pybernetes.machinery import errors
from pybernetes.machinery.errors import BadRequest, Gone, RequestEntityTooLarge, StorageReadError
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema.scheme import ResourceType

from ..core.watching.entry import Entry
from ..core.watching.list_rules import EXACT, check_list
from ..core.watching.segments import Segment
from ..core.watching.segments import cut as into_segments
from ..core.watching.selection import Selection
from ..core.writing import versions
from ..storage import paths
from ..storage.cache import Caches
from ..storage.etcd import CompactedError, Etcd, KeyValue, prefix_end
from .conversions import ensure_converted
from .converted_fields import split_selection
from .paging import (
    NEWEST,
    Page,
    Snapshots,
    Token,
    expired_token_error,
    last_page,
    read_page,
    start_after,
)

GET_CACHE_WAIT_S = 0.5
LIST_CACHE_WAIT_S = 3.0
"""How long a consistent read waits for the caches. A list is expensive for the store."""

PAGE_SHARE = 16
"""A page is read up to 1/PAGE_SHARE of the largest allowed response (`message_bytes`), because
encoding a page blocks other requests.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class ListOptions:
    """The options of a list request, other than its selectors."""

    resource_version: str = ""
    match: str = ""
    """The request's resourceVersionMatch."""
    limit: int = 0
    continue_: str = ""
    send_initial_events: bool | None = None
    """Valid only for watches; a list request that sets it is rejected."""
    message_bytes: float = inf
    """The size limit of the response. Pages end early to fit; an unpaged list is refused."""

    @property
    def page_bytes(self) -> float:
        """The stored size at which reading a page ends, with the object that reaches it."""
        return self.message_bytes / PAGE_SHARE


@dataclass(frozen=True, slots=True)
class Listed:
    """A list as of one revision, or a page of it."""

    segments: Sequence[Segment]
    revision: int
    """The store revision; 0 for objects that the server computes instead of storing them."""
    continue_: str = ""
    remaining: int | None = None
    """The number of objects after this page; unknown with selectors."""
    prefix: str = ""
    """The part of the objects' keys that a page's continue token leaves out."""

    @property
    def items(self) -> Iterator[Entry]:
        for segment in self.segments:
            yield from segment.entries

    @property
    def metadata(self) -> Json:
        """The list's ListMeta."""
        metadata: Json = {"resourceVersion": str(self.revision)} if self.revision else {}
        if self.continue_:
            metadata["continue"] = self.continue_
            if self.remaining is not None:
                metadata["remainingItemCount"] = self.remaining
        return metadata

    def first(self, count: int) -> Listed:
        """Return this page with only its first `count` objects, continued by the others."""
        omitted = sum([len(segment.entries) for segment in self.segments]) - count
        if not omitted:
            return self
        items = list(islice(self.items, count))
        token = Token(self.revision or NEWEST, start_after(items[-1].key, self.prefix))
        return replace(
            self,
            segments=tuple(into_segments(items)),
            continue_=token.encode(),
            remaining=None if self.remaining is None else self.remaining + omitted,
        )


class Reader:
    """Gets and lists stored resources."""

    def __init__(self, etcd: Etcd, caches: Caches) -> None:
        self._etcd = etcd
        self._caches = caches
        self._snapshots = Snapshots(caches.budget)

    def expire_snapshots(self, before: int) -> None:
        """Expire paginated lists whose snapshot is older than a revision."""
        self._snapshots.forget(before)

    async def get(
        self, served: ResourceType, namespace: str, name: str, resource_version: str = ""
    ) -> bytes:
        """Return one object's JSON. Raises NotFound."""
        entry = await self.entry(served, namespace, name, resource_version)
        return versions.json_of(entry, served)

    async def entry(
        self, served: ResourceType, namespace: str, name: str, resource_version: str = ""
    ) -> Entry:
        """Return one object as it is stored. Raises NotFound."""
        stored = versions.stored_as(served)
        key = paths.key(stored, namespace, name)
        missing_revision = await self._wait_for_cache(resource_version, GET_CACHE_WAIT_S)
        if missing_revision is not None:
            item = await self._etcd.get(key)
            entry = None if item is None else self._caches.entry_of(item, stored)
        else:
            self._caches.unreadable.check(stored, namespace, name)
            entry = self._caches.of(stored).get(key)
        if entry is None:
            raise errors.not_found(served.resource, name)
        await ensure_converted((entry,), served, is_list=False)
        return entry

    async def list(
        self, served: ResourceType, selection: Selection, options: ListOptions
    ) -> Listed:
        """Return the selected objects. Raises Gone if the requested revision is compacted."""
        stored = versions.stored_as(served)
        # With a conversion webhook, a field selector can be applied only after the conversion.
        selection, converted_fields = split_selection(
            served, selection, self._caches.field_extractor(stored)
        )
        list_result = await self._list_unconverted(served, selection, options)
        self._caches.unreadable.check(stored, selection.namespace, selection.name)
        if options.limit <= 0 and options.message_bytes < inf:
            _check_size(list_result, options.message_bytes)
        await ensure_converted(list_result.items, served)
        if converted_fields is None:
            return list_result
        matching = [entry for entry in list_result.items if converted_fields.match(entry)]
        return replace(list_result, segments=tuple(into_segments(matching)), remaining=None)

    def has_any(self, served: ResourceType, namespace: str) -> bool:
        """Return whether the cache has an object in a namespace, readable or not."""
        if not served.resource.namespaced or "watch" not in served.verbs:
            return False
        stored = versions.stored_as(served)
        prefix = paths.collection(stored, namespace)
        if any(self._caches.of(stored).segments(prefix)):
            return True
        return any(key.startswith(prefix) for key in self._caches.unreadable.of(stored))

    async def _list_unconverted(
        self, served: ResourceType, selection: Selection, options: ListOptions
    ) -> Listed:
        _check_options(options)
        stored = versions.stored_as(served)
        prefix = paths.collection(stored, selection.namespace)
        if options.continue_:
            return await self._list_continued(stored, prefix, selection, options)
        resource_version = options.resource_version
        # Without resourceVersionMatch, a limit makes a resourceVersion exact.
        is_implicitly_exact = (
            options.limit > 0 and not options.match and resource_version not in ("", "0")
        )
        if options.match == EXACT or is_implicitly_exact:
            revision = parse_version(resource_version)
            await self._caches.require_revision(revision)
            try:
                return await self._list_from_store(
                    stored,
                    prefix,
                    start="",
                    revision=revision,
                    selection=selection,
                    options=options,
                )
            except CompactedError:
                raise Gone("The resourceVersion for the provided list is too old.") from None
        return await self._list_newest(stored, prefix, selection, options, resource_version)

    async def _list_newest(
        self,
        stored: Resource,
        prefix: str,
        selection: Selection,
        options: ListOptions,
        resource_version: str,
        start: str = "",
    ) -> Listed:
        """Return a list not older than `resource_version`, or a current one if that is empty.

        `start` is the key at which the page begins, relative to `prefix`.
        """
        missing_revision = await self._wait_for_cache(resource_version, LIST_CACHE_WAIT_S)
        if missing_revision is not None:
            try:
                return await self._list_from_store(
                    stored, prefix, start, missing_revision, selection, options
                )
            except CompactedError:
                # An unreadable object raises this too. Fall back to the cache, which reports such
                # an object once it has caught up.
                await self._caches.require_revision(missing_revision)
        return await self._list_from_cache(stored, prefix, selection, options, start)

    async def _list_continued(
        self, stored: Resource, prefix: str, selection: Selection, options: ListOptions
    ) -> Listed:
        """Return a later page, from the first page's revision if that is still available."""
        token = Token.decode(options.continue_)
        if token.revision == NEWEST:
            # This token came with a Gone error, and the client chose to continue at the latest
            # revision.
            return await self._list_newest(
                stored, prefix, selection, options, resource_version="", start=token.start
            )
        snapshot = self._snapshots.find(stored, token.revision)
        if snapshot is not None:
            page = await read_page(
                snapshot, prefix, selection, options.limit, token.start, options.page_bytes
            )
            return _page_to_list(page, token.revision, prefix)
        try:
            return await self._list_from_store(
                stored, prefix, token.start, token.revision, selection, options
            )
        except CompactedError:
            raise expired_token_error(token.start) from None

    async def _wait_for_cache(self, resource_version: str, wait_s: float) -> int | None:
        """Return None once the caches can serve a read, or else the revision that they lack.

        Raises Timeout if they do not reach a resourceVersion that the client has named.
        """
        if resource_version:
            await self._caches.require_revision(parse_version(resource_version))
            return None
        revision = await self._caches.barrier.revision()
        return None if await self._caches.wait_for(revision, wait_s) else revision

    async def _list_from_cache(
        self,
        stored: Resource,
        prefix: str,
        selection: Selection,
        options: ListOptions,
        start: str = "",
    ) -> Listed:
        cache = self._caches.of(stored)
        if options.limit <= 0 and selection.selects_all and not start:
            return Listed(tuple(cache.segments(prefix)), cache.revision)
        # `list` checks this again afterwards. That is not enough: an unreadable object, which the
        # snapshot lacks, may be repaired during the scan.
        self._caches.unreadable.check(stored, selection.namespace, selection.name)
        snapshot = cache.snapshot()
        revision = cache.revision
        page = await read_page(
            snapshot, prefix, selection, options.limit, start, options.page_bytes
        )
        if page.following:  # the start key of the next page, if there is one
            self._snapshots.keep(stored, revision, snapshot)
        return _page_to_list(page, revision, prefix)

    async def _list_from_store(
        self,
        stored: Resource,
        prefix: str,
        start: str,
        revision: int,
        selection: Selection,
        options: ListOptions,
    ) -> Listed:
        """Read a list or a page from the store, from the key `start` on. Raises CompactedError."""
        limit = options.limit
        size = 0
        entries: list[Entry] = []
        async with aclosing(self._etcd.scan(prefix + start, prefix_end(prefix), revision)) as pages:
            async for page in pages:
                for index, record in enumerate(page.items):
                    if selection.name and not record.key.endswith(f"/{selection.name}"):
                        continue
                    entry = self._decode_past_entry(record, stored, selection)
                    if not selection.matches(entry):
                        continue
                    entries.append(entry)
                    size += len(entry.raw)
                    # `count` covers the rest of the range, not only this page of the scan.
                    items_left = page.count - index - 1
                    is_full = limit > 0 and (len(entries) == limit or size >= options.page_bytes)
                    if is_full and items_left:
                        next_start = start_after(record.key, prefix)
                        remaining = items_left if selection.selects_all else None
                        return _page_to_list(Page(entries, next_start, remaining), revision, prefix)
        return _page_to_list(last_page(entries, selection), revision, prefix)

    def _decode_past_entry(self, item: KeyValue, stored: Resource, selection: Selection) -> Entry:
        """Decode an object as it was at an old revision.

        If it is unreadable, raises StorageReadError while the selection still has unreadable
        objects. Otherwise raises CompactedError, so that the client lists a newer revision.
        """
        try:
            return self._caches.entry_of(item, stored)
        except StorageReadError:
            self._caches.unreadable.check(stored, selection.namespace, selection.name)
            raise CompactedError(item.revision) from None


def _check_size(list_result: Listed, bytes_max: float) -> None:
    size = sum([len(entry.raw) for entry in list_result.items])
    if size > bytes_max:
        raise RequestEntityTooLarge(
            f"the list has {size} bytes, and a gRPC message at most {bytes_max:.0f}:"
            " set a limit, and request the remaining pages with the continue token"
        )


def _page_to_list(page: Page, revision: int, prefix: str) -> Listed:
    token = Token(revision, page.following).encode() if page.following else ""
    return Listed(tuple(into_segments(page.items)), revision, token, page.remaining, prefix)


def _check_options(options: ListOptions) -> None:
    check_list(
        match=options.match,
        version=options.resource_version,
        continue_=options.continue_,
        send_initial_events=options.send_initial_events,
    )
    if options.continue_ and options.resource_version not in ("", "0"):
        raise BadRequest("specifying resource version is not allowed when using continue")


VERSION_DIGITS_MAX = 18
"""Store revisions are below 2**63."""


def parse_version(resource_version: str) -> int:
    """Parse a resourceVersion into a revision. Raises BadRequest."""
    if not resource_version.isascii() or not resource_version.isdigit():
        raise BadRequest(f'resourceVersion: Invalid value: "{resource_version}": must be a number')
    if len(resource_version) > VERSION_DIGITS_MAX:
        raise BadRequest(
            f'resourceVersion: Invalid value: "{resource_version}": value out of range'
        )
    return int(resource_version)
