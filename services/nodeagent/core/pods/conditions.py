"""The pod conditions that the node agent owns. Pure.

Source: kubelet, pkg/kubelet/status/generate.go.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime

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
OWNED = (
    "PodReadyToStartContainers",
    "Initialized",
    "Ready",
    "ContainersReady",
    "PodScheduled",
    "AllContainersRestarting",
    *resizing.CONDITIONS,
)


def conditions(
    report: Report,
    phase: str,
    inits: Sequence[ContainerStatus],
    mains: Sequence[ContainerStatus],
) -> tuple[PodCondition, ...]:
    """Return the conditions that the agent owns, followed by the pod's other conditions."""
    pod = report.inputs.pod
    now = report.inputs.now
    # A kubelet keeps the reasons of a pod that is deleted before all its containers have started.
    has_ended = is_terminal(pod) or all(each.container_id for each in mains)
    is_aborted = pod.metadata.deletion_timestamp is not None and not has_ended
    unready = _unready(pod, "Pending" if is_aborted else phase, inits, mains)
    computed = [
        ("PodReadyToStartContainers", *_sandbox(report.inputs, phase)),
        _initialised(report.inputs, phase, inits, mains),
        ("Ready", *(unready or _gates(pod) or (True, "", ""))),
        ("ContainersReady", *(unready or (True, "", ""))),
        ("PodScheduled", True, "", ""),
        *_restarting(report, phase),
        *_disruption(report),
    ]
    owned = {*OWNED, *(name for name, *_ in computed)}
    others = [each for each in pod.status.conditions if each.type not in owned]
    return (*(_condition(pod, now, *each) for each in computed), *_resizes(report), *others)


def is_owned(condition: PodCondition) -> bool:
    """Return whether the agent computes a condition; DisruptionTarget has several writers."""
    return condition.type in OWNED or condition.reason == BY_KUBELET


def is_initialised(pod: Pod, status: ContainerStatus) -> bool:
    """Return whether an init container has completed, or a sidecar has started."""
    container = next(each for each in pod.spec.init_containers if each.name == status.name)
    return bool(status.started) if is_sidecar(container) else status.ready


def was_true(pod: Pod, condition: str) -> bool:
    """Return whether a condition is true in the pod's last status."""
    return any((each.type, each.status) == (condition, "True") for each in pod.status.conditions)


def _sandbox(inputs: Inputs, phase: str) -> tuple[bool, str, str]:
    is_over = phase in ("Succeeded", "Failed")
    is_ready = inputs.shown_sandbox is not None and not is_over
    if is_ready or inputs.release.disables("1.37"):
        return is_ready, "", ""
    message = "pod sandbox is not ready" if inputs.observed.runs else "no pod sandbox exists"
    return False, "PodSandboxNotReady", message


def _unready(
    pod: Pod, phase: str, inits: Sequence[ContainerStatus], mains: Sequence[ContainerStatus]
) -> tuple[bool, str, str] | None:
    """Return why a pod's containers are not ready; None when they are."""
    if phase in ("Succeeded", "Failed"):
        return False, "PodCompleted" if phase == "Succeeded" else "PodFailed", ""
    sidecars = [each.name for each in pod.spec.init_containers if is_sidecar(each)]
    relevant = [*(each for each in inits if each.name in sidecars), *mains]
    names = " ".join(each.name for each in relevant if not each.ready)
    if not names:
        return None
    return False, "ContainersNotReady", f"containers with unready status: [{names}]"


def _gates(pod: Pod) -> tuple[bool, str, str] | None:
    """Return why the readiness gates are not satisfied; None if they all are."""
    statuses = {each.type: each.status for each in pod.status.conditions}
    messages = []
    for gate in (each.condition_type for each in pod.spec.readiness_gates):
        if gate not in statuses:
            messages.append(
                f'corresponding condition of pod readiness gate "{gate}" does not exist.'
            )
        elif statuses[gate] != "True":
            prefix = f'the status of pod readiness gate "{gate}" is not "True"'
            messages.append(f"{prefix}, but {statuses[gate]}")
    return (False, "ReadinessGatesNotReady", ", ".join(messages)) if messages else None


def _initialised(
    inputs: Inputs, phase: str, inits: Sequence[ContainerStatus], mains: Sequence[ContainerStatus]
) -> tuple[str, bool, str, str]:
    if phase == "Succeeded":
        return "Initialized", True, "PodCompleted", ""
    pod = inputs.pod
    is_stopping = phase != "Failed" and (pod.metadata.deletion_timestamp or inputs.ending)
    if is_stopping and was_true(pod, "Initialized"):  # a kubelet is silent while sidecars stop
        return "Initialized", True, "", ""
    missing = " ".join(each.name for each in inits if not is_initialised(pod, each))
    if not missing or any(each.container_id and not each.state.waiting for each in mains):
        return "Initialized", True, "", ""
    message = f"containers with incomplete status: [{missing}]"
    return "Initialized", False, "ContainersNotInitialized", message


def _restarting(report: Report, phase: str) -> Iterator[tuple[str, bool, str, str]]:
    """Yield the AllContainersRestarting condition if the pod has a RestartAllContainers rule."""
    pod = report.inputs.pod
    if not can_restart_all(pod.spec):
        return
    name = "AllContainersRestarting"
    if phase in ("Succeeded", "Failed"):
        yield name, False, "PodCompleted" if phase == "Succeeded" else "PodFailed", ""
        return
    reset = reset_of(pod, report.inputs.observed)
    newest = [report.inputs.observed.newest(each.name) for each in pod.spec.containers]
    is_restarting = reset is not None and any(run and reset.is_earlier(run) for run in newest)
    cause = ("RestartAllContainersStarted", "container exited with restart policy rule")
    yield (name, is_restarting, *(cause if is_restarting else ("", "")))


def _disruption(report: Report) -> Iterator[tuple[str, bool, str, str]]:
    """Yield the DisruptionTarget condition if the kubelet terminates the pod."""
    failure = report.plan.ending
    if failure is not None and failure.is_disruption:
        yield "DisruptionTarget", True, BY_KUBELET, failure.message


def _resizes(report: Report) -> Iterator[PodCondition]:
    """Yield the conditions of a pending or in-progress resize; they are true or absent."""
    resize = report.resize
    pod = report.inputs.pod
    now = report.inputs.now
    if resize.pending:
        yield _condition(pod, now, resizing.PENDING, True, *resize.pending)
    elif resize.changes:
        failures = (report.inputs.failures.get(each.name) for each in resize.changes)
        cause = next((("Error", each.message) for each in failures if each), ("", ""))
        yield _condition(pod, now, resizing.IN_PROGRESS, True, *cause)
    elif resize.error:
        yield _condition(pod, now, resizing.IN_PROGRESS, True, "Error", resize.error)


def _condition(
    pod: Pod, now: datetime, name: str, is_true: bool, reason: str, message: str
) -> PodCondition:
    value = "True" if is_true else "False"
    before = next((each for each in pod.status.conditions if each.type == name), None)
    condition = PodCondition(
        type=name,
        status=value,
        reason=reason,
        message=message,
        observed_generation=pod.metadata.generation,
        last_transition_time=now,
    )
    if before is None or before.status != value:
        return condition
    return msgspec.structs.replace(condition, last_transition_time=before.last_transition_time)
