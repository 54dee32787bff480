"""The garbage collector: cascading deletion of dependents, by their owners' propagation policy.

- Background: once an owner is deleted, its dependents are deleted.
- Foreground: an owner with the finalizer `foregroundDeletion` waits for its blocking dependents.
- Orphan: an owner with the finalizer `orphan` is deleted after its dependents are orphaned.

The *item* is the object that is being reconciled.

Source: Kubernetes pkg/controller/garbagecollector/garbagecollector.go (attemptToDeleteItem).
"""

from collections.abc import Iterator
from datetime import datetime
from enum import Enum

from pybernetes.api.meta_v1 import OwnerReference
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Delete, Object, Patch, RecheckAt, tree_of

FOREGROUND = "foregroundDeletion"
ORPHAN = "orphan"


class Owner(Enum):
    """The state of the owner that an ownerReference points to."""

    SOLID = "exists"
    UNKNOWN = "cannot be looked up"
    ABSENT = "is gone"
    WAITING = "waits for its dependents to go"


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    item: Object
    owners: tuple[Owner, ...]
    """The state of each owner, in the order of the ownerReferences."""
    dependents: tuple[Object, ...]
    """All objects with an ownerReference to the item."""
    recheck_at: datetime | None = None
    """When to reconcile the item again, even if no event arrives.

    It is set if an owner may exist that is not in the caches, since they may never report that
    owner's deletion.
    """


def reconcile(observed: Observed) -> Iterator[Action]:
    """Delete an item without live owners, or process its deletion finalizers.

    Kubernetes: `attemptToDeleteItem`, `attemptToDeleteWorker`.
    """
    meta = observed.item.metadata
    if meta.deletion_timestamp is not None:
        if ORPHAN in meta.finalizers:
            yield from _orphan_dependents(observed)
        elif is_waiting(observed.item):
            yield from _finish_foreground_deletion(observed)
        return
    refs = meta.owner_references
    if not refs:
        return
    if observed.recheck_at is not None:
        yield RecheckAt(observed.recheck_at)
    if Owner.UNKNOWN in observed.owners:
        return
    if Owner.SOLID in observed.owners:
        yield from _remove_stale_owners(observed)
    elif Owner.WAITING in observed.owners and observed.dependents:
        blocks_an_owner = any(ref.block_owner_deletion for ref in refs)
        if blocks_an_owner and any(map(is_waiting, observed.dependents)):
            # An owner waits for this item, and a dependent is waiting too. They may form an
            # ownership cycle, which would deadlock, so stop blocking the owners. The patch checks
            # the resourceVersion and changes it, so the deletion cannot check it again.
            yield _unblock(observed.item)
            yield Delete(observed.item, propagation="Foreground")
        else:
            yield Delete(observed.item, propagation="Foreground", is_versioned=True)
    else:  # all owners are gone, or some are waiting for an item that has no dependents
        yield Delete(observed.item, propagation=_propagation(meta.finalizers), is_versioned=True)


def is_waiting(item: Object) -> bool:
    """Whether the item is in foreground deletion, waiting for its dependents.

    Kubernetes: `isDeletingDependents`.
    """
    meta = item.metadata
    return meta.deletion_timestamp is not None and FOREGROUND in meta.finalizers


def _finish_foreground_deletion(observed: Observed) -> Iterator[Action]:
    """Remove the foregroundDeletion finalizer once no dependent blocks the item.

    Kubernetes: `processDeletingDependentsItem`.
    """
    uid = observed.item.metadata.uid
    if not any(_blocks(dependent, uid) for dependent in observed.dependents):
        yield _without_finalizer(observed.item, FOREGROUND)


def _orphan_dependents(observed: Observed) -> Iterator[Action]:
    """Remove the item from its dependents' owners, then its orphan finalizer.

    Kubernetes: `attemptToOrphanWorker`, `orphanDependents`.
    """
    uid = observed.item.metadata.uid
    for dependent in observed.dependents:
        remaining = [ref for ref in dependent.metadata.owner_references if ref.uid != uid]
        yield _with_owners(dependent, remaining)
    yield _without_finalizer(observed.item, ORPHAN)


def _remove_stale_owners(observed: Observed) -> Iterator[Action]:
    """Remove ownerReferences to absent or deleting owners; the item has other owners."""
    refs = observed.item.metadata.owner_references
    remaining = [
        ref for ref, state in zip(refs, observed.owners, strict=True) if state is Owner.SOLID
    ]
    if len(remaining) < len(refs):
        yield _with_owners(observed.item, remaining)


def _unblock(item: Object) -> Patch:
    """Return the patch with which the item no longer blocks its owners' deletion.

    Kubernetes: `unblockOwnerReferencesJSONMergePatch`.
    """
    refs = [{**tree_of(ref), "blockOwnerDeletion": False} for ref in item.metadata.owner_references]
    return Patch(item, {"metadata": {"ownerReferences": refs}})


def _with_owners(item: Object, refs: list[OwnerReference]) -> Patch:
    trees = [tree_of(ref) for ref in refs]
    return Patch(item, {"metadata": {"ownerReferences": trees or None}})


def _without_finalizer(item: Object, finalizer: str) -> Patch:
    remaining = [name for name in item.metadata.finalizers if name != finalizer]
    return Patch(item, {"metadata": {"finalizers": remaining or None}})


def _propagation(finalizers: tuple[str, ...]) -> str:
    """Return the propagation policy that an item's own finalizers ask for."""
    if ORPHAN in finalizers:
        return "Orphan"
    return "Foreground" if FOREGROUND in finalizers else "Background"


def _blocks(dependent: Object, owner_uid: str) -> bool:
    return any(
        ref.uid == owner_uid and bool(ref.block_owner_deletion)
        for ref in dependent.metadata.owner_references
    )
