"""The pod garbage collector (PodGC): deletes pods that nothing else will remove.

Source: Kubernetes pkg/controller/podgc/gc_controller.go.
"""

from collections.abc import Iterator
from datetime import datetime, timedelta

from pybernetes.api.core_v1 import Node, Pod, PodStatus
from pybernetes.machinery.conditions import is_ready
from pybernetes.machinery.resource import Json
from pybernetes.machinery.well_known import OUT_OF_SERVICE
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from ..actions import Action, Batch, Delete, Patch, RecheckAt, tree_of
from .disruption import conditions_with_disruption_target

TERMINATED_MAX = 12_500
"""The most terminated pods kept in the cluster. Source: --terminated-pod-gc-threshold."""

QUARANTINE = timedelta(seconds=40)
"""How long a node must be missing before its pods are deleted. Source: quarantineTime."""

BURST = 500
"""The most deletions in one reconcile."""


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one pod's reconcile."""

    pod: Pod
    node: Node | None
    """The pod's node, if it has one and that exists."""
    node_missing_since: datetime | None
    """When the pod's node was first found missing; None if it exists or the pod is unscheduled."""
    now: datetime


@dataclass(frozen=True, slots=True)
class TerminatedPods:
    """The inputs of one reconcile of all terminated pods."""

    pods: tuple[Pod, ...]
    threshold: int = TERMINATED_MAX


type Observation = Observed | TerminatedPods


def reconcile(observed: Observation) -> Iterator[Action]:
    """Delete an orphaned or stuck pod, or the oldest terminated pods above the threshold.

    Kubernetes: `gc`.
    """
    if isinstance(observed, TerminatedPods):
        yield from _delete_surplus(observed)
    elif observed.node_missing_since is not None:
        yield from _delete_orphan(observed, observed.node_missing_since)
    elif observed.pod.metadata.deletion_timestamp is not None:
        yield from _delete_if_stuck(observed)


def _delete_if_stuck(observed: Observed) -> Iterator[Action]:
    """Force-delete a terminating pod whose deletion no node agent will complete.

    Kubernetes: `gcTerminating`, `gcUnscheduledTerminating`.
    """
    is_unscheduled = not observed.pod.spec.node_name
    if is_unscheduled or (observed.node is not None and is_out_of_service(observed.node)):
        yield from _force_delete(observed.pod, extra_status={})


def is_out_of_service(node: Node) -> bool:
    """Whether a node is not ready and has the out-of-service taint."""
    return not is_ready(node) and any(taint.key == OUT_OF_SERVICE for taint in node.spec.taints)


def _delete_orphan(observed: Observed, since: datetime) -> Iterator[Action]:
    """Force-delete a pod once its node has been missing for the quarantine.

    Kubernetes: `gcOrphaned`.
    """
    if observed.now < since + QUARANTINE:
        yield RecheckAt(since + QUARANTINE)
        return
    message = "PodGC: node no longer exists"
    updated = conditions_with_disruption_target(
        observed.pod, "DeletionByPodGC", message, observed.now
    )
    yield from _force_delete(observed.pod, {"conditions": updated})


def _force_delete(pod: Pod, extra_status: Json) -> Iterator[Action]:
    """Set the pod's phase to Failed, and force-delete it.

    A controller that has a finalizer on the pod learns from the phase that the pod has ended.

    Kubernetes: `markFailedAndDeletePodWithCondition`.
    """
    if not pods.is_terminal(pod):
        failed = PodStatus(phase="Failed", observed_generation=pod.metadata.generation)
        yield Patch(pod, {"status": {**tree_of(failed), **extra_status}}, subresource="status")
    yield Delete(pod, grace_period_s=0)


def _delete_surplus(observed: TerminatedPods) -> Iterator[Action]:
    """Delete the terminated pods above the threshold. Kubernetes: `gcTerminated`."""
    surplus = len(observed.pods) - observed.threshold
    if surplus > 0:
        oldest = sorted(observed.pods, key=_rank)[: min(surplus, BURST)]
        yield Batch(tuple(Delete(pod, grace_period_s=0) for pod in oldest))


def _rank(pod: Pod) -> tuple[bool, float, str, str]:
    """Return a key that sorts evicted pods first, then the oldest."""
    is_evicted = pod.status.phase == "Failed" and pod.status.reason == "Evicted"
    created = pod.metadata.creation_timestamp
    created_s = created.timestamp() if created else 0.0
    return (not is_evicted, created_s, pod.metadata.namespace, pod.metadata.name)
