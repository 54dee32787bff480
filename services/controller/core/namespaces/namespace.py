"""Namespace deletion: deletes the pods, then all other objects, then finalizes the namespace.

The namespace keeps its `kubernetes` finalizer until it is empty; its conditions report the
remaining content.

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
"""The estimated time for other controllers' finalizers. Source: finalizerEstimateSeconds."""


@dataclass(frozen=True, slots=True)
class RemainingObjects:
    """The remaining objects of one resource."""

    count: int
    finalizers: tuple[str, ...] = ()
    """The finalizers of all objects, with duplicates."""
    is_going: bool = False
    """Whether all of them are being deleted already."""
    grace_s: int = 0
    """The longest termination grace period among the objects; pods only."""


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    namespace: Namespace
    contents: Mapping[Resource, RemainingObjects]
    """Freshly listed, for every resource with at least one object in the namespace."""
    now: datetime
    failures: tuple[str, ...] = ()
    """Errors from listing resources, or from deleting them in the previous reconcile."""
    silent: tuple[str, ...] = ()
    """Group versions, such as `example.com/v1`, whose aggregated discovery failed."""


def reconcile(seen: Observed) -> Iterator[Action]:
    """Delete the remaining content, pods first; report what is stuck; finalize when empty."""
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
        yield RecheckAt(seen.now)  # immediate deletions may produce no event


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
    """Estimate how long the remaining deletions take; zero if they are overdue."""
    assert seen.namespace.metadata.deletion_timestamp is not None
    waited = seen.now - seen.namespace.metadata.deletion_timestamp
    grace = timedelta(seconds=max((left.grace_s for left in turn.values()), default=0))
    if grace > waited:
        return grace
    return FINALIZERS_TAKE if any(left.finalizers for left in turn.values()) else timedelta()


def _conditions(
    seen: Observed, turn: Mapping[Resource, RemainingObjects], takes: timedelta
) -> list[NamespaceCondition]:
    """Return the conditions with this controller's updated and all others unchanged."""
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
    """Return a True condition that lists the problems in `found`; False if there are none."""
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
