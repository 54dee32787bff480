"""Computes the pod conditions that the node agent owns, for `status.py`. No I/O.

Source: kubelet, pkg/kubelet/status/generate.go.
"""

from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple

import msgspec

from pybernetes.api.core_v1 import ContainerStatus, Pod, PodCondition
from pybernetes.rules.declared_features import can_restart_all
from pybernetes.rules.pod_resources import is_sidecar

from . import resize as resizing
from .admission import is_terminal
from .container_status import Report
from .plan import Inputs
from .restarts import reset_of

BY_KUBELET = "TerminationByKubelet"
"""The reason of a DisruptionTarget condition that this agent, and no controller, has set."""
OWNED_TYPES = (
    "PodReadyToStartContainers",
    "Initialized",
    "Ready",
    "ContainersReady",
    "PodScheduled",
    "AllContainersRestarting",
    *resizing.CONDITIONS,
)


class _State(NamedTuple):
    """The value of a condition, without its type and timestamps."""

    is_true: bool
    reason: str = ""
    message: str = ""


_TRUE = _State(is_true=True)
_FALSE = _State(is_true=False)


def conditions(
    report: Report,
    phase: str,
    init_statuses: Sequence[ContainerStatus],
    main_statuses: Sequence[ContainerStatus],
) -> tuple[PodCondition, ...]:
    """Return the conditions that the agent owns, followed by the pod's other conditions."""
    pod = report.inputs.pod
    now = report.inputs.now
    # For a pod that is deleted before all its containers have started, a kubelet keeps reporting
    # ContainersNotReady instead of PodFailed. So such a pod is treated as Pending here.
    has_started_or_ended = is_terminal(pod) or all(status.container_id for status in main_statuses)
    is_aborted = pod.metadata.deletion_timestamp is not None and not has_started_or_ended
    containers_ready = _containers_ready(
        pod, "Pending" if is_aborted else phase, init_statuses, main_statuses
    )
    states = {
        "PodReadyToStartContainers": _sandbox_ready(report.inputs, phase),
        "Initialized": _initialization(report.inputs, phase, init_statuses, main_statuses),
        "Ready": _readiness_gates(pod) if containers_ready.is_true else containers_ready,
        "ContainersReady": containers_ready,
        "PodScheduled": _TRUE,
    }
    if can_restart_all(pod.spec):
        states["AllContainersRestarting"] = _all_containers_restarting(report.inputs, phase)
    ending = report.plan.ending
    if ending is not None and ending.is_disruption:
        states["DisruptionTarget"] = _State(is_true=True, reason=BY_KUBELET, message=ending.message)
    states.update(_resize_states(report))

    computed = [_condition(pod, now, name, state) for name, state in states.items()]
    owned = {*OWNED_TYPES, *states}
    others = [condition for condition in pod.status.conditions if condition.type not in owned]
    return (*computed, *others)


def is_owned(condition: PodCondition) -> bool:
    """Return whether the agent computes a condition; DisruptionTarget has several writers."""
    return condition.type in OWNED_TYPES or condition.reason == BY_KUBELET


def is_initialised(pod: Pod, status: ContainerStatus) -> bool:
    """Return whether an init container has completed, or a sidecar has started.

    Kubernetes: `isInitContainerInitialized`.
    """
    container = next(init for init in pod.spec.init_containers if init.name == status.name)
    return bool(status.started) if is_sidecar(container) else status.ready


def was_true(pod: Pod, condition: str) -> bool:
    """Return whether a condition is true in the pod's last status."""
    return any(
        (reported.type, reported.status) == (condition, "True")
        for reported in pod.status.conditions
    )


def _sandbox_ready(inputs: Inputs, phase: str) -> _State:
    """Return the state of PodReadyToStartContainers, which has a reason only since 1.37.

    Kubernetes: `GeneratePodReadyToStartContainersCondition`.
    """
    is_over = phase in ("Succeeded", "Failed")
    is_ready = inputs.shown_sandbox is not None and not is_over
    if is_ready or inputs.release.predates("1.37"):
        return _State(is_ready)
    message = "pod sandbox is not ready" if inputs.observed.runs else "no pod sandbox exists"
    return _State(is_true=False, reason="PodSandboxNotReady", message=message)


def _terminal_state(phase: str) -> _State:
    """Return the state of a condition that is false because the pod has finished."""
    return _State(is_true=False, reason="PodCompleted" if phase == "Succeeded" else "PodFailed")


def _containers_ready(
    pod: Pod,
    phase: str,
    init_statuses: Sequence[ContainerStatus],
    main_statuses: Sequence[ContainerStatus],
) -> _State:
    """Return the state of ContainersReady, which covers sidecars and regular containers.

    Kubernetes: `GenerateContainersReadyCondition`.
    """
    if phase in ("Succeeded", "Failed"):
        return _terminal_state(phase)
    sidecar_names = [init.name for init in pod.spec.init_containers if is_sidecar(init)]
    sidecars = [status for status in init_statuses if status.name in sidecar_names]
    unready = " ".join(status.name for status in (*sidecars, *main_statuses) if not status.ready)
    if not unready:
        return _TRUE
    message = f"containers with unready status: [{unready}]"
    return _State(is_true=False, reason="ContainersNotReady", message=message)


def _readiness_gates(pod: Pod) -> _State:
    """Return the state of Ready for a pod whose containers are ready.

    Kubernetes: `GeneratePodReadyCondition`.
    """
    statuses = {condition.type: condition.status for condition in pod.status.conditions}
    messages = []
    for gate in pod.spec.readiness_gates:
        name = gate.condition_type
        if name not in statuses:
            messages.append(
                f'corresponding condition of pod readiness gate "{name}" does not exist.'
            )
        elif statuses[name] != "True":
            prefix = f'the status of pod readiness gate "{name}" is not "True"'
            messages.append(f"{prefix}, but {statuses[name]}")
    if not messages:
        return _TRUE
    return _State(is_true=False, reason="ReadinessGatesNotReady", message=", ".join(messages))


def _initialization(
    inputs: Inputs,
    phase: str,
    init_statuses: Sequence[ContainerStatus],
    main_statuses: Sequence[ContainerStatus],
) -> _State:
    """Return the state of Initialized. Kubernetes: `GeneratePodInitializedCondition`."""
    if phase == "Succeeded":
        return _State(is_true=True, reason="PodCompleted")
    pod = inputs.pod
    is_stopping = phase != "Failed" and (pod.metadata.deletion_timestamp or inputs.ending)
    # A stopped sidecar would make the condition false again. A kubelet reports no status while
    # sidecars stop, so its condition stays true, and this one must too.
    if is_stopping and was_true(pod, "Initialized"):
        return _TRUE
    incomplete = " ".join(
        status.name for status in init_statuses if not is_initialised(pod, status)
    )
    has_main_started = any(
        status.container_id and not status.state.waiting for status in main_statuses
    )
    if not incomplete or has_main_started:
        return _TRUE
    message = f"containers with incomplete status: [{incomplete}]"
    return _State(is_true=False, reason="ContainersNotInitialized", message=message)


def _all_containers_restarting(inputs: Inputs, phase: str) -> _State:
    """Return the state of AllContainersRestarting: true until every container has started anew.

    Kubernetes: `GenerateAllContainersRestartingCondition`.
    """
    if phase in ("Succeeded", "Failed"):
        return _terminal_state(phase)
    # A run from before the latest restart of all containers is yet to be replaced.
    reset = reset_of(inputs.pod, inputs.observed)
    newest = [inputs.observed.newest(container.name) for container in inputs.pod.spec.containers]
    is_restarting = reset is not None and any(run and reset.is_after(run) for run in newest)
    if not is_restarting:
        return _FALSE
    message = "container exited with restart policy rule"
    return _State(is_true=True, reason="RestartAllContainersStarted", message=message)


def _resize_states(report: Report) -> dict[str, _State]:
    """Return the condition of a pending or in-progress resize, by type. It is true or absent."""
    resize = report.resize
    if resize.pending:
        reason, message = resize.pending
        return {resizing.PENDING: _State(is_true=True, reason=reason, message=message)}
    if resize.changes:
        for change in resize.changes:
            if failure := report.inputs.failures.get(change.name):
                state = _State(is_true=True, reason="Error", message=failure.message)
                return {resizing.IN_PROGRESS: state}
        return {resizing.IN_PROGRESS: _TRUE}
    if resize.error:
        return {resizing.IN_PROGRESS: _State(is_true=True, reason="Error", message=resize.error)}
    return {}


def _condition(pod: Pod, now: datetime, name: str, state: _State) -> PodCondition:
    """Build a condition, which keeps its last transition time unless its status changes.

    Kubernetes: `updateLastTransitionTime`.
    """
    value = "True" if state.is_true else "False"
    previous = next((reported for reported in pod.status.conditions if reported.type == name), None)
    condition = PodCondition(
        type=name,
        status=value,
        reason=state.reason,
        message=state.message,
        observed_generation=pod.metadata.generation,
        last_transition_time=now,
    )
    if previous is None or previous.status != value:
        return condition
    return msgspec.structs.replace(condition, last_transition_time=previous.last_transition_time)
