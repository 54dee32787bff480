"""The PodDisruptionBudget (PDB) reconciler: computes how many disruptions are allowed now.

Source: Kubernetes pkg/controller/disruption/disruption.go.

Differs: if several PDBs select a pod, all of them are updated, not just one.
"""

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta
from typing import TypeAlias

from pybernetes.api.core_v1 import Pod
from pybernetes.api.meta_v1 import Condition
from pybernetes.api.policy_v1 import PodDisruptionBudget, PodDisruptionBudgetStatus
from pybernetes.machinery import conditions, intstr, timestamps
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

from .. import pods
from ..actions import Action, Patch, RecheckAt, RecordEvent, tree_of
from ..ownership import controller_of

DELETION_TIMEOUT = timedelta(minutes=2)
"""An evicted pod that is not deleted within this time counts again. Source: DeletionTimeout."""

STALE_AFTER = timedelta(minutes=2)
"""How long a pod that is not deleted keeps its DisruptionTarget condition."""

ALLOWED = "DisruptionAllowed"
TARGET = "DisruptionTarget"
_BY_KUBELET = "TerminationByKubelet"
_LONG_AGO = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one PDB's reconcile."""

    budget: PodDisruptionBudget
    pods: tuple[Pod, ...]
    """The pods that the PDB's selector matches."""
    scales: Mapping[str, int | str]
    """By the uid of each controller of these pods: its replica count, or the lookup error."""
    now: datetime


@dataclass(frozen=True, slots=True)
class Marked:
    """The inputs of the reconcile of a pod that has the DisruptionTarget condition."""

    pod: Pod
    now: datetime


Seen: TypeAlias = Observed | Marked


class _UnknownError(Exception):
    """The expected pod count cannot be determined."""


def reconcile(seen: Seen) -> Iterator[Action]:
    """Update a PDB's status, or reset a pod's stale DisruptionTarget condition."""
    if isinstance(seen, Marked):
        yield from _unmark(seen)
        return
    try:
        expected, desired = _wanted(seen)
    except _UnknownError as error:
        yield from _fail(seen, str(error))
        return
    going, overdue = _disrupted(seen)
    healthy = sum(
        pods.is_ready(pod)
        for pod in seen.pods
        if pod.metadata.deletion_timestamp is None and pod.metadata.name not in going
    )
    allowed = max(healthy - desired, 0) if expected else 0
    old, generation = seen.budget.status, seen.budget.metadata.generation
    status = PodDisruptionBudgetStatus(
        observed_generation=generation,
        disrupted_pods=going,
        disruptions_allowed=allowed,
        current_healthy=healthy,
        desired_healthy=desired,
        expected_pods=expected,
        conditions=_conditions(seen, allowed, generation),
    )
    if status != old:
        yield from _explain(seen, overdue)
        yield _report(seen.budget, status)
    if going:
        yield RecheckAt(min(going.values()) + DELETION_TIMEOUT)


def needs_scales(budget: PodDisruptionBudget) -> bool:
    """Whether the PDB needs its controllers' replica counts, not just the number of pods."""
    return budget.spec.max_unavailable is not None or isinstance(budget.spec.min_available, str)


def stale_at(pod: Pod) -> datetime | None:
    """Return when the pod's DisruptionTarget condition becomes stale; None if it never does.

    A condition set by the node agent never does, because termination may take long.
    """
    if pod.metadata.deletion_timestamp is not None or pods.is_terminal(pod):
        return None
    found = pods.condition(pod, TARGET)
    if found is None or found.status != "True" or found.reason == _BY_KUBELET:
        return None
    return (found.last_transition_time or _LONG_AGO) + STALE_AFTER


def _wanted(seen: Observed) -> tuple[int, int]:
    """Return the expected pod count and the desired healthy count."""
    spec = seen.budget.spec
    if not needs_scales(seen.budget):
        return len(seen.pods), int(spec.min_available or 0)
    expected = 0
    for uid in dict.fromkeys(ref.uid for pod in seen.pods if (ref := controller_of(pod.metadata))):
        scale = seen.scales[uid]
        if isinstance(scale, str):
            raise _UnknownError(scale)
        expected += scale
    if spec.max_unavailable is not None:
        spared = intstr.scaled(spec.max_unavailable, expected, round_up=True)
        return expected, max(expected - spared, 0)
    return expected, intstr.scaled(spec.min_available or 0, expected, round_up=True)


def _disrupted(seen: Observed) -> tuple[dict[str, datetime], list[Pod]]:
    """Return the evicted pods whose deletion is pending, and those whose deletion is overdue."""
    going: dict[str, datetime] = {}
    overdue: list[Pod] = []
    for pod in seen.pods:
        since = seen.budget.status.disrupted_pods.get(pod.metadata.name)
        if since is None or pod.metadata.deletion_timestamp is not None:
            continue
        if since + DELETION_TIMEOUT > seen.now:
            going[pod.metadata.name] = since
        else:
            overdue.append(pod)
    return going, overdue


def _conditions(
    seen: Observed, allowed: int, generation: int, failure: str = ""
) -> tuple[Condition, ...]:
    """Return the PDB's conditions with DisruptionAllowed updated."""
    reason = "SufficientPods" if allowed else "InsufficientPods"
    held = seen.budget.status.conditions
    old = next((found for found in held if found.type == ALLOWED), None)
    status = str(allowed > 0)
    since = old.last_transition_time if old is not None and old.status == status else seen.now
    new = Condition(
        type=ALLOWED,
        status=status,
        observed_generation=generation,
        last_transition_time=since,
        reason="SyncFailed" if failure else reason,
        message=failure,
    )
    if old is None:
        return (*held, new)
    return tuple(new if found is old else found for found in held)


def _fail(seen: Observed, failure: str) -> Iterator[Action]:
    """Allow no disruptions after a sync failure; the other counts keep their last values."""
    old = seen.budget.status
    said = _conditions(seen, 0, old.observed_generation, failure)
    if old.disruptions_allowed or said != old.conditions:
        text = f"Failed to calculate the number of expected pods: {failure}"
        yield RecordEvent(seen.budget, "Warning", "CalculateExpectedPodCountFailed", text)
        conditions = [_tree(found) for found in said]
        change = {"disruptionsAllowed": 0, "conditions": conditions}
        yield Patch(seen.budget, {"status": change}, subresource="status")


def _explain(seen: Observed, overdue: list[Pod]) -> Iterator[Action]:
    """Record Events for no matching pods, unmanaged pods and overdue deletions."""
    budget = seen.budget
    if not seen.pods:
        yield RecordEvent(budget, "Normal", "NoPods", "No matching pods found")
    alone = [pod.metadata.name for pod in seen.pods if controller_of(pod.metadata) is None]
    if alone and needs_scales(budget):
        text = (
            f"{len(alone)} of the selected pods have no controller and are not counted as expected"
            ' pods; to count them, set ".spec.minAvailable" to an integer'
        )
        yield RecordEvent(budget, "Warning", "UnmanagedPods", text)
    for pod in overdue:
        name = f"{budget.metadata.namespace}/{budget.metadata.name}"
        text = f"Pod was expected by PDB {name} to be deleted but it wasn't"
        yield RecordEvent(pod, "Warning", "NotDeleted", text)


def _report(budget: PodDisruptionBudget, status: PodDisruptionBudgetStatus) -> Patch:
    """Patch the whole status, with a resourceVersion precondition: evictions write it too."""
    named = {name: timestamps.format(since) for name, since in status.disrupted_pods.items()}
    left = dict.fromkeys(budget.status.disrupted_pods)
    change: Json = {
        "observedGeneration": status.observed_generation,
        "disruptedPods": {**left, **named},
        "disruptionsAllowed": status.disruptions_allowed,
        "currentHealthy": status.current_healthy,
        "desiredHealthy": status.desired_healthy,
        "expectedPods": status.expected_pods,
        "conditions": [_tree(found) for found in status.conditions],
    }
    return Patch(budget, {"status": change}, subresource="status")


def _tree(found: Condition) -> Json:
    return {"message": "", **tree_of(found)}


def _unmark(seen: Marked) -> Iterator[Action]:
    """Set a stale DisruptionTarget condition to False."""
    when = stale_at(seen.pod)
    if when is None:
        return
    if when > seen.now:
        yield RecheckAt(when)
        return
    held = [tree_of(found) for found in seen.pod.status.conditions]
    changed = conditions.put(held, TARGET, "False", now=seen.now)
    yield Patch(seen.pod, {"status": {"conditions": changed}}, subresource="status")
