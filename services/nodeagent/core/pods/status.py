"""Computes the status that the agent reports for a pod, and the patch that writes it. Pure.

`pods/reporter.py` sends the patch.

Source: kubelet, pkg/kubelet/kubelet_pods.go and pkg/kubelet/status.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from decimal import Decimal

import msgspec
from msgspec.structs import replace

from pybernetes.api.core_v1 import (
    Container,
    ContainerState,
    ContainerStateTerminated,
    ContainerStatus,
    HostIP,
    Pod,
    PodIP,
    PodStatus,
)
from pybernetes.machinery import quantity
from pybernetes.machinery.resource import Json
from pybernetes.rules.declared_features import can_restart_all
from pybernetes.rules.pod_resources import CPU, is_sidecar, requested

from .admission import is_terminal
from .conditions import conditions, is_owned, was_true
from .container_status import Report, container_status
from .ephemeral_containers import ephemeral_containers
from .observed import UNKNOWN, UNKNOWN_CODE
from .plan import Inputs
from .qos import qos_class
from .resize import condition_deletions
from .restarts import should_restart

NEVER_RAN = ContainerState(
    terminated=ContainerStateTerminated(
        exit_code=UNKNOWN_CODE,
        reason=UNKNOWN,
        message="The container could not be located when the pod was terminated",
    )
)
Statuses = tuple[ContainerStatus, ...]
_CLEAR_REASON: Json = {"reason": None, "message": None}
"""Clears an old reason and message in a strategic merge patch."""


def status(report: Report) -> PodStatus:
    """Compute the pod's complete status.

    Kubernetes: `generateAPIPodStatus`.
    """
    inputs = report.inputs
    plan = report.plan
    pod = inputs.pod
    init_statuses = tuple(
        container_status(report, container, init=True) for container in pod.spec.init_containers
    )
    main_statuses = tuple(
        container_status(report, container, init=False)
        for container in sorted(pod.spec.containers, key=lambda container: container.name)
    )
    phase = pod.status.phase
    if not is_terminal(pod):
        phase = plan.terminal or _live_phase(inputs, init_statuses, main_statuses)
    if phase in ("Succeeded", "Failed"):
        init_statuses, main_statuses = _terminate_waiting(pod, init_statuses, main_statuses)
    ip = inputs.shown_sandbox.ip if inputs.shown_sandbox else pod.status.pod_ip
    is_resizing = (
        report.resize.pending  # the resize is deferred or infeasible
        or report.resize.changes  # containers have yet to get their new resources
        or report.resize.error  # the pod's own cgroup could not be updated
    )
    # Without a failure, the last reason and message stay for as long as the phase does.
    last_cause = pod.status if phase == pod.status.phase else PodStatus()
    cause = plan.ending if plan.ending and phase != "Succeeded" else last_cause
    return PodStatus(
        observed_generation=pod.metadata.generation,
        phase=phase,
        reason=cause.reason,
        message=cause.message,
        conditions=conditions(report, phase, init_statuses, main_statuses),
        host_ip=report.node_ip,
        host_ips=(HostIP(ip=report.node_ip),),
        pod_ip=ip,
        pod_ips=(PodIP(ip=ip),) if ip else (),
        start_time=start_time(inputs),
        init_container_statuses=_hide_init_reruns(pod, init_statuses),
        container_statuses=main_statuses,
        ephemeral_container_statuses=tuple(
            replace(container_status(report, container, init=False), ready=False, started=None)
            for container in sorted(ephemeral_containers(pod), key=lambda container: container.name)
        ),
        qos_class=qos_class(pod),
        resources=pod.status.resources if is_resizing else pod.spec.resources,
        allocated_resources=(
            pod.status.allocated_resources if report.resize.pending else _allocated_resources(pod)
        ),
    )


def start_time(inputs: Inputs) -> datetime:
    """Return when the node began to start the pod, which may be long before its first status."""
    if inputs.pod.status.start_time:
        return inputs.pod.status.start_time
    sandbox = inputs.observed.sandbox
    run_starts = [run.started_at for runs in inputs.observed.runs.values() for run in runs]
    created_at = sandbox.created_at if sandbox else None
    return min(inputs.now, created_at or inputs.now, *run_starts)


def _allocated_resources(pod: Pod) -> dict[str, str]:
    """Return the pod-level requests, or else the sum of the containers' requests."""
    if pod.spec.resources and pod.spec.resources.requests:
        return pod.spec.resources.requests
    containers = (*pod.spec.init_containers, *pod.spec.containers)
    # Take one request for each resource as a sample of its notation: {"memory": "64Mi"}.
    sample_requests = {
        name: text
        for container in containers
        for name, text in container.resources.requests.items()
    }
    amounts = requested(pod.spec) if sample_requests else {}
    # Each sum is written in the notation of a container's request. CPU is summed in millicores.
    return {
        name: quantity.format_like(Decimal(amounts[name]) / (1000 if name == CPU else 1), text)
        for name, text in sample_requests.items()
    }


def _live_phase(inputs: Inputs, init_statuses: Statuses, main_statuses: Statuses) -> str:
    """Return the phase of a non-terminal pod; a terminating pod keeps its phase.

    Kubernetes: `getPhase`.
    """
    pod = inputs.pod
    sandbox = inputs.observed.sandbox
    if pod.metadata.deletion_timestamp is not None:
        return pod.status.phase or "Pending"
    # Runs from before the current sandbox do not count: after a reboot, a pod initialises again.
    in_this_sandbox = inputs.observed.since(sandbox.created_at if sandbox else None)
    has_main_run_in_sandbox = any(in_this_sandbox.newest(main.name) for main in main_statuses)
    for container, init in zip(pod.spec.init_containers, init_statuses, strict=True):
        is_started_sidecar = is_sidecar(container) and (init.started or has_main_run_in_sandbox)
        if init.state.running and not is_started_sidecar:
            return "Pending"
    return "Running" if all(main.container_id for main in main_statuses) else "Pending"


def _hide_init_reruns(pod: Pod, init_statuses: Statuses) -> Statuses:
    """Keep the old, terminated status of an init container that runs again after a reboot.

    The API server lets a container leave the terminated state only if it may restart, or if the pod
    has a RestartAllContainers rule. A kubelet differs: it reports no status at all until the init
    container has finished again.
    """
    if can_restart_all(pod.spec):
        return init_statuses
    reported = {entry.name: entry for entry in pod.status.init_container_statuses}

    def status_to_show(container: Container, new: ContainerStatus) -> ContainerStatus:
        old = reported.get(new.name, new)
        if new.state.terminated or old.state.terminated is None:
            return new
        may_restart = should_restart(
            container, pod.spec.restart_policy, old.state.terminated.exit_code
        )
        return new if may_restart else old

    return tuple(map(status_to_show, pod.spec.init_containers, init_statuses))


def _terminate_waiting(
    pod: Pod, init_statuses: Statuses, main_statuses: Statuses
) -> tuple[Statuses, Statuses]:
    """Show the containers that a finished pod was waiting for as terminated.

    Containers whose turn had not come stay waiting. Kubernetes: `TerminatePod`.
    """

    def mark_never_ran(statuses: Statuses) -> Statuses:
        return tuple(
            replace(entry, state=NEVER_RAN) if entry.state.waiting else entry for entry in statuses
        )

    # The pod has reached every init container up to the last one that started. If none has started,
    # it has reached the first.
    started_positions = (
        position for position, init in enumerate(init_statuses, start=1) if init.container_id
    )
    reached_count = max(started_positions, default=1)
    was_initialised = (
        not init_statuses
        or any(main.container_id for main in main_statuses)
        or was_true(pod, "Initialized")
    )
    if was_initialised:
        main_statuses = mark_never_ran(main_statuses)
    return mark_never_ran(init_statuses[:reached_count]) + init_statuses[
        reached_count:
    ], main_statuses


def terminations(before: PodStatus, after: PodStatus) -> Iterator[tuple[str, str, str]]:
    """Yield (container type, exit code, reason) for each termination that is new in `after`."""
    for container_type, old, new in (
        ("init_container", before.init_container_statuses, after.init_container_statuses),
        ("container", before.container_statuses, after.container_statuses),
        (
            "ephemeral_container",
            before.ephemeral_container_statuses,
            after.ephemeral_container_statuses,
        ),
    ):
        previous = _terminations_by_id(old)
        for container_id, state in _terminations_by_id(new).items():
            if container_id not in previous:
                yield container_type, str(state.exit_code), state.reason


def _terminations_by_id(statuses: Sequence[ContainerStatus]) -> dict[str, ContainerStateTerminated]:
    states = (state.terminated for entry in statuses for state in (entry.last_state, entry.state))
    return {state.container_id: state for state in states if state and state.container_id}


def status_patch(pod: Pod, desired: PodStatus) -> Json | None:
    """Return the strategic merge patch from a pod's status to `desired`; None if equal.

    Kubernetes: `mergePodStatus`.
    """
    if desired == _comparable_status(pod.status, desired):
        return None
    # Send only the conditions that the agent owns. Our copy of another, such as a readiness gate,
    # may be stale and would undo its owner's last change.
    owned = tuple(filter(is_owned, desired.conditions))
    tree = msgspec.to_builtins(replace(desired, conditions=owned))
    deletions = condition_deletions(desired.conditions, pod.status.conditions)
    updates = [_CLEAR_REASON | condition for condition in tree.get("conditions", ())]
    tree["conditions"] = updates + deletions
    if desired.phase != pod.status.phase:
        tree = _CLEAR_REASON | tree
    if desired.pod_ips:  # a new sandbox may have a different IP
        tree["podIPs"] = [{"$patch": "replace"}, *tree["podIPs"]]
    if pod.status.host_ips and pod.status.host_ips != desired.host_ips:
        tree["hostIPs"] = [{"$patch": "replace"}, *tree["hostIPs"]]
    return {"metadata": {"uid": pod.metadata.uid}, "status": tree}


def guard_phase(pod: Pod, patch: Json) -> Json:
    """Return a status patch that cannot undo a terminal phase, however late it is applied.

    `pod` may be stale, and a cancelled request may still be applied after a later one. So the
    phase is written only when it changes, and then only to the version of the pod that we know.
    """
    if patch["status"]["phase"] == pod.status.phase:
        without_phase = {key: value for key, value in patch["status"].items() if key != "phase"}
        return patch | {"status": without_phase}
    version = {"resourceVersion": pod.metadata.resource_version}
    return patch | {"metadata": patch["metadata"] | version}


def _comparable_status(current: PodStatus, desired: PodStatus) -> PodStatus:
    """Return the current status without the differences from `desired` that need no patch.

    These are the order of the conditions, and the fields that the agent does not write.
    """
    order = {condition.type: index for index, condition in enumerate(desired.conditions)}
    reordered = sorted(
        current.conditions, key=lambda condition: order.get(condition.type, len(order))
    )
    return replace(
        current,
        conditions=tuple(reordered),
        nominated_node_name=desired.nominated_node_name,
        resize=desired.resize,
    )
