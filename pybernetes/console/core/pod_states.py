"""A pod's status (kubectl's STATUS column) and its state (its colour in the web console).

Neither depends on the time, so totals need to be updated only when a pod changes.

Source of `status`: Kubernetes pkg/printers/internalversion/printers.go, printPod.
"""

from datetime import timedelta
from typing import Final, Literal

from pybernetes.api.core_v1 import ContainerStateTerminated, Pod, PodCondition
from pybernetes.rules.pod_resources import is_sidecar

State = Literal["ok", "busy", "idle", "warning", "error"]
"""How an object is doing. `busy` is starting or rolling out; `idle` is finished or turned off."""

WORST_FIRST: Final[tuple[State, ...]] = ("error", "warning", "busy", "ok", "idle")
RANK: Final = {name: index for index, name in enumerate(WORST_FIRST)}
"""A sort key for states: the worst has the lowest rank."""

STARTUP_SKEW: Final = timedelta(seconds=1)
"""Timestamps are in whole seconds, so those of one pod start can differ by this much."""

_NORMAL_WAITING_REASONS: Final = frozenset({"", "ContainerCreating", "PodInitializing"})


def state(pod: Pod) -> State:
    """Return a pod's state. A pod that has never been ready is busy until something fails."""
    phase = pod.status.phase
    if phase == "Succeeded" or pod.metadata.deletion_timestamp is not None:
        return "idle"
    if phase == "Failed":
        return "error"
    ready = _condition(pod, "Ready")
    if ready is not None and ready.status == "True":
        return "ok"
    containers = pod.status.init_container_statuses + pod.status.container_statuses
    for container in containers:
        waiting = container.state.waiting
        terminated = container.state.terminated
        if (waiting and waiting.reason not in _NORMAL_WAITING_REASONS) or (
            terminated and terminated.exit_code
        ):
            return "error"
    scheduled = _condition(pod, "PodScheduled")
    is_unschedulable = scheduled is not None and scheduled.reason == "Unschedulable"
    if (
        is_unschedulable
        or any(container.restart_count for container in containers)
        or _was_ready(pod, ready)
    ):
        return "warning"
    return "busy"


def status(pod: Pod) -> str:
    """Return what `kubectl get pods` shows as STATUS."""
    if pod.metadata.deletion_timestamp is not None:
        if pod.status.reason == "NodeLost":
            return "Unknown"
        if pod.status.phase not in ("Succeeded", "Failed"):
            return "Terminating"
    reason = pod.status.reason or pod.status.phase
    scheduled = _condition(pod, "PodScheduled")
    if scheduled is not None and scheduled.reason == "SchedulingGated":
        reason = "SchedulingGated"
    initializing = _init_status(pod)
    if initializing and not _is_true(pod, "Initialized"):
        return initializing
    return _container_status(pod, initializing or reason)


def _condition(pod: Pod, type_: str) -> PodCondition | None:
    for condition in pod.status.conditions:
        if condition.type == type_:
            return condition
    return None


def _is_true(pod: Pod, type_: str) -> bool:
    condition = _condition(pod, type_)
    return condition is not None and condition.status == "True"


def _was_ready(pod: Pod, ready: PodCondition | None) -> bool:
    """Return whether the pod lost readiness after its containers had started."""
    containers = pod.status.container_statuses
    if ready is None or ready.last_transition_time is None or not containers:
        return False
    if all(container.ready for container in containers):
        return not pod.spec.readiness_gates  # the node lifecycle controller marked it not ready
    # Ready must have turned False after every container's start. In a pod that was never ready, it
    # has been False since before they started.
    unready_since = ready.last_transition_time - STARTUP_SKEW
    running = [container.state.running for container in containers]
    return all(run and run.started_at and run.started_at < unready_since for run in running)


def _init_status(pod: Pod) -> str:
    """Return the status of the first unfinished init container, if there is one."""
    sidecars = {container.name for container in pod.spec.init_containers if is_sidecar(container)}
    for index, container in enumerate(pod.status.init_container_statuses):
        waiting = container.state.waiting
        terminated = container.state.terminated
        if terminated is not None:
            if terminated.exit_code:
                return f"Init:{_exit_reason(terminated)}"
        elif not (container.name in sidecars and container.started):
            if waiting and waiting.reason not in ("", "PodInitializing"):
                return f"Init:{waiting.reason}"
            return f"Init:{index}/{len(pod.spec.init_containers)}"
    return ""


def _exit_reason(terminated: ContainerStateTerminated) -> str:
    if terminated.reason:
        return terminated.reason
    return (
        f"Signal:{terminated.signal}" if terminated.signal else f"ExitCode:{terminated.exit_code}"
    )


def _container_status(pod: Pod, reason: str) -> str:
    """Return the reason of the first container that does not run, or else `reason`."""
    is_any_ready = False
    failure_reason = ""
    # The order is reversed, so that the first container's reason is assigned last and wins.
    for container in reversed(pod.status.container_statuses):
        waiting = container.state.waiting
        terminated = container.state.terminated
        if waiting and waiting.reason:
            reason = waiting.reason
        elif terminated is not None:
            reason = _exit_reason(terminated)
            if terminated.exit_code:
                failure_reason = reason
        elif container.ready and container.state.running is not None:
            is_any_ready = True
    if reason != "Completed":
        return reason
    # One container has completed, but another may still run or may have failed.
    if is_any_ready and _is_true(pod, "Ready"):
        return "Running"
    if failure_reason:
        return failure_reason
    return "NotReady" if is_any_ready else reason
