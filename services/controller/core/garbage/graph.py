"""The garbage collector's graph of owner references, and the objects that a change affects."""

from collections.abc import Iterator

from ..actions import Object
from .garbage import ORPHAN, is_waiting

Uid = str


class Graph:
    """All objects by uid, and the dependents of each uid, even if that owner does not exist.

    Kubernetes: `GraphBuilder`.
    """

    def __init__(self) -> None:
        self._items: dict[Uid, Object] = {}
        self._dependents: dict[Uid, dict[Uid, Object]] = {}

    def get(self, uid: Uid) -> Object | None:
        return self._items.get(uid)

    def dependents(self, uid: Uid) -> tuple[Object, ...]:
        """Return the objects with an ownerReference to this uid."""
        return tuple(self._dependents.get(uid, {}).values())

    def uids(self) -> tuple[Uid, ...]:
        """Return the uids of all objects that garbage collection may act on."""
        return tuple(uid for uid, item in self._items.items() if _is_relevant(item))

    def change(self, old: Object | None, new: Object | None) -> list[Uid]:
        """Apply one watch event, and return the uids to enqueue.

        `old` is None for a creation, and `new` for a deletion. Kubernetes: `processGraphChanges`.
        """
        if old is not None:
            self._remove(old)
        if new is not None:
            self._put(new)
        return list(dict.fromkeys(self._affected_uids(old, new)))

    def _affected_uids(self, old: Object | None, new: Object | None) -> Iterator[Uid]:
        """Yield the objects whose garbage collection a change may advance.

        Kubernetes: `processTransitions`, `addUnblockedOwnersToDeleteQueue`.
        """
        if new is None:
            if old is not None:
                yield from self._dependents.get(old.metadata.uid, ())
                yield from self._waiting_owners(old)
            return
        if old is not None and _is_unchanged(old, new):
            return
        if _is_relevant(new):
            yield new.metadata.uid
        if is_waiting(new):
            yield from self._dependents.get(new.metadata.uid, ())
        if old is not None:
            yield from self._waiting_owners(old)

    def _waiting_owners(self, item: Object) -> Iterator[Uid]:
        """Yield the item's owners that are in foreground deletion."""
        for ref in item.metadata.owner_references:
            owner = self._items.get(ref.uid)
            if owner is not None and is_waiting(owner):
                yield ref.uid

    def _put(self, item: Object) -> None:
        uid = item.metadata.uid
        self._items[uid] = item
        for ref in item.metadata.owner_references:
            self._dependents.setdefault(ref.uid, {})[uid] = item

    def _remove(self, item: Object) -> None:
        uid = item.metadata.uid
        self._items.pop(uid, None)
        for ref in item.metadata.owner_references:
            siblings = self._dependents.get(ref.uid)
            if siblings is not None:
                siblings.pop(uid, None)
                if not siblings:
                    del self._dependents[ref.uid]


def _is_relevant(item: Object) -> bool:
    """Whether an object has owners, or its deletion waits for the garbage collector."""
    meta = item.metadata
    if meta.owner_references:
        return True
    return is_waiting(item) or (meta.deletion_timestamp is not None and ORPHAN in meta.finalizers)


def _is_unchanged(old: Object, new: Object) -> bool:
    """Whether nothing changed that garbage collection depends on."""
    before = old.metadata
    after = new.metadata
    return (
        before.owner_references == after.owner_references
        and before.finalizers == after.finalizers
        and (before.deletion_timestamp is None) == (after.deletion_timestamp is None)
    )
