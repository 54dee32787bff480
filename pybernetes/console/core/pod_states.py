"""The status and the state of a pod. Neither depends on the time, so totals can be kept per event.

Source of `status`: Kubernetes pkg/printers/internalversion/printers.go, printPod.
"""

from datetime import timedelta
from typing import Final, Literal

from pybernetes.api.core_v1 import ContainerStateTerminated, Pod, PodCondition
from pybernetes.rules.pod_resources import is_sidecar

State = Literal["ok", "busy", "idle", "warning", "error"]

WORST_FIRST: Final[tuple[State, ...]] = ("error", "warning", "busy", "ok", "idle")
RANK: Final = {each: index for index, each in enumerate(WORST_FIRST)}

STARTUP_SKEW: Final = timedelta(seconds=1)
"""Timestamps are in whole seconds, so those of one pod start can differ by this much."""

_STARTING: Final = frozenset({"", "ContainerCreating", "PodInitializing"})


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
    for each in containers:
        waiting = each.state.waiting
        terminated = each.state.terminated
        if (waiting and waiting.reason not in _STARTING) or (terminated and terminated.exit_code):
            return "error"
    scheduled = _condition(pod, "PodScheduled")
    is_unschedulable = scheduled is not None and scheduled.reason == "Unschedulable"
    if is_unschedulable or any(each.restart_count for each in containers) or _was_ready(pod, ready):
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
    initializing = _initializing(pod)
    if initializing and not _is_true(pod, "Initialized"):
        return initializing
    return _running(pod, initializing or reason)


def _condition(pod: Pod, type_: str) -> PodCondition | None:
    for each in pod.status.conditions:
        if each.type == type_:
            return each
    return None


def _is_true(pod: Pod, type_: str) -> bool:
    condition = _condition(pod, type_)
    return condition is not None and condition.status == "True"


def _was_ready(pod: Pod, ready: PodCondition | None) -> bool:
    """Return whether the pod lost readiness after its containers had started."""
    containers = pod.status.container_statuses
    if ready is None or ready.last_transition_time is None or not containers:
        return False
    if all(each.ready for each in containers):
        return not pod.spec.readiness_gates  # the node lifecycle controller marked it not ready
    before = ready.last_transition_time - STARTUP_SKEW
    running = [each.state.running for each in containers]
    return all(each and each.started_at and each.started_at < before for each in running)


def _initializing(pod: Pod) -> str:
    """Return the status of the first unfinished init container, if there is one."""
    sidecars = {each.name for each in pod.spec.init_containers if is_sidecar(each)}
    for index, each in enumerate(pod.status.init_container_statuses):
        waiting = each.state.waiting
        terminated = each.state.terminated
        if terminated is not None:
            if terminated.exit_code:
                return f"Init:{_exit_reason(terminated)}"
        elif not (each.name in sidecars and each.started):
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


def _running(pod: Pod, reason: str) -> str:
    """Return the reason of the first container that does not run, or else `reason`."""
    is_any_ready = False
    error = ""
    for each in reversed(pod.status.container_statuses):
        waiting = each.state.waiting
        terminated = each.state.terminated
        if waiting and waiting.reason:
            reason = waiting.reason
        elif terminated is not None:
            reason = _exit_reason(terminated)
            error = reason if terminated.exit_code else error
        elif each.ready and each.state.running is not None:
            is_any_ready = True
    if reason != "Completed":
        return reason
    if is_any_ready and _is_true(pod, "Ready"):
        return "Running"
    return error or ("NotReady" if is_any_ready else reason)
