"""Namespace deletion: deletes the pods, then all other objects, then finalizes the namespace.

The namespace keeps its finalizer `kubernetes` until nothing is left; the conditions say what is.
Source: Kubernetes pkg/controller/namespace/deletion, status_condition_utils.go.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta

from msgspec import structs

from pybernetes.api.core_v1 import Namespace, NamespaceCondition
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Resource

from ..actions import Action, DeleteContents, Finalize, Patch, RecheckAt, tree_of

FINALIZER = "kubernetes"

FINALIZERS_TAKE = timedelta(seconds=15)
"""How long others may need for their finalizers. Source: finalizerEstimateSeconds."""


@dataclass(frozen=True, slots=True)
class RemainingObjects:
    """What is left of one resource."""

    count: int
    finalizers: tuple[str, ...] = ()
    """Those of all objects, repeated."""
    is_going: bool = False
    """Whether all of them are being deleted already."""
    grace_s: int = 0
    """The longest time that one of them may take to end; pods only."""


@dataclass(frozen=True, slots=True)
class Observed:
    """All that one pass depends on."""

    namespace: Namespace
    contents: Mapping[Resource, RemainingObjects]
    """Of every resource with at least one object in the namespace, read just now."""
    now: datetime
    failures: tuple[str, ...] = ()
    """Why resources could not be listed, or not be deleted in the last pass."""
    silent: tuple[str, ...] = ()
    """Versions of groups, `example.com/v1`, whose extension server does not say what it has."""


def reconcile(seen: Observed) -> Iterator[Action]:
    """Delete what is left and has its turn; say what stays although deleted; finalize at last."""
    namespace = seen.namespace
    if namespace.metadata.deletion_timestamp is None or FINALIZER not in namespace.spec.finalizers:
        return
    if not seen.contents and not seen.failures and not seen.silent:
        yield Finalize(namespace)
        return
    turn = {which: left for which, left in seen.contents.items() if _is_pods(which)}
    turn = turn or dict(seen.contents)
    staying = tuple(sorted((which for which in turn if not turn[which].is_going), key=_order))
    if seen.failures or seen.silent or not staying:
        takes = _estimate(seen, turn)
        yield from _tell(namespace, _conditions(seen, turn, takes))
        yield RecheckAt(seen.now + takes / 2 + timedelta(seconds=1))
    elif namespace.status.phase != "Terminating":
        yield from _tell(namespace, namespace.status.conditions)
    if staying:
        yield DeleteContents(staying, namespace.metadata.name)
        yield RecheckAt(seen.now)  # what is gone now need not be told of


def _is_pods(resource: Resource) -> bool:
    return (resource.group, resource.plural) == ("", "pods")


def _order(resource: Resource) -> tuple[str, str]:
    return (resource.group, resource.plural)


def _tell(namespace: Namespace, conditions: Sequence[NamespaceCondition]) -> Iterator[Action]:
    if (*conditions,) == namespace.status.conditions and namespace.status.phase == "Terminating":
        return
    status = {"phase": "Terminating", "conditions": [tree_of(found) for found in conditions]}
    yield Patch(namespace, {"status": status}, subresource="status", is_versioned=False)


def _estimate(seen: Observed, turn: Mapping[Resource, RemainingObjects]) -> timedelta:
    """Return how long what is left may still take; nothing if it should be gone by now."""
    assert seen.namespace.metadata.deletion_timestamp is not None
    waited = seen.now - seen.namespace.metadata.deletion_timestamp
    grace = timedelta(seconds=max((left.grace_s for left in turn.values()), default=0))
    if grace > waited:
        return grace
    return FINALIZERS_TAKE if any(left.finalizers for left in turn.values()) else timedelta()


def _conditions(
    seen: Observed, turn: Mapping[Resource, RemainingObjects], takes: timedelta
) -> list[NamespaceCondition]:
    """Return all conditions: ours as they are now, those of others as they were."""
    name = seen.namespace.metadata.name
    failures = [*seen.failures]
    if not takes:
        failures += [
            f"unexpected items still remain in namespace: {name}"
            f" for gvr: {which.group}/{which.version}, Resource={which.plural}"
            for which, left in turn.items()
            if left.is_going
        ]
    counts = [
        f"{which.plural}.{which.group} has {left.count} resource instances"
        for which, left in turn.items()
    ]
    finalizers = Counter(found for left in turn.values() for found in left.finalizers)
    holding = [f"{found} in {count} resource instances" for found, count in finalizers.items()]
    said = (
        _said(
            "NamespaceDeletionDiscoveryFailure",
            *_DISCOVERED,
            ("DiscoveryFailed", _UNDISCOVERED),
            [f"{each}: stale GroupVersion discovery: {each}" for each in seen.silent],
        ),
        _said("NamespaceDeletionGroupVersionParsingFailure", *_PARSED),
        _said(
            "NamespaceDeletionContentFailure",
            *_DELETED,
            ("ContentDeletionFailed", "Failed to delete all resource types, %d remaining: "),
            failures,
        ),
        _said(
            "NamespaceContentRemaining",
            *_REMOVED,
            ("SomeResourcesRemain", "Some resources are remaining: "),
            counts,
        ),
        _said(
            "NamespaceFinalizersRemaining",
            *_UNHELD,
            ("SomeFinalizersRemain", "Some content in the namespace has finalizers remaining: "),
            holding,
        ),
    )
    conditions = {found.type: found for found in seen.namespace.status.conditions}
    for new in said:
        conditions[new.type] = _since(conditions.get(new.type), new, seen.now)
    return [*conditions.values()]


_DISCOVERED = ("ResourcesDiscovered", "All resources successfully discovered")
_UNDISCOVERED = (
    "Discovery failed for some groups, %d failing: "
    "unable to retrieve the complete list of server APIs: "
)
_PARSED = ("ParsedGroupVersions", "All legacy kube types successfully parsed")
_DELETED = ("ContentDeleted", "All content successfully deleted, may be waiting on finalization")
_REMOVED = ("ContentRemoved", "All content successfully removed")
_UNHELD = ("ContentHasNoFinalizers", "All content-preserving finalizers finished")


def _said(
    type_: str,
    reason: str,
    message: str,
    trouble: tuple[str, str] = ("", ""),
    found: Sequence[str] = (),
) -> NamespaceCondition:
    """Return a condition: the trouble with all that was `found`, else that all is well."""
    if not found:
        return NamespaceCondition(type=type_, status="False", reason=reason, message=message)
    reason, head = trouble
    message = head.replace("%d", str(len(found))) + ", ".join(sorted(found))
    return NamespaceCondition(type=type_, status="True", reason=reason, message=message)


def _since(
    old: NamespaceCondition | None, new: NamespaceCondition, now: datetime
) -> NamespaceCondition:
    is_same = old is not None and old.status == new.status
    since = old.last_transition_time if old is not None and is_same else None
    return structs.replace(new, last_transition_time=since or now.replace(microsecond=0))
