"""The PodDisruptionBudget (PDB) reconciler: computes how many disruptions are allowed now.

Source: Kubernetes pkg/controller/disruption/disruption.go.

Differs: if several PDBs select a pod, all of them are updated, not just one.
"""

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta

from pybernetes.api.core_v1 import Pod
from pybernetes.api.meta_v1 import Condition
from pybernetes.api.policy_v1 import PodDisruptionBudget, PodDisruptionBudgetStatus
from pybernetes.machinery import conditions, intstr, timestamps
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from ..actions import Action, Patch, RecheckAt, RecordEvent, tree_of
from ..ownership import controller_of

DELETION_TIMEOUT = timedelta(minutes=2)
"""An evicted pod that is not deleted within this time can count as healthy again.

Source: DeletionTimeout.
"""

STALE_AFTER = timedelta(minutes=2)
"""How long a pod that is not deleted keeps its DisruptionTarget condition."""

RETRY_AFTER = timedelta(seconds=30)
"""The retry delay after a failed scale lookup; no event tells when it would succeed."""

DISRUPTION_ALLOWED = "DisruptionAllowed"
DISRUPTION_TARGET = "DisruptionTarget"
_BY_KUBELET = "TerminationByKubelet"
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one PDB's reconcile."""

    pdb: PodDisruptionBudget
    pods: tuple[Pod, ...]
    """The pods that the PDB's selector matches."""
    scales: Mapping[str, int | str]
    """By the uid of each workload of these pods: its replica count, or the lookup error.

    The workload of a Deployment's pod is the Deployment, not one of its ReplicaSets.
    """
    now: datetime


@dataclass(frozen=True, slots=True)
class DisruptedPod:
    """The inputs of the reconcile of a pod that has the DisruptionTarget condition."""

    pod: Pod
    now: datetime


type Observation = Observed | DisruptedPod


class _ScaleError(Exception):
    """The expected pod count cannot be determined."""


def reconcile(observed: Observation) -> Iterator[Action]:
    """Update a PDB's status, or reset a pod's stale DisruptionTarget condition.

    Kubernetes: `trySync`.
    """
    if isinstance(observed, DisruptedPod):
        yield from _reset_stale_condition(observed)
        return
    try:
        expected_count, desired_healthy = _expected_counts(observed)
    except _ScaleError as error:
        yield from _allow_no_disruptions(observed, str(error))
        return
    eviction_times, overdue = _disrupted_pods(observed)
    current_healthy = _count_healthy(observed, eviction_times)
    allowed = max(current_healthy - desired_healthy, 0) if expected_count else 0
    old = observed.pdb.status
    generation = observed.pdb.metadata.generation
    status = PodDisruptionBudgetStatus(
        observed_generation=generation,
        disrupted_pods=eviction_times,
        disruptions_allowed=allowed,
        current_healthy=current_healthy,
        desired_healthy=desired_healthy,
        expected_pods=expected_count,
        conditions=_conditions(observed, allowed, generation),
    )
    if status != old:
        yield from _warning_events(observed, overdue)
        yield _status_patch(observed.pdb, status)
    if eviction_times:
        yield RecheckAt(min(eviction_times.values()) + DELETION_TIMEOUT)


def needs_workload_replicas(pdb: PodDisruptionBudget) -> bool:
    """Whether the PDB needs its controllers' replica counts, not just the number of pods.

    It does with maxUnavailable, or with a minAvailable that is a percentage, and so a string.
    """
    return pdb.spec.max_unavailable is not None or isinstance(pdb.spec.min_available, str)


def stale_at(pod: Pod) -> datetime | None:
    """Return when the pod's DisruptionTarget condition becomes stale; None if it never does.

    A condition set by the node agent never does, because termination may take long.
    """
    if pod.metadata.deletion_timestamp is not None or pods.is_terminal(pod):
        return None
    condition = pods.condition(pod, DISRUPTION_TARGET)
    if condition is None or condition.status != "True" or condition.reason == _BY_KUBELET:
        return None
    return (condition.last_transition_time or _EPOCH) + STALE_AFTER


def _expected_counts(observed: Observed) -> tuple[int, int]:
    """Return the expected pod count and the desired healthy count.

    Kubernetes: `getExpectedPodCount`, `getExpectedScale`.
    """
    spec = observed.pdb.spec
    if not needs_workload_replicas(observed.pdb):
        return len(observed.pods), int(spec.min_available or 0)
    expected = 0
    for replicas_or_error in observed.scales.values():
        if isinstance(replicas_or_error, str):
            raise _ScaleError(replicas_or_error)
        expected += replicas_or_error
    if spec.max_unavailable is not None:
        max_unavailable = intstr.scaled(spec.max_unavailable, expected, round_up=True)
        return expected, max(expected - max_unavailable, 0)
    return expected, intstr.scaled(spec.min_available or 0, expected, round_up=True)


def _count_healthy(observed: Observed, eviction_times: Mapping[str, datetime]) -> int:
    """Count the ready pods that are neither deleted nor evicted. Kubernetes: `countHealthyPods`."""
    return sum(
        pods.is_ready(pod)
        for pod in observed.pods
        if pod.metadata.deletion_timestamp is None and pod.metadata.name not in eviction_times
    )


def _disrupted_pods(observed: Observed) -> tuple[dict[str, datetime], list[Pod]]:
    """Return the eviction times of pods that await deletion, by name, and the overdue pods.

    Kubernetes: `buildDisruptedPodMap`.
    """
    eviction_times: dict[str, datetime] = {}
    overdue: list[Pod] = []
    for pod in observed.pods:
        evicted_at = observed.pdb.status.disrupted_pods.get(pod.metadata.name)
        if evicted_at is None or pod.metadata.deletion_timestamp is not None:
            continue
        if evicted_at + DELETION_TIMEOUT > observed.now:
            eviction_times[pod.metadata.name] = evicted_at
        else:
            overdue.append(pod)
    return eviction_times, overdue


def _conditions(
    observed: Observed, allowed: int, generation: int, failure: str = ""
) -> tuple[Condition, ...]:
    """Return the PDB's conditions with DisruptionAllowed updated."""
    reason = "SufficientPods" if allowed else "InsufficientPods"
    existing = observed.pdb.status.conditions
    old = next((condition for condition in existing if condition.type == DISRUPTION_ALLOWED), None)
    status = "True" if allowed > 0 else "False"
    since = old.last_transition_time if old is not None and old.status == status else observed.now
    new = Condition(
        type=DISRUPTION_ALLOWED,
        status=status,
        observed_generation=generation,
        last_transition_time=since,
        reason="SyncFailed" if failure else reason,
        message=failure,
    )
    if old is None:
        return (*existing, new)
    return tuple(new if condition is old else condition for condition in existing)


def _allow_no_disruptions(observed: Observed, failure: str) -> Iterator[Action]:
    """Allow no disruptions after a sync failure; the other counts keep their last values.

    Kubernetes: `failSafe`.
    """
    old = observed.pdb.status
    updated = _conditions(observed, allowed=0, generation=old.observed_generation, failure=failure)
    if old.disruptions_allowed or updated != old.conditions:
        text = f"Failed to calculate the number of expected pods: {failure}"
        yield RecordEvent(observed.pdb, "Warning", "CalculateExpectedPodCountFailed", text)
        condition_trees = [_condition_tree(condition) for condition in updated]
        change = {"disruptionsAllowed": 0, "conditions": condition_trees}
        yield Patch(observed.pdb, {"status": change}, subresource="status")
    yield RecheckAt(observed.now + RETRY_AFTER)


def _warning_events(observed: Observed, overdue: list[Pod]) -> Iterator[Action]:
    """Record Events for no matching pods, unmanaged pods and overdue deletions."""
    pdb = observed.pdb
    if not observed.pods:
        yield RecordEvent(pdb, "Normal", "NoPods", "No matching pods found")
    unmanaged = [pod.metadata.name for pod in observed.pods if controller_of(pod.metadata) is None]
    if unmanaged and needs_workload_replicas(pdb):
        text = (
            f"{len(unmanaged)} of the selected pods have no controller and are not counted as"
            ' expected pods; to count them, set ".spec.minAvailable" to an integer'
        )
        yield RecordEvent(pdb, "Warning", "UnmanagedPods", text)
    for pod in overdue:
        name = f"{pdb.metadata.namespace}/{pdb.metadata.name}"
        text = f"Pod was expected by PDB {name} to be deleted but it wasn't"
        yield RecordEvent(pod, "Warning", "NotDeleted", text)


def _status_patch(pdb: PodDisruptionBudget, status: PodDisruptionBudgetStatus) -> Patch:
    """Patch the whole status, with a resourceVersion precondition: evictions write it too.

    Kubernetes: `updatePdbStatus`.
    """
    timestamps_by_pod = {
        name: timestamps.format(evicted_at) for name, evicted_at in status.disrupted_pods.items()
    }
    cleared = dict.fromkeys(pdb.status.disrupted_pods)
    change: Json = {
        "observedGeneration": status.observed_generation,
        "disruptedPods": {**cleared, **timestamps_by_pod},
        "disruptionsAllowed": status.disruptions_allowed,
        "currentHealthy": status.current_healthy,
        "desiredHealthy": status.desired_healthy,
        "expectedPods": status.expected_pods,
        "conditions": [_condition_tree(condition) for condition in status.conditions],
    }
    return Patch(pdb, {"status": change}, subresource="status")


def _condition_tree(condition: Condition) -> Json:
    """Return a condition as JSON, with its `message` even if that is empty."""
    return {"message": "", **tree_of(condition)}


def _reset_stale_condition(observed: DisruptedPod) -> Iterator[Action]:
    """Set a stale DisruptionTarget condition to False. Kubernetes: `syncStalePodDisruption`."""
    when = stale_at(observed.pod)
    if when is None:
        return
    if when > observed.now:
        yield RecheckAt(when)
        return
    existing = [tree_of(condition) for condition in observed.pod.status.conditions]
    changed = conditions.put(existing, DISRUPTION_TARGET, "False", now=observed.now)
    yield Patch(observed.pod, {"status": {"conditions": changed}}, subresource="status")


def is_irrelevant_update(old: Pod, new: Pod) -> bool:
    """Whether a pod update leaves all PDB counts unchanged."""
    return (
        pods.is_ready(old) == pods.is_ready(new)
        and old.metadata.labels == new.metadata.labels
        and (old.metadata.deletion_timestamp is None) == (new.metadata.deletion_timestamp is None)
        and controller_of(old.metadata) == controller_of(new.metadata)
    )
