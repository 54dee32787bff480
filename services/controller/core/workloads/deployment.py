"""The Deployment reconciler: rolls pods from the old ReplicaSets over to the new one.

Each reconcile claims the ReplicaSets, finds or creates the one for the current template, moves
replicas from old to new within the strategy's limits, deletes old revisions and updates the status.
Each ReplicaSet is written at most once per reconcile; the next reconcile continues from there.

A ReplicaSet is "active" if its spec.replicas is above zero.

Source: Kubernetes pkg/controller/deployment (sync.go, rolling.go, recreate.go).
"""

from collections.abc import Generator, Iterator, Sequence
from dataclasses import replace
from datetime import datetime

import msgspec

from pybernetes.api.apps_v1 import Deployment, ReplicaSet, ReplicaSetSpec
from pybernetes.api.core_v1 import Pod, PodTemplateSpec
from pybernetes.api.meta_v1 import LabelSelector, ObjectMeta
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from ..actions import Action, Create, Delete, Patch, RecheckAt, WriteEvents, tree_of
from ..ownership import claim, controller_reference
from . import progress, revisions, rollout
from .templates import equal_ignoring_hash, template_hash, with_hash_label, without_hash

NAME_CHARACTERS_MAX = 253


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    owner: Deployment
    sets: tuple[ReplicaSet, ...]
    """Owned ReplicaSets, and orphans in the namespace whose labels may match."""
    colliding_set: ReplicaSet | None
    """An existing ReplicaSet with the name that a new one for this template would get."""
    pods: tuple[Pod, ...]
    """The pods of the owned ReplicaSets; empty unless Recreate or automatic rollback needs them."""
    now: datetime
    last_error: str = ""
    """The API server's error for the previous reconcile's writes; empty if there was none."""


@dataclass(frozen=True, slots=True)
class Sets:
    """A Deployment's ReplicaSets, split into new and old."""

    new: ReplicaSet | None
    """The ReplicaSet with the current template."""
    old: tuple[ReplicaSet, ...]

    @property
    def all(self) -> tuple[ReplicaSet, ...]:
        return self.old if self.new is None else (*self.old, self.new)


def reconcile(observed: Observed) -> Iterator[Action]:
    """Take one rollout step, and update the status.

    Kubernetes: `syncDeployment`, `getReplicaSetsForDeployment`.
    """
    deployment = observed.owner
    if _selects_everything(deployment.spec.selector):
        return
    owned = yield from claim(deployment, deployment.spec.selector, observed.sets)
    sets = split_sets(deployment, owned)
    has_patched_new = yield from _sync_new_set(deployment, sets)
    if has_patched_new:
        return  # the write triggers another reconcile with the updated ReplicaSet
    progressing_update = None
    if sets.new is not None and not progress.has_progressing_condition(deployment):
        progressing_update = progress.found_update(sets.new)
    if deployment.metadata.deletion_timestamp is not None:
        yield from _write_status(observed, sets, progressing_update)
        return
    if deployment.spec.paused or _has_replicas_changed(deployment, sets):
        yield from _apply_replicas_change(deployment, sets)
        if deployment.spec.paused:
            yield from truncate_history(deployment, sets.old)
    elif sets.new is None and _may_create_new(observed, sets):
        if observed.colliding_set is not None:
            # Raising status.collisionCount gives the next reconcile another hash, and so another
            # name.
            yield progress.collision_patch(deployment)
            return
        if observed.last_error:
            # Report the last failure before creating again. If that write is rejected too, the
            # reconcile ends before it reaches the status update.
            error = _create_error_message(new_name(deployment), observed.last_error)
            yield from progress.write_create_error(deployment, error, observed.now)
        sets, progressing_update = yield from _create_new_set(deployment, sets)
        yield from _roll_out(observed, sets)
    else:
        yield from _roll_out(observed, sets)
    yield from _write_status(observed, sets, progressing_update)


def new_name(deployment: Deployment) -> str:
    """Return the name of the ReplicaSet that a new template gets."""
    pod_hash = template_hash(deployment.spec.template, deployment.status.collision_count)
    return _replica_set_name(deployment, pod_hash)


def _replica_set_name(deployment: Deployment, pod_hash: str) -> str:
    suffix = f"-{pod_hash}"
    return deployment.metadata.name[: NAME_CHARACTERS_MAX - len(suffix)] + suffix


def split_sets(deployment: Deployment, owned: Sequence[ReplicaSet]) -> Sets:
    """Split the ReplicaSets; if several have the current template, the oldest is the new one.

    Equal templates may spell a quantity differently, as in `1` and `1000m`. A ReplicaSet with the
    Deployment's spelling is preferred, because Pybernetes up to 0.3 created one for each spelling.

    Kubernetes: `FindNewReplicaSet`, `FindOldReplicaSets`.
    """
    template = without_hash(deployment.spec.template)
    ordered = sorted(owned, key=rollout.by_creation)
    equal = [rs for rs in ordered if equal_ignoring_hash(rs.spec.template, template)]
    same_spelling = [rs for rs in equal if without_hash(rs.spec.template) == template]
    new = next(iter(same_spelling or equal), None)
    return Sets(new=new, old=tuple(rs for rs in ordered if rs is not new))


def truncate_history(deployment: Deployment, old: Sequence[ReplicaSet]) -> Iterator[Action]:
    """Delete the oldest empty ReplicaSets beyond revisionHistoryLimit.

    Kubernetes: `cleanupDeployment`.
    """
    limit = deployment.spec.revision_history_limit
    if limit is None or limit == progress.UNLIMITED:
        return
    alive = [rs for rs in old if rs.metadata.deletion_timestamp is None]
    surplus = len(alive) - limit
    for rs in sorted(alive, key=revisions.of)[: max(0, surplus)]:
        is_empty = rs.status.replicas == 0 and rollout.replicas(rs) == 0
        is_status_current = rs.metadata.generation <= rs.status.observed_generation
        if is_empty and is_status_current:
            yield Delete(rs, is_versioned=True)


def _create_new_set(
    deployment: Deployment, sets: Sets
) -> Generator[Action, None, tuple[Sets, progress.ConditionUpdate]]:
    """Create the ReplicaSet for the current template. Kubernetes: `getNewReplicaSet`."""
    pod_hash = template_hash(deployment.spec.template, deployment.status.collision_count)
    name = _replica_set_name(deployment, pod_hash)
    template = deployment.spec.template
    labels = with_hash_label(template.metadata.labels, pod_hash)
    selector = deployment.spec.selector or LabelSelector()
    size = rollout.new_size(deployment, sets.all, current=0)
    annotations = revisions.annotations(deployment, new=None, old=sets.old)
    new_set = ReplicaSet(
        metadata=ObjectMeta(
            name=name,
            namespace=deployment.metadata.namespace,
            labels=labels,
            annotations={**annotations, **rollout.size_annotations(deployment)},
        ),
        spec=ReplicaSetSpec(
            replicas=size,
            min_ready_seconds=deployment.spec.min_ready_seconds,
            selector=msgspec.structs.replace(
                selector, match_labels=with_hash_label(selector.match_labels, pod_hash)
            ),
            template=PodTemplateSpec(
                metadata=msgspec.structs.replace(template.metadata, labels=labels),
                spec=template.spec,
            ),
        ),
    )
    tree = tree_of(new_set)
    tree["metadata"]["ownerReferences"] = [controller_reference(deployment)]
    events = _scaling_events(deployment, "up", "{name}", old_size=0, new_size=size)
    events = replace(
        events,
        reason=events.reason if size else "",
        reason_failed=progress.CREATE_ERROR,
        message_failed=_create_error_message(name, "{error}"),
    )
    yield Create(ReplicaSet, tree, events)
    return Sets(new=new_set, old=sets.old), progress.created_update(name)


def _create_error_message(name: str, error: str) -> str:
    return f'Failed to create new replica set "{name}": {error}'


def _sync_new_set(deployment: Deployment, sets: Sets) -> Generator[Action, None, bool]:
    """Sync the new ReplicaSet's annotations and minReadySeconds; return whether it changed.

    Kubernetes: `getAllReplicaSetsAndSyncRevision`, `getNewReplicaSet`.
    """
    new = sets.new
    if new is None:
        return False
    patch: Json = {}
    annotations = revisions.annotations(deployment, new, sets.old)
    if annotations:
        patch["metadata"] = {"annotations": annotations}
    if new.spec.min_ready_seconds != deployment.spec.min_ready_seconds:
        patch["spec"] = {"minReadySeconds": deployment.spec.min_ready_seconds}
    if patch:
        yield Patch(new, patch)
    return bool(patch)


def _has_replicas_changed(deployment: Deployment, sets: Sets) -> bool:
    """Whether spec.replicas changed since the ReplicaSets were last scaled.

    With the Recreate strategy, this is False while several ReplicaSets are active, because the old
    ones must be scaled down first.

    Kubernetes: `isScalingEvent`.
    """
    desired = rollout.replicas(deployment)
    active = [rs for rs in sets.all if rollout.replicas(rs) > 0]
    if len(active) > 1 and not rollout.is_rolling(deployment):
        return False
    last_desired_counts = (rollout.int_annotation(rs, well_known.DESIRED_REPLICAS) for rs in active)
    return any(count is not None and count != desired for count in last_desired_counts)


def _apply_replicas_change(deployment: Deployment, sets: Sets) -> Iterator[Action]:
    """Apply a change of spec.replicas without advancing the rollout.

    Kubernetes: `sync`, `scale`.
    """
    active = [rs for rs in sets.all if rollout.replicas(rs) > 0]
    desired = rollout.replicas(deployment)
    if len(active) <= 1:
        latest = _active_or_latest(sets, active)
        if latest is not None:
            yield from _set_size(deployment, latest, desired)
    elif rollout.is_saturated(deployment, sets.new):
        yield from _scale_to_zero(deployment, sets.old)
    elif rollout.is_rolling(deployment):
        sizes = rollout.proportional_sizes(deployment, sets.all)
        for rs in active:
            yield from _set_size(deployment, rs, sizes[rs.metadata.name])


def _active_or_latest(sets: Sets, active: Sequence[ReplicaSet]) -> ReplicaSet | None:
    """Return the ReplicaSet to scale if at most one is active. Kubernetes: `FindActiveOrLatest`."""
    if active:
        return active[0]
    if sets.new is not None:
        return sets.new
    return sets.old[-1] if sets.old else None


def _may_create_new(observed: Observed, sets: Sets) -> bool:
    """Whether the new ReplicaSet may be created: with Recreate, only once no old pod is left."""
    return rollout.is_rolling(observed.owner) or (
        rollout.total_replicas(sets.old) == 0 and not _has_old_pods(observed, sets)
    )


def _roll_out(observed: Observed, sets: Sets) -> Iterator[Action]:
    """Take the next step of the Deployment's strategy."""
    if rollout.is_rolling(observed.owner):
        yield from _roll_out_gradually(observed.owner, sets)
    else:
        yield from _recreate(observed, sets)


def _roll_out_gradually(deployment: Deployment, sets: Sets) -> Iterator[Action]:
    """Scale the new ReplicaSet up, or else the old ones down. Kubernetes: `rolloutRolling`."""
    if sets.new is None:
        return
    has_scaled = yield from _scale_new_set(deployment, sets.all, sets.new)
    if not has_scaled:
        has_scaled = yield from _scale_down_old(deployment, sets.old, sets.new)
    if not has_scaled and progress.is_complete(deployment, deployment.status):
        yield from truncate_history(deployment, sets.old)


def _scale_new_set(
    deployment: Deployment, all_sets: Sequence[ReplicaSet], new: ReplicaSet
) -> Generator[Action, None, bool]:
    """Scale the new ReplicaSet towards spec.replicas within maxSurge; return whether it changed.

    Kubernetes: `reconcileNewReplicaSet`.
    """
    size = rollout.replicas(new)
    next_size = min(rollout.new_size(deployment, all_sets, size), rollout.replicas(deployment))
    if next_size == size:
        return False
    yield from _set_size(deployment, new, next_size)
    return True


def _scale_down_old(
    deployment: Deployment, old: Sequence[ReplicaSet], new: ReplicaSet
) -> Generator[Action, None, bool]:
    """Scale the old ReplicaSets down within maxUnavailable; return whether any changed.

    Kubernetes: `reconcileOldReplicaSets`.
    """
    sizes = rollout.shrunk_old_sizes(deployment, old, new)
    for rs in old:
        if rs.metadata.name in sizes:
            yield from _set_size(deployment, rs, sizes[rs.metadata.name])
    return bool(sizes)


def _recreate(observed: Observed, sets: Sets) -> Iterator[Action]:
    """Scale the old ReplicaSets to zero, and the new one up once their pods are gone.

    Kubernetes: `rolloutRecreate`, `scaleUpNewReplicaSetForRecreate`.
    """
    deployment = observed.owner
    has_scaled = yield from _scale_to_zero(deployment, sets.old)
    if has_scaled or sets.new is None or _has_old_pods(observed, sets):
        return
    if rollout.replicas(sets.new) != rollout.replicas(deployment):
        yield from _set_size(deployment, sets.new, rollout.replicas(deployment))
    elif progress.is_complete(deployment, deployment.status):
        yield from truncate_history(deployment, sets.old)


def _scale_to_zero(
    deployment: Deployment, old: Sequence[ReplicaSet]
) -> Generator[Action, None, bool]:
    """Scale the old ReplicaSets to zero; return whether any had replicas.

    Kubernetes: `scaleDownOldReplicaSetsForRecreate`.
    """
    active = [rs for rs in old if rollout.replicas(rs) > 0]
    for rs in active:
        yield from _set_size(deployment, rs, 0)
    return bool(active)


def _has_old_pods(observed: Observed, sets: Sets) -> bool:
    """Whether a pod of an old ReplicaSet may still be running. Kubernetes: `oldPodsRunning`."""
    if any(rs.status.replicas > 0 for rs in sets.old):
        return True
    new_uid = sets.new.metadata.uid if sets.new else ""

    def is_old(pod: Pod) -> bool:
        return all(ref.uid != new_uid for ref in pod.metadata.owner_references)

    return any(not pods.is_terminal(pod) and is_old(pod) for pod in observed.pods)


def _set_size(deployment: Deployment, rs: ReplicaSet, new_size: int) -> Iterator[Action]:
    """Scale one ReplicaSet, and update its desired-replicas and max-replicas annotations.

    Kubernetes: `scaleReplicaSet`.
    """
    old_size = rollout.replicas(rs)
    annotations = rollout.size_annotations(deployment)
    if old_size == new_size and annotations.items() <= rs.metadata.annotations.items():
        return
    patch: Json = {"metadata": {"annotations": annotations}, "spec": {"replicas": new_size}}
    events = None
    if old_size != new_size:
        direction = "up" if new_size > old_size else "down"
        events = _scaling_events(deployment, direction, rs.metadata.name, old_size, new_size)
    yield Patch(rs, patch, events=events)


def _write_status(
    observed: Observed, sets: Sets, progressing_update: progress.ConditionUpdate | None
) -> Iterator[Action]:
    """Update the Deployment's status and revision; requeue for the progress deadline.

    Kubernetes: `syncDeploymentStatus`, `syncStatusOnly`.
    """
    deployment = observed.owner
    status = progress.compute_status(
        deployment, sets.all, sets.new, progressing_update, observed.now
    )
    if status != deployment.status:
        yield progress.status_patch(deployment, status)
    elif (when := progress.deadline(deployment)) is not None:
        yield RecheckAt(when)
    if sets.new is not None and _has_other_revision(deployment, sets.new):
        annotations = {well_known.REVISION: sets.new.metadata.annotations[well_known.REVISION]}
        tree = {"metadata": {"annotations": annotations}}
        # A write through the status subresource does not bump the generation.
        yield Patch(deployment, tree, subresource="status", is_versioned=False)


def _has_other_revision(deployment: Deployment, new: ReplicaSet) -> bool:
    revision = new.metadata.annotations.get(well_known.REVISION)
    return bool(revision) and revision != deployment.metadata.annotations.get(well_known.REVISION)


def _scaling_events(
    deployment: Deployment, direction: str, name: str, old_size: int, new_size: int
) -> WriteEvents:
    text = f"Scaled {direction} replica set {name} from {old_size} to {new_size}"
    return WriteEvents(deployment, "ScalingReplicaSet", text)


def _selects_everything(selector: LabelSelector | None) -> bool:
    return selector is None or not (selector.match_labels or selector.match_expressions)
