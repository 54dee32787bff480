"""Recovers a simulated pod's state from its status, the only place where it is stored."""

from dataclasses import replace
from datetime import datetime

from pybernetes.api.core_v1 import ContainerState, ContainerStatus, Pod

from ..pods.ephemeral_containers import all_containers
from ..pods.observed import ContainerRun, Limits, Observed, Phase, Sandbox
from ..pods.resize import limits_of, with_allocated_resources


def observed_of(pod: Pod) -> Observed:
    """Reconstruct the runtime state from a pod's status."""
    status = pod.status
    # During a resize, the resources that the node has allocated count, not the spec's new ones.
    containers = all_containers(with_allocated_resources(pod))
    limits = {container.name: limits_of(pod, container) for container in containers}
    statuses = (
        *status.init_container_statuses,
        *status.container_statuses,
        *status.ephemeral_container_statuses,
    )
    runs_by_name = {}
    for container_status in statuses:
        if runs := _runs(container_status, limits.get(container_status.name)):
            runs_by_name[container_status.name] = runs
    return Observed(sandbox=Sandbox(status.pod_ip) if status.pod_ip else None, runs=runs_by_name)


def _runs(status: ContainerStatus, limits: Limits | None) -> tuple[ContainerRun, ...]:
    """Return the last two runs that a container's status shows, oldest first."""
    newest = status.state
    before = status.last_state
    if newest.waiting is not None:  # waiting to restart, so lastState is the newest run
        newest = before
        before = ContainerState()
    runs = (
        _rebuild_run(status, before, status.restart_count - 1, limits),
        _rebuild_run(status, newest, status.restart_count, limits),
    )
    return tuple(run for run in runs if run is not None)


def _rebuild_run(
    status: ContainerStatus, state: ContainerState, attempt: int, limits: Limits | None
) -> ContainerRun | None:
    """Return the run that a state describes; None if the state has no start time.

    `attempt` is the container's restart count during that run.
    """
    if state.running is not None and state.running.started_at is not None:
        run = started_run(
            status.name, status.image, status.container_id, attempt, state.running.started_at
        )
        return replace(run, limits=limits)
    if state.terminated is None or state.terminated.started_at is None:
        return None
    terminated = state.terminated
    run = started_run(
        status.name, status.image, terminated.container_id, attempt, state.terminated.started_at
    )
    return replace(
        run,
        phase=Phase.EXITED,
        finished_at=terminated.finished_at,
        exit_code=terminated.exit_code,
        reason=terminated.reason,
        message=terminated.message,
    )


def started_run(name: str, image: str, id: str, attempt: int, started_at: datetime) -> ContainerRun:
    """Return a run that has just started."""
    return ContainerRun(
        name=name,
        attempt=attempt,
        id=id,
        image=image,
        image_id=image,
        phase=Phase.RUNNING,
        started_at=started_at,
        spec_image=image,
    )
