"""The events for a pod's back-offs and its exceeded deadline. Pure.

They follow from a plan's `waiting` and `ending`. Steps such as starting a container emit their own
events.
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import Pod, PodSpec
from pybernetes.primitives.dataclass import dataclass

from .admission import is_terminal
from .plan import Plan
from .restarts import PULL_BACKOFF, format_pull_backoff
from .stop_order import DEADLINE_EXCEEDED


@dataclass(frozen=True, slots=True)
class PodEvent:
    """An event of a pod, or of one of its containers."""

    container: str
    """The container's name; empty for an event of the pod itself."""
    type: str
    reason: str
    message: str


def events_of(pod: Pod, plan: Plan) -> Iterator[PodEvent]:
    """Yield events for new waiting reasons and for the pod's failure.

    `pod` has the last reported status; reasons already in it produce no event.
    """
    meta = pod.metadata
    status = pod.status
    statuses = (*status.init_container_statuses, *status.container_statuses)
    reported = {
        container.name: container.state.waiting.reason
        for container in statuses
        if container.state.waiting
    }
    for name, waiting in plan.waiting.items():
        reason = waiting.reason
        if reported.get(name) == reason:
            continue
        if reason == "CrashLoopBackOff":
            pod_ref = f"{meta.name}_{meta.namespace}({meta.uid})"
            text = f"Back-off restarting failed container {name} in pod {pod_ref}"
            yield PodEvent(name, "Warning", "BackOff", text)
        elif reason == "InvalidImageName":
            yield PodEvent(name, "Warning", "Failed", f"Error: {reason}")
        elif reason == PULL_BACKOFF:
            yield PodEvent(name, "Normal", "BackOff", format_pull_backoff(waiting.image))
            yield PodEvent(name, "Warning", "Failed", f"Error: {PULL_BACKOFF}")
    if plan.ending == DEADLINE_EXCEEDED and not is_terminal(pod):
        yield PodEvent("", "Normal", plan.ending.reason, plan.ending.message)


def field_path_of(spec: PodSpec, name: str) -> str:
    """Return a container's path for events, such as `spec.containers{web}`; "" if it is absent."""
    names_by_field = {
        "initContainers": [container.name for container in spec.init_containers],
        "containers": [container.name for container in spec.containers],
        "ephemeralContainers": [container.name for container in spec.ephemeral_containers],
    }
    fields = [field for field, names in names_by_field.items() if name in names]
    return "".join(f"spec.{field}{{{name}}}" for field in fields)
