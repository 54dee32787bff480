"""The lifecycle of a simulated pod: its current status, and when that next changes. Pure.

It runs the real agent's decisions on in-memory containers. All state is in the pod's status, so a
restarted process resumes where the previous one stopped.

`advance` rebuilds the containers from the status. Then it asks `decide` for steps and applies them,
until there are none or the pod's `Behaviour` delays them.
"""

import math
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Final

from pybernetes.api.core_v1 import Pod, PodStatus
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules.pod_resources import is_sidecar

from ..pods.container_status import Report
from ..pods.decide import decide
from ..pods.ephemeral_containers import all_containers
from ..pods.observed import ContainerRun, Observed, Phase, Sandbox
from ..pods.plan import (
    CreateSandbox,
    Inputs,
    Plan,
    ReleaseNetwork,
    RemoveSandbox,
    ResizeContainer,
    StartContainer,
    Step,
    StopContainer,
    UnprepareClaims,
)
from ..pods.probes import Health
from ..pods.resize import limits_of, resize
from ..pods.restarts import BACKOFF_INITIAL_S, BACKOFF_MAX_S, NOT_MOUNTED, Backoff, Failure
from ..pods.status import status
from .behaviour import Behaviour
from .boots import FIRST_BOOT, is_of_boot, with_boot, without_earlier_boots
from .observed import observed_of, started_run

TERMINATED: Final = 143
"""The exit code after SIGTERM."""
_READY_CONDITIONS: Final = ("Ready", "ContainersReady")
"""Conditions that other components also write."""
_NEVER: Final = datetime.max.replace(tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class PodIps:
    """The IP addresses of a pod and its node."""

    ip: str
    node_ip: str


@dataclass(frozen=True, slots=True)
class PodState:
    """A simulated pod's status, and when it next changes."""

    status: PodStatus
    is_removed: bool = False
    """The pod is deleted and fully cleaned up."""
    changes_at: datetime | None = None
    """The time of the next status change; None if no change is scheduled."""


def is_terminal(status: PodStatus) -> bool:
    """Return whether a pod is in a terminal phase with no running containers."""
    is_running = any(container.state.running for container in status.container_statuses)
    return status.phase in ("Succeeded", "Failed") and not is_running


def is_steady(pod: Pod, behaviour: Behaviour, boot: str = FIRST_BOOT) -> bool:
    """Return whether a pod is terminal, or ready with no change ahead: the common case."""
    meta = pod.metadata
    spec = pod.spec
    pod_status = pod.status
    if meta.deletion_timestamp is not None:
        return False
    if is_terminal(pod_status):
        return True
    has_no_change_ahead = (
        behaviour.lasts_s is None  # the containers never exit
        and behaviour.fails is None
        and behaviour.ready_after_s < math.inf
        and not behaviour.containers  # no container has a rule of its own
        and spec.active_deadline_seconds is None
        and not spec.readiness_gates
    )
    return (
        has_no_change_ahead
        and pod_status.phase == "Running"
        and pod_status.observed_generation == meta.generation
        and all(entry.state.running and entry.ready for entry in pod_status.container_statuses)
        and all(is_of_boot(entry.container_id, boot) for entry in pod_status.container_statuses)
        and all(
            entry.status == "True"
            for entry in pod_status.conditions
            if entry.type in _READY_CONDITIONS
        )
    )


def advance(
    pod: Pod, behaviour: Behaviour, ips: PodIps, now: datetime, boot: str = FIRST_BOOT
) -> PodState:
    """Advance a pod's simulation to `now`, on a node whose current boot is `boot`.

    Differs: init containers that have completed do not run again after a reboot.
    """
    observed = without_earlier_boots(observed_of(pod), boot, now)
    failures = failures_of(pod, behaviour)
    awaits_volumes = has_mount_failure(failures)
    while True:
        observed = _exit_expired(pod, observed, behaviour, now)
        health = {
            run.name: Health(started=True, ready=ready_at(run, behaviour) <= now)
            for run in observed.running()
        }
        inputs = Inputs(
            pod=pod,
            observed=observed,
            health=health,
            backoffs=_backoffs(observed, boot),
            now=now,
            failures=failures,
            awaits_volumes=awaits_volumes,
        )
        plan = decide(inputs)
        due_at = _due_at(pod, plan, behaviour, now)
        if due_at > now or not _steps_to_simulate(plan):
            break
        for step in _steps_to_simulate(plan):
            observed = _apply_step(pod, observed, step, ips, now, boot)
    return PodState(
        status=status(Report(inputs, plan, ips.node_ip, resize(pod, observed))),
        is_removed=plan.finished,
        changes_at=next_change(inputs, behaviour, due_at, plan.recheck_at),
    )


def _steps_to_simulate(plan: Plan) -> list[Step]:
    """Return the plan's steps without ReleaseNetwork: the caller of `advance` frees pod IPs."""
    return [step for step in plan.steps if not isinstance(step, ReleaseNetwork)]


def _due_at(pod: Pod, plan: Plan, behaviour: Behaviour, now: datetime) -> datetime:
    """Return when the plan's steps complete, given the start and stop delays."""
    deadline = pod.metadata.deletion_timestamp
    if any(isinstance(step, CreateSandbox) for step in plan.steps):
        return starts_at(pod, behaviour, now)
    if deadline and any(isinstance(step, StopContainer) for step in plan.steps):
        grace_s = pod.metadata.deletion_grace_period_seconds or 0
        duration_s = _pre_stop_sleep_s(pod) + behaviour.stops_after_s
        # The deletion timestamp is the end of the grace period, which also limits the duration.
        return deadline - timedelta(seconds=max(0, grace_s - duration_s))
    return now


def _pre_stop_sleep_s(pod: Pod) -> int:
    """Return the duration of the longest preStop sleep hook."""
    hooks = [
        container.lifecycle.pre_stop for container in pod.spec.containers if container.lifecycle
    ]
    return max((hook.sleep.seconds for hook in hooks if hook and hook.sleep), default=0)


def _apply_step(
    pod: Pod, observed: Observed, step: Step, ips: PodIps, now: datetime, boot: str
) -> Observed:
    """Apply a step to the observed state."""
    match step:
        case CreateSandbox():
            return replace(observed, sandbox=Sandbox(ips.ip))
        case RemoveSandbox():
            return replace(observed, sandbox=None)
        case StartContainer(name, attempt):
            container = next(spec for spec in all_containers(pod) if spec.name == name)
            run_id = with_boot(f"simulated://{pod.metadata.uid}/{name}/{attempt}", boot)
            run = started_run(name, container.image, run_id, attempt, now)
            return _with_run(observed, replace(run, limits=limits_of(pod, container)))
        case StopContainer(name):
            run = observed.runs[name][-1]
            return _with_run(observed, _as_exited(run, now, TERMINATED))
        case ResizeContainer(name, limits):
            return _with_run(observed, replace(observed.runs[name][-1], limits=limits))
        case UnprepareClaims() | ReleaseNetwork():
            return observed


def _exit_expired(pod: Pod, observed: Observed, behaviour: Behaviour, now: datetime) -> Observed:
    """Exit the containers whose run time has elapsed."""
    for run, exits_at, exit_code in exits(pod, observed, behaviour):
        if exits_at <= now:
            observed = _with_run(observed, _as_exited(run, exits_at, exit_code))
    return observed


def exits(
    pod: Pod, observed: Observed, behaviour: Behaviour
) -> Iterator[tuple[ContainerRun, datetime, int]]:
    """Yield (run, exit time, exit code) for the running containers that exit on their own."""
    init_names = {init.name for init in pod.spec.init_containers if not is_sidecar(init)}
    main_names = {container.name for container in pod.spec.containers}
    for run in observed.running():
        of_container = behaviour.of(run.name, run.attempt)
        has_own_rule = of_container is not behaviour
        if not has_own_rule and run.name in init_names:  # by default it succeeds at once
            yield run, run.started_at, 0
        elif (has_own_rule or run.name in main_names) and of_container.lasts_s is not None:
            yield run, _after(run.started_at, of_container.lasts_s), of_container.exit_code


def starts_at(pod: Pod, behaviour: Behaviour, now: datetime) -> datetime:
    """Return when the pod's sandbox is created."""
    return _after(pod.status.start_time or now, behaviour.starts_after_s)


def ready_at(run: ContainerRun, behaviour: Behaviour) -> datetime:
    """Return when a running container becomes ready."""
    return _after(run.started_at, behaviour.of(run.name, run.attempt).ready_after_s)


def next_change(inputs: Inputs, behaviour: Behaviour, *others: datetime | None) -> datetime | None:
    """Return the next time at which a container becomes ready or exits, or one of `others`."""
    times = (
        *others,
        *(ready_at(run, behaviour) for run in inputs.observed.running()),
        *(exits_at for _, exits_at, _ in exits(inputs.pod, inputs.observed, behaviour)),
    )
    return min((time for time in times if time and inputs.now < time < _NEVER), default=None)


def _after(start: datetime, delay_s: float) -> datetime:
    return _NEVER if delay_s == math.inf else start + timedelta(seconds=delay_s)


def _as_exited(run: ContainerRun, finished_at: datetime, exit_code: int) -> ContainerRun:
    return replace(run, phase=Phase.EXITED, finished_at=finished_at, exit_code=exit_code)


def _with_run(observed: Observed, run: ContainerRun) -> Observed:
    """Add or replace a run, keeping the last two."""
    other_runs = [
        other for other in observed.runs.get(run.name, ()) if other.attempt != run.attempt
    ]
    return replace(observed, runs={**observed.runs, run.name: (*other_runs[-1:], run)})


def failures_of(pod: Pod, behaviour: Behaviour) -> dict[str, Failure]:
    """Return the configured start failures, which last until the behaviour changes."""
    return {
        container.name: Failure(*fails, retry_at=_NEVER)
        for container in all_containers(pod)
        if (fails := behaviour.of(container.name).fails)
    }


def has_mount_failure(failures: dict[str, Failure]) -> bool:
    return any(failure.reason == NOT_MOUNTED for failure in failures.values())


def _backoffs(observed: Observed, boot: str) -> dict[str, Backoff]:
    """Return each container's restart backoff, derived from its restart count.

    A reboot ends a backoff, because a kubelet keeps it in memory.
    """
    return {
        name: Backoff(_backoff_delay_s(runs[-1].attempt))
        for name, runs in observed.runs.items()
        if is_of_boot(runs[-1].id, boot)
    }


def _backoff_delay_s(attempt: int) -> int:
    """Return the back-off after a run: none after the first, then doubling up to the maximum."""
    if attempt == 0:
        return 0
    doublings = min(attempt - 1, 5)  # five exceed the maximum already
    return min(BACKOFF_INITIAL_S << doublings, BACKOFF_MAX_S)
