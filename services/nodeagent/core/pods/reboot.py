"""Corrects what a runtime reports of a pod after its node's reboot. Pure.

After a reboot, the runtime may have lost a run. Such a run gets the kubelet's reason `UNKNOWN`,
unless the pod's status says how it ended. The runtime may also report success for a run that the
shutdown has cut short, which gets containerd's reason `REBOOTED`. Both kinds have a nonzero exit
code. `pods/termination.py` applies the corrections.

Source: kubelet, pkg/kubelet/kubelet_pods.go (convertToAPIContainerStatuses).
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from pybernetes.api.core_v1 import ContainerState, ContainerStatus, Pod

from .ephemeral_containers import all_containers
from .observed import REBOOTED, REBOOTED_CODE, UNKNOWN, UNKNOWN_CODE, ContainerRun, Observed, Phase
from .restarts import should_restart

LOST: Final = "The container could not be located after the node restarted"
INTERRUPTED: Final = "The node shut down, and the container exited with code 0 on its stop signal"
KILLED_CODE: Final = 137


def completed_runs(pod: Pod, observed: Observed) -> Iterator[ContainerRun]:
    """Yield the runs that exited with code 0, and whose container is not restarted after that
    code.
    """
    for container in all_containers(pod):
        for run in observed.runs.get(container.name, ()):
            is_success = run.phase is Phase.EXITED and run.exit_code == 0
            if is_success and not should_restart(container, pod.spec.restart_policy, 0):
                yield run


def as_interrupted(run: ContainerRun) -> ContainerRun:
    """Return a run as failed: it exited with 0 only because a shutdown told it to stop."""
    return replace(run, exit_code=REBOOTED_CODE, reason=REBOOTED, message=INTERRUPTED)


def killed_runs(observed: Observed) -> Iterator[ContainerRun]:
    """Yield the runs whose exit by SIGKILL the runtime has seen."""
    for history in observed.runs.values():
        for run in history:
            if run.phase is Phase.EXITED and run.exit_code == KILLED_CODE and run.reason != UNKNOWN:
                yield run


def as_powered_off(run: ContainerRun) -> ContainerRun:
    """Return a killed run as it would look after a power loss, when nothing sees its exit."""
    return replace(run, finished_at=run.started_at, exit_code=REBOOTED_CODE, reason=REBOOTED)


def lost_runs(pod: Pod, observed: Observed) -> Iterator[ContainerRun]:
    """Yield the runs that the pod's status shows, but the runtime no longer has."""
    status = pod.status
    for container in (
        *status.init_container_statuses,
        *status.container_statuses,
        *status.ephemeral_container_statuses,
    ):
        observed_attempts = [run.attempt for run in observed.runs.get(container.name, ())]
        # while a container waits for its restart, lastState is the newest run
        states = (
            (container.last_state,)
            if container.state.waiting
            else (container.state, container.last_state)
        )
        # The newest state belongs to attempt `restart_count`, and the other to the attempt before.
        attempts_newest_first = range(container.restart_count, -1, -1)
        for attempt, state in zip(attempts_newest_first, states, strict=False):
            if attempt in observed_attempts:
                continue
            if run := _rebuild_run(container, state, attempt):
                yield run


def has_stale_readiness(pod: Pod, observed: Observed) -> bool:
    """Return whether the pod's status shows a container as ready that no longer runs."""
    running = {run.name for run in observed.running()}
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    # A completed init container is ready too, but its state is not `running`.
    shown = {status.name for status in statuses if status.ready and status.state.running}
    return not shown <= running


def _rebuild_run(
    status: ContainerStatus, state: ContainerState, attempt: int
) -> ContainerRun | None:
    """Rebuild an exited run from a reported state; None if the container never started."""
    reported = state.terminated or state.running
    if reported is None or reported.started_at is None:
        return None
    ended = state.terminated
    return ContainerRun(
        name=status.name,
        attempt=attempt,
        id=ended.container_id if ended else status.container_id,
        image=status.image,
        image_id=status.image_id,
        phase=Phase.EXITED,
        started_at=reported.started_at,
        finished_at=ended.finished_at if ended else reported.started_at,
        exit_code=ended.exit_code if ended else UNKNOWN_CODE,
        reason=ended.reason if ended else UNKNOWN,
        message=ended.message if ended else LOST,
        is_lost=True,
    )
