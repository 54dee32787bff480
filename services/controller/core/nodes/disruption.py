"""The DisruptionTarget condition, set on a pod that the control plane terminates.

A Job's podFailurePolicy uses it to distinguish disruptions from application failures.

Source: Kubernetes pkg/api/v1/pod/util.go (UpdatePodCondition), pkg/controller/podgc, tainteviction.
"""

from collections.abc import Iterator
from datetime import datetime

from pybernetes.api.core_v1 import Pod, PodCondition
from pybernetes.machinery.resource import Json

from .. import pods
from ..actions import Patch, tree_of

TYPE = "DisruptionTarget"


def is_disruption_target(pod: Pod) -> bool:
    existing = pods.condition(pod, TYPE)
    return existing is not None and existing.status == "True"


def set_disruption_target(pod: Pod, reason: str, message: str, now: datetime) -> Iterator[Patch]:
    """Yield a patch that sets DisruptionTarget, unless the pod has it with this reason and
    message.
    """
    existing = pods.condition(pod, TYPE)
    desired = ("True", reason, message)
    if existing is None or (existing.status, existing.reason, existing.message) != desired:
        status: Json = {"conditions": conditions_with_disruption_target(pod, reason, message, now)}
        yield Patch(pod, {"status": status}, subresource="status")


def conditions_with_disruption_target(
    pod: Pod, reason: str, message: str, now: datetime
) -> list[Json]:
    """Return the pod's conditions with DisruptionTarget set."""
    existing = pods.condition(pod, TYPE)
    since = (
        existing.last_transition_time
        if existing is not None and existing.status == "True"
        else None
    )
    condition = PodCondition(
        type=TYPE,
        observed_generation=pod.metadata.generation,
        status="True",
        last_transition_time=since or now.replace(microsecond=0),
        reason=reason,
        message=message,
    )
    others = (entry for entry in pod.status.conditions if entry.type != TYPE)
    return [tree_of(entry) for entry in (*others, condition)]
