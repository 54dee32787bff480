"""List pagination: continue tokens, and the snapshot that all pages share.

The first page takes a cheap snapshot of the cache, and later pages are read from it. If it was
evicted, or the client switches to another server, they are read from the store at the revision in
the token.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/storage/continue.go.
"""

import asyncio
import base64
import binascii
from collections import OrderedDict
from math import inf

import orjson

from pybernetes.machinery.errors import BadRequest, Gone
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass

from ..core.watching.entry import Entry
from ..core.watching.history import TOTAL_BYTES_MAX, Budget
from ..core.watching.segments import Ordered
from ..core.watching.selection import Selection
from ..core.watching.watch_cache import selected

SNAPSHOTS_MAX = 64
"""The number of snapshots that are kept. A list whose snapshot is dropped reads the store."""

OBJECTS_PER_YIELD = 500
"""How many objects are examined before the event loop may serve other requests.

Examining can be slow, because an object is parsed when a selector is first applied to it.
"""

NEWEST = -1
"""The revision in a token that continues after a compaction, at the latest revision."""

_FORMAT = "meta.k8s.io/v1"


@dataclass(frozen=True, slots=True)
class Token:
    """A continue token: the revision and start key of the next page."""

    revision: int
    start: str
    """The first key of the next page, relative to the list's prefix."""

    def encode(self) -> str:
        """Encode the token for the `continue` field."""
        raw = orjson.dumps({"v": _FORMAT, "rv": self.revision, "start": self.start})
        return base64.urlsafe_b64encode(raw).decode().rstrip("=")

    @classmethod
    def decode(cls, text: str) -> Token:
        """Decode a token. Raises BadRequest if it is invalid."""
        try:
            padding = "=" * (-len(text) % 4)  # `encode` has stripped it
            raw = orjson.loads(base64.urlsafe_b64decode(text + padding))
            revision = raw["rv"]
            start = raw["start"]
        except ValueError, binascii.Error, KeyError, TypeError:
            raise BadRequest("continue key is not valid: unable to decode") from None
        is_known = raw.get("v") == _FORMAT and isinstance(start, str)
        if not is_known or revision.__class__ is not int or not NEWEST <= revision < 2**63:
            raise BadRequest("continue key is not valid: server does not recognize it")
        if revision == 0 or start.startswith("/") or ".." in start.split("/"):
            raise BadRequest("continue key is not valid")
        return cls(revision, start)


@dataclass(frozen=True, slots=True)
class Page:
    """One page of a list."""

    items: list[Entry]
    following: str
    """The start key of the next page, relative to the prefix; empty on the last page."""
    remaining: int | None
    """The number of objects after this page; None if a selector makes it unknown."""


async def read_page(
    objects: Ordered,
    prefix: str,
    selection: Selection,
    limit: int,
    start: str = "",
    bytes_left: float = inf,
) -> Page:
    """Return at most `limit` objects from `start` on, fewer once they use up `bytes_left`.

    With a limit of 0, return all of them. `objects` must not change meanwhile.
    """
    items: list[Entry] = []
    # `scope` selects only by namespace and name. Labels and fields are matched in the loop, so that
    # the objects that do not match count towards `OBJECTS_PER_YIELD` too.
    scope = Selection(selection.namespace, selection.name)
    for number, entry in enumerate(selected(objects, prefix, scope, prefix + start), 1):
        if number % OBJECTS_PER_YIELD == 0:
            await asyncio.sleep(0)
        if not selection.matches(entry):
            continue
        if limit > 0 and (len(items) == limit or bytes_left <= 0):
            last = items[-1].key
            remaining = objects.count(prefix, last) if selection.selects_all else None
            return Page(items, start_after(last, prefix), remaining)
        items.append(entry)
        bytes_left -= len(entry.raw)
    return last_page(items, selection)


def last_page(items: list[Entry], selection: Selection) -> Page:
    """Return the page that ends a list."""
    return Page(items, following="", remaining=0 if selection.selects_all else None)


def start_after(key: str, prefix: str) -> str:
    """Return the smallest key after `key`, relative to the list's prefix."""
    return key[len(prefix) :] + "\0"


class Snapshots:
    """An LRU cache of the snapshots of paginated lists."""

    def __init__(self, budget: Budget) -> None:
        self._budget = budget
        """Its `added_bytes` is the ever-growing total size of all watch events so far."""
        self._snapshots: OrderedDict[tuple[Resource, int], tuple[Ordered, int]] = OrderedDict()
        """By resource and revision: the snapshot, and the value of `added_bytes` when kept."""

    def keep(self, resource: Resource, revision: int, objects: Ordered) -> None:
        """Store a resource's snapshot at a revision."""
        self.forget(before=0)  # drops only those that retain too much memory
        self._snapshots[resource, revision] = objects, self._budget.added_bytes
        self._snapshots.move_to_end((resource, revision))
        if len(self._snapshots) > SNAPSHOTS_MAX:
            self._snapshots.popitem(last=False)

    def find(self, resource: Resource, revision: int) -> Ordered | None:
        """Return the snapshot at a revision; None if it was evicted."""
        snapshot = self._snapshots.get((resource, revision))
        if snapshot is None:
            return None
        self._snapshots.move_to_end((resource, revision))
        objects, _ = snapshot
        return objects

    def forget(self, before: int) -> None:
        """Drop snapshots older than a revision, so that lists expire with compaction.

        A snapshot keeps old versions of objects in memory after they are replaced. The size of
        the watch events since then estimates that memory. So a snapshot is also dropped once
        this size exceeds the limit of the whole watch history.
        """
        for key, (_, added_bytes_when_kept) in list(self._snapshots.items()):
            _, revision = key
            retained_bytes = self._budget.added_bytes - added_bytes_when_kept
            if revision < before or retained_bytes > TOTAL_BYTES_MAX:
                del self._snapshots[key]


def expired_token_error(start: str) -> Gone:
    """Return the Gone error for a compacted page, with a token for an inconsistent list."""
    error = Gone(
        "The provided continue parameter is too old to display a consistent list result. You can "
        "start a new list without the continue parameter, or use the continue token in this "
        "response to retrieve the remainder of the results. Continuing with the provided token "
        "results in an inconsistent list - objects that were created, modified, or deleted between "
        "the time the first chunk was returned and now may show up in the list."
    )
    metadata: Json = {"continue": Token(NEWEST, start).encode()}
    error.metadata = metadata
    return error
