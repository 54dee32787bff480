"""Computes the status of one container from its runs. Pure.

Source: kubelet, pkg/kubelet/kubelet_pods.go (convertToAPIContainerStatuses).
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import field

import msgspec

from pybernetes.api.core_v1 import (
    Container,
    ContainerState,
    ContainerStateRunning,
    ContainerStateTerminated,
    ContainerStateWaiting,
    ContainerStatus,
    ContainerUser,
    ResourceStatus,
    VolumeMountStatus,
)
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules.pod_resources import is_sidecar

from .admission import is_terminal
from .observed import ContainerRun, Phase
from .plan import Inputs, Plan
from .resize import Resize
from .restarts import Waiting

MESSAGES_BYTES_MAX = 12 << 10
"""Limit on all termination messages of a pod. Source: MaxPodTerminationMessageLogLength."""


@dataclass(frozen=True, slots=True)
class Report:
    """The inputs for computing a pod's status."""

    inputs: Inputs
    """The inputs of the sync."""
    plan: Plan
    """What the agent has decided for the pod, including why each waiting container waits."""
    node_ip: str
    resize: Resize = Resize()
    messages: Mapping[str, str] = field(default_factory=dict)
    """Termination messages, by container ID."""
    users: Mapping[str, ContainerUser] = field(default_factory=dict)
    """The users that containers run as, by container ID."""
    devices: Sequence[tuple[str, ResourceStatus]] = ()
    """The health of devices, with the names of their containers."""


def container_status(report: Report, container: Container, *, init: bool) -> ContainerStatus:
    """Return the status of a regular, init or ephemeral container.

    Kubernetes: `convertToAPIContainerStatuses`.
    """
    runs = report.inputs.observed.runs.get(container.name, ())
    newest = runs[-1] if runs else None
    why_waiting = report.plan.waiting.get(container.name)
    common = ContainerStatus(
        name=container.name,
        image=container.image,
        started=False,
        volume_mounts=tuple(_mount_statuses(container)),
        allocated_resources_status=tuple(
            device_status for name, device_status in report.devices if name == container.name
        ),
    )
    if newest is None and (last_reported := _last_reported_if_finished(report, container.name)):
        return last_reported
    if newest is None:
        return msgspec.structs.replace(
            common, state=ContainerState(waiting=_waiting_state(report, why_waiting))
        )
    state = _state(report, newest)
    last_state = _state(report, runs[-2]) if len(runs) > 1 else ContainerState()
    if newest.phase is Phase.EXITED and why_waiting is not None:
        # The container waits for its restart, so its exit is shown as `lastState`.
        last_state = state
        state = ContainerState(waiting=_waiting_state(report, why_waiting))
    is_running = newest.phase is Phase.RUNNING
    health = report.inputs.health.get(container.name)
    started = is_running and (health is None or health.started)
    ready = started and (health is None or health.ready)
    if init and not is_sidecar(container):
        ready = newest.has_initialised
    return msgspec.structs.replace(
        common,
        state=state,
        last_state=last_state,
        ready=ready,
        restart_count=newest.attempt,
        image=newest.image or container.image,
        image_id=newest.image_id,
        container_id=newest.id,
        started=started,
        resources=report.resize.resources.get(container.name, container.resources),
        allocated_resources=dict(
            report.resize.allocated.get(container.name, container.resources.requests)
        ),
        user=report.users.get(newest.id),
        stop_signal=container.lifecycle.stop_signal if container.lifecycle else None,
    )


def _last_reported_if_finished(report: Report, name: str) -> ContainerStatus | None:
    """Return the last reported status of a finished pod's container that has no runs left.

    None means that the pod is not finished, or that the container was last reported as running.
    """
    pod = report.inputs.pod
    status = pod.status
    is_deleted = pod.metadata.deletion_timestamp is not None
    reported = (
        *status.init_container_statuses,
        *status.container_statuses,
        *status.ephemeral_container_statuses,
    )
    matching = (entry for entry in reported if entry.name == name and not entry.state.running)
    is_ending = (report.plan.terminal or report.inputs.ending) and not is_deleted
    return next(matching, None) if is_terminal(pod) or is_ending else None


def _waiting_state(report: Report, why_waiting: Waiting | None) -> ContainerStateWaiting:
    """Return the waiting state for a reason and message; without them, that of a new container."""
    if why_waiting is not None:
        return ContainerStateWaiting(reason=why_waiting.reason, message=why_waiting.message)
    has_inits = bool(report.inputs.pod.spec.init_containers)
    return ContainerStateWaiting(reason="PodInitializing" if has_inits else "ContainerCreating")


def _state(report: Report, run: ContainerRun) -> ContainerState:
    """Return the state of a run. The pod's containers share the limit on messages equally."""
    if run.phase is Phase.RUNNING:
        return ContainerState(running=ContainerStateRunning(started_at=run.started_at))
    spec = report.inputs.pod.spec
    container_count = (
        len(spec.containers) + len(spec.init_containers) + len(spec.ephemeral_containers)
    )
    default_reason = "Error" if run.exit_code else "Completed"
    message = ": ".join(filter(None, (run.message, report.messages.get(run.id))))
    message_bytes_max = MESSAGES_BYTES_MAX // container_count
    return ContainerState(
        terminated=ContainerStateTerminated(
            exit_code=run.exit_code,
            reason=run.reason or default_reason,
            message=message.encode()[:message_bytes_max].decode(errors="ignore"),
            started_at=run.started_at,
            finished_at=run.finished_at,
            container_id=run.id,
        )
    )


def _mount_statuses(container: Container) -> Iterable[VolumeMountStatus]:
    for mount in container.volume_mounts:
        recursive_read_only = None
        if mount.read_only:
            is_recursive = mount.recursive_read_only in ("Enabled", "IfPossible")
            recursive_read_only = "Enabled" if is_recursive else "Disabled"
        yield VolumeMountStatus(
            name=mount.name,
            mount_path=mount.mount_path,
            read_only=mount.read_only,
            recursive_read_only=recursive_read_only,
        )
