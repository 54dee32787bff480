"""The DaemonSet reconciler: keeps one pod on every eligible node as nodes join and leave.

Each reconcile stores the template as a ControllerRevision, claims the pods, updates the status and
syncs each node. When no node needs a change, it replaces old pods within the update strategy's
limits.

Source: Kubernetes pkg/controller/daemon (daemon_controller.go, update.go).
"""

from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime

from pybernetes.api.apps_v1 import ControllerRevision, DaemonSet
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.contracts import auto_rollback
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from ..actions import (
    Action,
    Batch,
    Create,
    Delete,
    Patch,
    RecheckAt,
    RecordEvent,
    pod_create_events,
    pod_delete_events,
)
from ..ownership import claim
from . import daemonset_rollout, history
from .daemonset_nodes import Fit, NodeRequirements, PodFactory, generation_of, target_node
from .daemonset_rollout import Daemons, Step

BURST = 250
"""The most creates, and the most deletes, in one reconcile. Source: BurstReplicas."""

_MIN_TIME = datetime.min.replace(tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    owner: DaemonSet
    nodes: tuple[Node, ...]
    """All nodes."""
    pods: tuple[Pod, ...]
    """Owned pods, and orphans in the namespace whose labels may match."""
    revisions: tuple[ControllerRevision, ...]
    """Owned ControllerRevisions, and orphans whose labels may match."""
    colliding_revision: ControllerRevision | None
    """An existing ControllerRevision with the name that a new one for this template would get."""
    replaceable: Mapping[str, datetime]
    """For each failed pod, by uid, when it may be replaced."""
    now: datetime


def reconcile(observed: Observed) -> Iterator[Action]:
    """Take one step towards a pod of the current template on every eligible node.

    Kubernetes: `syncDaemonSet`, `updateDaemonSet`.
    """
    owner = observed.owner
    if owner.metadata.deletion_timestamp is not None:
        return
    selector = owner.spec.selector
    if selector is None or not (selector.match_labels or selector.match_expressions):
        text = "This daemon set is selecting all pods. A non-empty selector is required."
        yield RecordEvent(owner, "Warning", "SelectingAll", text)
        return
    revisions = yield from claim(owner, selector, observed.revisions)
    owned_pods = yield from claim(owner, selector, observed.pods)
    current_revisions: list[ControllerRevision] = []
    old_revisions: list[ControllerRevision] = []
    for revision in history.in_order(revisions):
        if history.template_of(revision) == owner.spec.template:
            current_revisions.append(revision)
        else:
            old_revisions.append(revision)
    revision_hash = yield from _sync_current_revision(
        observed, current_revisions, history.next_number(old_revisions), owned_pods
    )
    if revision_hash is None:
        return
    daemons = _group_by_node(observed, revision_hash, owned_pods)
    yield from write_status(daemons)
    step = yield from _plan_nodes(observed, daemons)
    if not (step.pods_to_delete or step.nodes_needing_pod):
        step = daemonset_rollout.next_step(daemons)
    yield from _step_actions(daemons, step)
    yield from _truncate_history(old_revisions, owner.spec.revision_history_limit, owned_pods)


def _sync_current_revision(
    observed: Observed,
    matching: Sequence[ControllerRevision],
    next_number: int,
    owned: Sequence[Pod],
) -> Generator[Action, None, str | None]:
    """Find or create the template's ControllerRevision, and give it the highest revision number.

    `matching` are the revisions with the current template, oldest first. Return the hash of the
    current revision; None on a name collision.

    Kubernetes: `constructHistory`.
    """
    owner = observed.owner
    if not matching:
        if observed.colliding_revision is not None:
            count = (owner.status.collision_count or 0) + 1
            yield Patch(owner, {"status": {"collisionCount": count}}, subresource="status")
            return None
        yield history.create_revision(owner, next_number)
        return history.hash_of(owner)
    *duplicates, current = matching
    revision_hash = _stored_hash(current)
    if current.revision < next_number:
        yield Patch(current, {"revision": next_number})
    yield from _delete_duplicate_revisions(duplicates, revision_hash, owned)
    return revision_hash


def _delete_duplicate_revisions(
    duplicates: Sequence[ControllerRevision], kept_hash: str, owned: Sequence[Pod]
) -> Iterator[Action]:
    """Relabel the pods of each duplicate, then delete it. Kubernetes: `dedupCurHistories`."""
    for duplicate in duplicates:
        for pod in owned:
            if pod.metadata.labels.get(history.POD_HASH) == _stored_hash(duplicate):
                labels = {history.POD_HASH: kept_hash}
                yield Patch(pod, {"metadata": {"labels": labels}}, is_versioned=False)
        yield Delete(duplicate)


def _group_by_node(observed: Observed, revision_hash: str, owned: Iterable[Pod]) -> Daemons:
    """Group the pods by node, and find which nodes are eligible.

    Kubernetes: `getNodesToDaemonPods`.
    """
    requirements = NodeRequirements(observed.owner)
    fits = {node.metadata.name: requirements.of(node) for node in observed.nodes}
    by_node: dict[str, list[Pod]] = {}
    for pod in sorted(owned, key=_oldest_first):
        is_gone = pods.is_terminal(pod) and pod.metadata.deletion_timestamp is not None
        if not is_gone and (name := target_node(pod)) is not None:
            by_node.setdefault(name, []).append(pod)
    return Daemons(
        owner=observed.owner,
        revision_hash=revision_hash,
        generation=generation_of(observed.owner),
        fits=fits,
        pods_by_node=by_node,
        now=observed.now,
    )


def write_status(daemons: Daemons) -> Iterator[Action]:
    """Update the DaemonSet's status, in which each node counts by its oldest pod.

    Kubernetes: `updateDaemonSetStatus`, `storeDaemonSetStatus`.
    """
    owner = daemons.owner
    status = daemons.owner.status
    eligible_nodes = {name for name, fit in daemons.fits.items() if fit is Fit.ELIGIBLE}
    oldest_pods = [
        node_pods[0] for name, node_pods in daemons.pods_by_node.items() if name in eligible_nodes
    ]
    available_times = [
        when
        for pod in oldest_pods
        if (when := pods.available_at(pod, owner.spec.min_ready_seconds)) is not None
    ]
    available = sum(when <= daemons.now for when in available_times)
    misscheduled = sum(
        name in daemons.fits and name not in eligible_nodes for name in daemons.pods_by_node
    )
    if auto_rollback.is_rejected(status.conditions):
        updated = 0  # automatic rollback has rejected the spec's template, so no pod will get it
    else:
        updated = sum(map(daemons.is_current, oldest_pods))
    stored_and_new = {
        "currentNumberScheduled": (status.current_number_scheduled, len(oldest_pods)),
        "numberMisscheduled": (status.number_misscheduled, misscheduled),
        "desiredNumberScheduled": (status.desired_number_scheduled, len(eligible_nodes)),
        "numberReady": (status.number_ready, len(available_times)),
        "updatedNumberScheduled": (status.updated_number_scheduled, updated),
        "numberAvailable": (status.number_available, available),
        "numberUnavailable": (status.number_unavailable, len(eligible_nodes) - available),
        "observedGeneration": (status.observed_generation, owner.metadata.generation),
    }
    if any(stored != new for stored, new in stored_and_new.values()):
        tree: Json = {name: new for name, (_, new) in stored_and_new.items()}
        yield Patch(owner, {"status": tree}, subresource="status", is_versioned=False)
    yield from _recheck_availability(daemons)


def _recheck_availability(daemons: Daemons) -> Iterator[Action]:
    """Requeue for when the next pod becomes available; with maxSurge it may not be the oldest."""
    pending = [
        when
        for node_pods in daemons.pods_by_node.values()
        for pod in node_pods
        if (when := pods.available_at(pod, daemons.owner.spec.min_ready_seconds)) is not None
        and when > daemons.now
    ]
    if pending:
        yield RecheckAt(min(pending))


def _plan_nodes(observed: Observed, daemons: Daemons) -> Generator[Action, None, Step]:
    """Return the pods to create and to delete so that each node has the right pods.

    Kubernetes: `manage`, `podsShouldBeOnNode`.
    """
    pods_to_delete: list[Pod] = []
    nodes_needing_pod: list[str] = []
    # A percentage is rounded up, so any maxSurge above zero gives at least 1 for a single node.
    allows_surge = daemonset_rollout.max_surge(daemons.owner, desired=1) > 0
    for node_name, fit in daemons.fits.items():
        node_pods = daemons.pods_by_node.get(node_name, ())
        undeleted = [pod for pod in node_pods if pod.metadata.deletion_timestamp is None]
        if fit is Fit.EXCLUDED:
            pods_to_delete += undeleted
            continue
        terminated = [pod for pod in undeleted if pods.is_terminal(pod)]
        pods_to_delete += yield from _replaceable_pods(observed, node_name, terminated)
        running = [pod for pod in undeleted if not pods.is_terminal(pod)]
        # With maxSurge, a new pod need not wait for one that is being deleted.
        blocking_pods = running if allows_surge and not terminated else node_pods
        if fit is Fit.ELIGIBLE and not blocking_pods:
            nodes_needing_pod.append(node_name)
        if allows_surge:
            pods_to_delete += _surplus_pods(daemons, running)
        else:
            pods_to_delete += running[1:]  # only the oldest stays
    pods_to_delete += _unscheduled_pods_without_node(daemons)
    return Step(pods_to_delete, nodes_needing_pod)


def _unscheduled_pods_without_node(daemons: Daemons) -> Iterator[Pod]:
    """Yield the pods that wait for a missing node. Kubernetes: `getUnscheduledPodsWithoutNode`."""
    for name, node_pods in daemons.pods_by_node.items():
        if name not in daemons.fits:
            yield from (pod for pod in node_pods if not pod.spec.node_name)


def _replaceable_pods(
    observed: Observed, node: str, terminated: Iterable[Pod]
) -> Generator[Action, None, Sequence[Pod]]:
    """Return the terminated pods that may be replaced now, and record Events for them."""
    replaceable = []
    for pod in terminated:
        name = f"{pod.metadata.namespace}/{pod.metadata.name}"
        replaceable_at = observed.replaceable.get(pod.metadata.uid, observed.now)
        if pod.status.phase == "Succeeded":
            text = f"Found succeeded daemon pod {name} on node {node}, will try to delete it"
            yield RecordEvent(observed.owner, "Normal", "SucceededDaemonPod", text)
        elif replaceable_at > observed.now:
            yield RecheckAt(replaceable_at)
            continue
        else:
            text = f"Found failed daemon pod {name} on node {node}, will try to kill it"
            yield RecordEvent(observed.owner, "Warning", "FailedDaemonPod", text)
        replaceable.append(pod)
    return replaceable


def _surplus_pods(daemons: Daemons, running: Sequence[Pod]) -> Iterator[Pod]:
    """Yield a node's surplus pods with maxSurge: duplicates, and an old pod that is replaced."""
    new = [pod for pod in running if daemons.is_current(pod)]
    old = [pod for pod in running if not daemons.is_current(pod)]
    yield from new[1:]
    yield from old[1:]
    if new and old and (not pods.is_ready(old[0]) or daemons.is_available(new[0])):
        yield old[0]


def _step_actions(daemons: Daemons, step: Step) -> Iterator[Action]:
    """Delete, then create, so that a rejected create does not block the deletes.

    Kubernetes: `syncNodes`.
    """
    owner = daemons.owner
    if step.pods_to_delete:
        events = pod_delete_events(owner)
        yield Batch(tuple(Delete(pod, events=events) for pod in step.pods_to_delete[:BURST]))
    if step.nodes_needing_pod:
        events = pod_create_events(owner)
        factory = PodFactory(owner, daemons.revision_hash)
        nodes = step.nodes_needing_pod[:BURST]
        yield Batch(tuple(Create(Pod, factory.pod(node), events) for node in nodes))


def _truncate_history(
    old: Sequence[ControllerRevision], limit: int | None, owned: Iterable[Pod]
) -> Iterator[Action]:
    """Delete the oldest unused ControllerRevisions beyond revisionHistoryLimit.

    Kubernetes: `cleanupHistory`.
    """
    if limit is None or len(old) <= limit:
        return
    in_use = {pod.metadata.labels.get(history.POD_HASH) for pod in owned}
    unused = [revision for revision in old if _stored_hash(revision) not in in_use]
    for revision in unused[: len(old) - limit]:
        yield Delete(revision)


def _stored_hash(revision: ControllerRevision) -> str:
    return revision.metadata.labels.get(history.POD_HASH, revision.metadata.name)


def _oldest_first(pod: Pod) -> tuple[bool, datetime, str]:
    """Return the sort key that puts scheduled pods first, and then older before newer ones."""
    meta = pod.metadata
    return (not pod.spec.node_name, meta.creation_timestamp or _MIN_TIME, meta.name)
