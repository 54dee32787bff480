"""List pagination: continue tokens, and the snapshot that all pages share.

The first page keeps a snapshot of the objects as they were, which costs next to nothing; later
pages are read from it. When it is gone, be it to another server, they are read from the store as of
its revision.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/storage/continue.go.
"""

import base64
import binascii
from collections import OrderedDict
from itertools import islice
from math import inf

import orjson

from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.errors import BadRequest, Gone
from pybernetes.machinery.resource import Json, Resource

from ..core.watching.entry import Entry
from ..core.watching.segments import Ordered
from ..core.watching.selection import Selection
from ..core.watching.watch_cache import selected

SNAPSHOTS_MAX = 64
"""Lists being paged through at the same time; the oldest goes to the store for the rest."""

NEWEST = -1
"""The revision in a token that goes on after a compaction: whatever is newest."""

_FORMAT = "meta.k8s.io/v1"


@dataclass(frozen=True, slots=True)
class Token:
    """Where the next page begins, and as of when."""

    revision: int
    start: str
    """Key behind the prefix of the list; the object at it is the first."""

    def encode(self) -> str:
        """Return the token as clients carry it."""
        raw = orjson.dumps({"v": _FORMAT, "rv": self.revision, "start": self.start})
        return base64.urlsafe_b64encode(raw).decode().rstrip("=")

    @classmethod
    def decode(cls, text: str) -> "Token":
        """Read a token. Raises BadRequest for what is none of ours."""
        try:
            raw = orjson.loads(base64.urlsafe_b64decode(text + "=" * (-len(text) % 4)))
            revision, start = raw["rv"], raw["start"]
        except (ValueError, binascii.Error, KeyError, TypeError):
            raise BadRequest("continue key is not valid: unable to decode") from None
        is_known = raw.get("v") == _FORMAT and isinstance(start, str)
        if not is_known or revision.__class__ is not int or not NEWEST <= revision < 2**63:
            raise BadRequest("continue key is not valid: server does not recognize it")
        if revision == 0 or start.startswith("/") or ".." in start:
            raise BadRequest("continue key is not valid")
        return cls(revision, start)


@dataclass(frozen=True, slots=True)
class Page:
    """Some objects of a list."""

    items: list[Entry]
    following: str
    """Where the next page begins, behind the prefix; empty: there is none."""
    remaining: int | None
    """Objects behind this page; None: unknown, as a selector is to choose among them."""


def page(
    objects: Ordered,
    prefix: str,
    selection: Selection,
    limit: int,
    start: str = "",
    size: float = inf,
) -> Page:
    """Return at most `limit` objects from `start` on, fewer once they reach `size` bytes.

    With a limit of 0, return all of them.
    """
    after = prefix + start
    found = selected(objects, prefix, selection, after)
    if limit <= 0:
        return Page(list(found), "", None)
    items = []
    for entry in islice(found, limit):
        items.append(entry)
        size -= len(entry.raw)
        if size <= 0:
            break
    if next(found, None) is None:
        return Page(items, "", None)
    last = items[-1].key
    remaining = objects.count(prefix, last) if selection.takes_all else None
    return Page(items, last[len(prefix) :] + "\0", remaining)


class Snapshots:
    """States that somebody pages through."""

    def __init__(self) -> None:
        self._kept: OrderedDict[tuple[Resource, int], Ordered] = OrderedDict()

    def keep(self, resource: Resource, revision: int, objects: Ordered) -> None:
        """Keep the objects of a resource as of a revision, for a while."""
        self._kept[resource, revision] = objects
        self._kept.move_to_end((resource, revision))
        if len(self._kept) > SNAPSHOTS_MAX:
            self._kept.popitem(last=False)

    def find(self, resource: Resource, revision: int) -> Ordered | None:
        """Return the objects as of a revision; None: they are not kept any more."""
        found = self._kept.get((resource, revision))
        if found is not None:
            self._kept.move_to_end((resource, revision))
        return found

    def forget(self, before: int) -> None:
        """Drop what is older than a revision: so lists expire when the store's history does."""
        for key in [key for key in self._kept if key[1] < before]:
            del self._kept[key]


def expired(start: str) -> Gone:
    """Return the error for a page whose revision is gone, with a token that goes on even so."""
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
