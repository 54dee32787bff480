"""The StatefulSet reconciler: keeps pods with stable names and, optionally, their own storage.

Each reconcile claims the pods and ControllerRevisions, finds or creates the template's revision,
updates the status and deletes old revisions. Then it creates, deletes or updates pods as their
order allows.

As in the status, pods move from the *current* version to the *update* version.

Source: Kubernetes pkg/controller/statefulset (stateful_set.go, stateful_set_control.go).
"""

from collections.abc import Generator, Iterator, Sequence
from datetime import datetime

from pybernetes.api.apps_v1 import ControllerRevision, StatefulSet
from pybernetes.api.core_v1 import Pod
from pybernetes.contracts import auto_rollback
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Batch, Delete, Patch, RecheckAt
from ..ownership import claim, controller_of, controls, release
from . import history, statefulset_order, statefulset_status
from .statefulset_claims import Claims
from .statefulset_identity import Version, ordinal_of, version_of
from .statefulset_order import Replicas


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    owner: StatefulSet
    pods: tuple[Pod, ...]
    """Owned pods, orphans whose labels may match, and any pod with one of the set's pod names."""
    revisions: tuple[ControllerRevision, ...]
    """Owned ControllerRevisions, and orphans whose labels may match."""
    colliding_revision: ControllerRevision | None
    """An existing ControllerRevision with the name that a new one for this template would get."""
    claims: Claims
    """The PVCs of the set's pods."""
    now: datetime
    release: Release = DEFAULT
    """The Kubernetes release whose behaviour applies."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Take one step towards the desired pods, and update the status.

    Kubernetes: `syncStatefulSet`, `UpdateStatefulSet`, `performUpdate`.
    """
    owner = observed.owner
    owned_pods = yield from _claim_pods(owner, observed.pods)
    if owner.metadata.deletion_timestamp is not None:
        # A set that is being deleted only has its status updated, with the revision names that it
        # already has. Differs: Kubernetes recreates the ControllerRevision that the garbage
        # collector deletes.
        template = owner.spec.template
        status = owner.status
        current = Version(status.current_revision, template)
        update = Version(status.update_revision, template)
        yield from statefulset_status.write_status(_replicas(observed, owned_pods, current, update))
        return
    revisions = yield from _claim_revisions(owner, observed.revisions)
    update_version = yield from _sync_update_revision(observed, revisions)
    if update_version is None:
        return  # the patch of collisionCount triggers another reconcile
    # No pod may be recreated from the revision that the last automatic rollback has rejected.
    rollback_state = auto_rollback.state_of(owner.metadata.annotations)
    rejected_revision = (
        rollback_state.last.revision if rollback_state.last and rollback_state.rejected else ""
    )
    usable_revisions = [
        revision for revision in revisions if revision.metadata.name != rejected_revision
    ]
    current_version = _current_version(owner, usable_revisions) or update_version
    replicas = _replicas(observed, owned_pods, current_version, update_version)
    in_use = {replicas.current.name, update_version.name, *map(version_of, owned_pods.values())}
    surplus = history.surplus(revisions, in_use, owner.spec.revision_history_limit)
    yield from _merge_bookkeeping(
        [*statefulset_status.write_status(replicas), *map(Delete, surplus)],
        statefulset_order.next_steps(replicas, rollback_state),
    )


def _merge_bookkeeping(
    bookkeeping: Sequence[Patch | Delete | RecheckAt], steps: Iterator[Action]
) -> Iterator[Action]:
    """Yield the status and history actions (`bookkeeping`), and then the steps for the pods.

    If the first step is a `Batch`, the bookkeeping writes join it, so that they and the pod writes
    cannot delay or fail each other.
    """
    yield from (action for action in bookkeeping if isinstance(action, RecheckAt))
    writes = tuple(action for action in bookkeeping if not isinstance(action, RecheckAt))
    first = next(steps, None)
    if isinstance(first, Batch):
        yield Batch((*first.actions, *writes))
    else:
        yield from writes
        if first is not None:
            yield first
    yield from steps


def _claim_pods(
    owner: StatefulSet, candidates: Sequence[Pod]
) -> Generator[Action, None, dict[int, Pod]]:
    """Adopt and release pods; return the owned ones by ordinal. Misnamed pods are released.

    Kubernetes: `getPodsForStatefulSet`.
    """
    well_named = []
    for pod in candidates:
        if ordinal_of(owner, pod.metadata.name) is not None:
            well_named.append(pod)
        elif controls(owner, pod) and owner.metadata.deletion_timestamp is None:
            yield release(owner, pod)
    owned = yield from claim(owner, owner.spec.selector, well_named)
    return _by_ordinal(owner, owned)


def _claim_revisions(
    owner: StatefulSet, candidates: Sequence[ControllerRevision]
) -> Generator[Action, None, list[ControllerRevision]]:
    """Adopt ControllerRevisions; return all owned ones, regardless of their labels.

    Kubernetes: `adoptOrphanRevisions`.
    """
    owned = [revision for revision in candidates if controls(owner, revision)]
    orphans = [revision for revision in candidates if controller_of(revision.metadata) is None]
    adopted = yield from claim(owner, owner.spec.selector, orphans)
    return [*owned, *adopted]


def _sync_update_revision(
    observed: Observed, revisions: Sequence[ControllerRevision]
) -> Generator[Action, None, Version | None]:
    """Find or create the template's ControllerRevision, and make it the newest.

    If a revision with another template has the name, increment status.collisionCount, which
    changes the name for the next attempt, and return None.

    Kubernetes: `getStatefulSetRevisions`.
    """
    owner = observed.owner
    template = owner.spec.template
    matching = history.find(revisions, template)
    if matching is not None:
        if matching is not history.in_order(revisions)[-1]:
            yield Patch(matching, {"revision": history.next_number(revisions)}, is_versioned=False)
        return Version(matching.metadata.name, template)
    if (colliding := observed.colliding_revision) is not None:
        if history.find([colliding], template):
            # It has the same template, and was left by an earlier set with this name.
            return Version(colliding.metadata.name, template)
        count = (owner.status.collision_count or 0) + 1
        yield Patch(owner, {"status": {"collisionCount": count}}, subresource="status")
        return None
    yield history.create_revision(owner, history.next_number(revisions))
    return Version(history.name_of(owner), template)


def _current_version(owner: StatefulSet, revisions: Sequence[ControllerRevision]) -> Version | None:
    """Return the version in status.currentRevision; None if that revision no longer exists."""
    for revision in revisions:
        if revision.metadata.name == owner.status.current_revision:
            return Version(revision.metadata.name, history.template_of(revision))
    return None


def _replicas(
    observed: Observed, owned: dict[int, Pod], current: Version, update: Version
) -> Replicas:
    """Bundle the inputs from which the status and the steps for the pods are computed."""
    foreign_ordinals = frozenset(_by_ordinal(observed.owner, observed.pods).keys() - owned.keys())
    return Replicas(
        owner=observed.owner,
        pods=owned,
        taken=foreign_ordinals,
        claims=observed.claims,
        current=current,
        update=update,
        now=observed.now,
        release=observed.release,
    )


def _by_ordinal(owner: StatefulSet, candidates: Sequence[Pod]) -> dict[int, Pod]:
    return {
        ordinal: pod
        for pod in candidates
        if (ordinal := ordinal_of(owner, pod.metadata.name)) is not None
    }
