"""The kubectl table columns of pods, above all STATUS.

Source: Kubernetes pkg/printers/internalversion/printers.go, printPod.
"""

from datetime import datetime

from pybernetes.machinery import conditions
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..columns import Column

_MESSAGE_BY_TERMINAL_PHASE = {
    "Succeeded": "The pod has completed successfully.",
    "Failed": "The pod failed.",
}


def row_conditions(pod: Json) -> list[Json]:
    """Return the Completed row condition if the pod has terminated."""
    phase = trees.text_at(pod, "status.phase")
    if phase not in _MESSAGE_BY_TERMINAL_PHASE:
        return []
    return [
        {
            "type": "Completed",
            "status": "True",
            "reason": phase,
            "message": _MESSAGE_BY_TERMINAL_PHASE[phase],
        }
    ]


def ready(pod: Json) -> str:
    """Return `ready/total` over the containers and the sidecars."""
    sidecars = _sidecar_names(pod)
    total = len(trees.list_at(pod, "spec.containers")) + len(sidecars)
    ready_count = sum(
        1
        for container_status in trees.list_at(pod, "status.initContainerStatuses")
        if container_status.get("name") in sidecars
        and container_status.get("started")
        and container_status.get("ready")
    )
    if _is_initialized(pod):
        ready_count += sum(
            1
            for container_status in trees.list_at(pod, "status.containerStatuses")
            if _is_running_and_ready(container_status)
        )
    return f"{ready_count}/{total}"


def status(pod: Json) -> str:
    """Return the STATUS column of `kubectl get pods`."""
    reason = trees.text_at(pod, "status.reason") or trees.text_at(pod, "status.phase")
    scheduled = conditions.get(trees.list_at(pod, "status.conditions"), "PodScheduled")
    if scheduled and scheduled.get("reason") == "SchedulingGated":
        reason = "SchedulingGated"
    reason = _init_progress_text(pod) or reason
    if _is_initialized(pod):
        reason = _reason_from_containers(pod, reason)
    if trees.text_at(pod, "metadata.deletionTimestamp"):
        if trees.text_at(pod, "status.reason") == "NodeLost":
            return "Unknown"
        if trees.text_at(pod, "status.phase") not in _MESSAGE_BY_TERMINAL_PHASE:
            return "Terminating"
    return reason


def restarts(pod: Json, now: datetime) -> str:
    """Return the restart count and the time since the last restart: `3 (5m ago)`."""
    sidecars = _sidecar_names(pod)
    init_statuses = trees.list_at(pod, "status.initContainerStatuses")
    if _is_initialized(pod):
        statuses = [
            container_status
            for container_status in init_statuses
            if container_status.get("name") in sidecars
        ]
        statuses += trees.list_at(pod, "status.containerStatuses")
    else:
        statuses = init_statuses
    total = sum(trees.int_at(container_status, "restartCount") for container_status in statuses)
    finish_times = [
        trees.text_at(container_status, "lastState.terminated.finishedAt")
        for container_status in statuses
    ]
    last_finish_time = max(finish_times, default="")
    return (
        f"{total} ({cols.age(last_finish_time, now)} ago)"
        if total and last_finish_time
        else str(total)
    )


def _sidecar_names(pod: Json) -> set[str]:
    return {
        container.get("name") or ""
        for container in trees.list_at(pod, "spec.initContainers")
        if container.get("restartPolicy") == "Always"
    }


def _is_running_and_ready(container_status: Json) -> bool:
    return (
        bool(container_status.get("ready"))
        and trees.at(container_status, "state.running") is not None
    )


def _init_progress_text(pod: Json) -> str:
    """Return STATUS for the first unfinished init container, or "" if all are done."""
    statuses = trees.list_at(pod, "status.initContainerStatuses")
    sidecars = _sidecar_names(pod) if statuses else ()
    for index, container_status in enumerate(statuses):
        terminated = trees.at(container_status, "state.terminated")
        waiting_reason = trees.text_at(container_status, "state.waiting.reason")
        if terminated is not None:
            if not terminated.get("exitCode"):
                continue
            return f"Init:{_termination_reason(terminated)}"
        if container_status.get("name") in sidecars and container_status.get("started"):
            continue
        if waiting_reason and waiting_reason != "PodInitializing":
            return f"Init:{waiting_reason}"
        return f"Init:{index}/{len(trees.list_at(pod, 'spec.initContainers'))}"
    return ""


def _is_initialized(pod: Json) -> bool:
    """Return whether the pod has been initialized, even if init containers restart later."""
    pod_conditions = trees.list_at(pod, "status.conditions")
    return not _init_progress_text(pod) or conditions.is_true(pod_conditions, "Initialized")


def _termination_reason(terminated: Json) -> str:
    if terminated.get("reason"):
        return str(terminated["reason"])
    if terminated.get("signal"):
        return f"Signal:{terminated['signal']}"
    return f"ExitCode:{terminated.get('exitCode', 0)}"


def _reason_from_containers(pod: Json, reason: str) -> str:
    """Derive STATUS from the containers; return `reason` if none is waiting or terminated.

    The loop runs backwards, so that the first container's reason overwrites the others.
    """
    is_any_ready = False
    failure_reason = ""
    for container_status in reversed(trees.list_at(pod, "status.containerStatuses")):
        waiting_reason = trees.text_at(container_status, "state.waiting.reason")
        terminated = trees.at(container_status, "state.terminated")
        if waiting_reason:
            reason = waiting_reason
        elif terminated is not None:
            reason = _termination_reason(terminated)
            if terminated.get("exitCode"):
                failure_reason = reason
        elif _is_running_and_ready(container_status):
            is_any_ready = True
    if reason != "Completed":
        return reason
    # One container has completed, but others may still be running or may have failed.
    if is_any_ready and conditions.is_true(trees.list_at(pod, "status.conditions"), "Ready"):
        return "Running"
    if failure_reason:
        return failure_reason
    return "NotReady" if is_any_ready else reason


def _ip_cell(pod: Json) -> str:
    addresses = trees.list_at(pod, "status.podIPs")
    return (addresses[0].get("ip") or cols.NONE) if addresses else cols.NONE


def _readiness_gates_cell(pod: Json) -> str:
    gates = trees.list_at(pod, "spec.readinessGates")
    if not gates:
        return cols.NONE
    pod_conditions = trees.list_at(pod, "status.conditions")
    passed = sum(
        conditions.is_true(pod_conditions, gate.get("conditionType") or "") for gate in gates
    )
    return f"{passed}/{len(gates)}"


COLUMNS = (
    cols.NAME,
    cols.computed("Ready", ready, "Ready containers out of all containers."),
    cols.computed("Status", status, "The pod's phase, or the reason why it is not running."),
    Column("Restarts", restarts, description="Container restarts, and time since the last one."),
    cols.AGE,
    cols.computed("IP", _ip_cell, "IP address of the pod.", wide=True),
    cols.at("Node", "spec.nodeName", default=cols.NONE, wide=True),
    cols.at("Nominated Node", "status.nominatedNodeName", default=cols.NONE, wide=True),
    cols.computed(
        "Readiness Gates",
        _readiness_gates_cell,
        "Satisfied readiness gates out of all gates.",
        wide=True,
    ),
)
