"""The kubectl table columns of pods, above all STATUS.

Pods are plain JSON here. The `trees` functions read the value at a dotted path, and return an
empty value if it is missing.

Source: Kubernetes pkg/printers/internalversion/printers.go, printPod.
"""

from datetime import datetime

from pybernetes.machinery import conditions
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..columns import Column

_TERMINAL = {
    "Succeeded": "The pod has completed successfully.",
    "Failed": "The pod failed.",
}


def row_conditions(pod: Json) -> list[Json]:
    """Return the Completed row condition if the pod has terminated."""
    phase = trees.text(pod, "status.phase")
    if phase not in _TERMINAL:
        return []
    return [{"type": "Completed", "status": "True", "reason": phase, "message": _TERMINAL[phase]}]


def ready(pod: Json) -> str:
    """Return `ready/total` over the containers and the sidecars."""
    sidecars = _sidecar_names(pod)
    total = len(trees.items(pod, "spec.containers")) + len(sidecars)
    count = sum(
        1
        for status in trees.items(pod, "status.initContainerStatuses")
        if status.get("name") in sidecars and status.get("started") and status.get("ready")
    )
    if _is_initialized(pod):
        count += sum(
            1
            for status in trees.items(pod, "status.containerStatuses")
            if _is_running_and_ready(status)
        )
    return f"{count}/{total}"


def status(pod: Json) -> str:
    """Return the STATUS column of `kubectl get pods`."""
    reason = trees.text(pod, "status.reason") or trees.text(pod, "status.phase")
    scheduled = conditions.get(trees.items(pod, "status.conditions"), "PodScheduled")
    if scheduled and scheduled.get("reason") == "SchedulingGated":
        reason = "SchedulingGated"
    reason = _init_status(pod) or reason
    if _is_initialized(pod):
        reason = _status_from_containers(pod, reason)
    if trees.text(pod, "metadata.deletionTimestamp"):
        if trees.text(pod, "status.reason") == "NodeLost":
            return "Unknown"
        if trees.text(pod, "status.phase") not in _TERMINAL:
            return "Terminating"
    return reason


def restarts(pod: Json, now: datetime) -> str:
    """Return the restart count and the time since the last restart: `3 (5m ago)`."""
    sidecars = _sidecar_names(pod)
    init_statuses = trees.items(pod, "status.initContainerStatuses")
    if _is_initialized(pod):
        statuses = [status for status in init_statuses if status.get("name") in sidecars]
        statuses += trees.items(pod, "status.containerStatuses")
    else:
        statuses = init_statuses
    total = sum(trees.count(status, "restartCount") for status in statuses)
    finish_times = [trees.text(status, "lastState.terminated.finishedAt") for status in statuses]
    last = max(finish_times, default="")
    return f"{total} ({cols.age(last, now)} ago)" if total and last else str(total)


def _sidecar_names(pod: Json) -> set[str]:
    return {
        container.get("name") or ""
        for container in trees.items(pod, "spec.initContainers")
        if container.get("restartPolicy") == "Always"
    }


def _is_running_and_ready(status: Json) -> bool:
    return bool(status.get("ready")) and trees.at(status, "state.running") is not None


def _init_status(pod: Json) -> str:
    """Return the status of the first unfinished init container, or "" if all are done."""
    statuses = trees.items(pod, "status.initContainerStatuses")
    sidecars = _sidecar_names(pod) if statuses else ()
    for index, status in enumerate(statuses):
        terminated = trees.at(status, "state.terminated")
        waiting = trees.text(status, "state.waiting.reason")
        if terminated is not None:
            if not terminated.get("exitCode"):
                continue
            return f"Init:{_termination_reason(terminated)}"
        if status.get("name") in sidecars and status.get("started"):
            continue
        if waiting and waiting != "PodInitializing":
            return f"Init:{waiting}"
        return f"Init:{index}/{len(trees.items(pod, 'spec.initContainers'))}"
    return ""


def _is_initialized(pod: Json) -> bool:
    """Return whether the pod has been initialized, even if init containers restart later."""
    pod_conditions = trees.items(pod, "status.conditions")
    return not _init_status(pod) or conditions.is_true(pod_conditions, "Initialized")


def _termination_reason(terminated: Json) -> str:
    if terminated.get("reason"):
        return str(terminated["reason"])
    if terminated.get("signal"):
        return f"Signal:{terminated['signal']}"
    return f"ExitCode:{terminated.get('exitCode', 0)}"


def _status_from_containers(pod: Json, reason: str) -> str:
    """Derive STATUS from the containers; return `reason` if none is waiting or terminated.

    The loop runs backwards, so that the first container's reason overwrites the others.
    """
    is_any_ready = False
    error = ""
    for status in reversed(trees.items(pod, "status.containerStatuses")):
        waiting = trees.text(status, "state.waiting.reason")
        terminated = trees.at(status, "state.terminated")
        if waiting:
            reason = waiting
        elif terminated is not None:
            reason = _termination_reason(terminated)
            if terminated.get("exitCode"):
                error = reason
        elif _is_running_and_ready(status):
            is_any_ready = True
    if reason != "Completed":
        return reason
    # One container has completed, but others may still be running or may have failed.
    if is_any_ready and conditions.is_true(trees.items(pod, "status.conditions"), "Ready"):
        return "Running"
    if error:
        return error
    return "NotReady" if is_any_ready else reason


def _ip_cell(pod: Json) -> str:
    addresses = trees.items(pod, "status.podIPs")
    return (addresses[0].get("ip") or cols.NONE) if addresses else cols.NONE


def _readiness_gates_cell(pod: Json) -> str:
    gates = trees.items(pod, "spec.readinessGates")
    if not gates:
        return cols.NONE
    pod_conditions = trees.items(pod, "status.conditions")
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
