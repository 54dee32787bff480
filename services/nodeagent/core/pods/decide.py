"""Computes the next actions for one pod: `decide(...) -> Plan`. Pure.

The pod worker calls `decide` in each sync. The first of these cases that applies gives the plan:

1. The pod is deleted, terminal, evicted or past its deadline: stop it (`stop_order.py`).
2. No regular container will run again: stop the sidecars, and report the terminal phase.
3. The pod has no sandbox: create one.
4. A RestartAllContainers rule has fired, which is called a *reset*: kill the older containers.
5. An init container is not done: run the init containers one after the other.
6. Otherwise start, restart and stop each container on its own.

Cases 5 and 6 also start ephemeral containers and apply resizes. In any case, a pod's ResourceClaims
are unprepared before it gets a terminal phase.

The plan is recomputed from the current state, so performing part of it and deciding again converges
on the same result. Source: kubelet, pkg/kubelet/kuberuntime.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from datetime import datetime, timedelta

from pybernetes.api.core_v1 import Container
from pybernetes.rules.pod_resources import is_sidecar

from .admission import is_terminal
from .observed import UNKNOWN_CODE, ContainerRun, Observed, Phase
from .plan import (
    SANDBOX,
    CreateSandbox,
    Inputs,
    Plan,
    PodFailure,
    ResizeContainer,
    StartContainer,
    StopContainer,
    UnprepareClaims,
)
from .resize import resize
from .restarts import PULL_FAILED, Backoff, Reset, Waiting, reset_of, should_restart
from .status import start_time
from .stop_order import (
    DEADLINE_EXCEEDED,
    final_phase,
    probe_grace_s,
    spec_grace_s,
    stop_steps,
    terminate,
)

RESIZE_RETRY = timedelta(seconds=30)
"""Retry interval for a deferred resize, which is also retried when a pod is removed."""
SANDBOX_LOST = PodFailure(
    "SandboxChanged", "Pod lost its sandbox, as in a node reboot, and its restartPolicy is Never"
)


def decide(inputs: Inputs) -> Plan:
    """Return the next steps towards the pod's desired state.

    Kubernetes: `computePodActions`.
    """
    plan = _plan_pod(inputs)
    is_turning_terminal = plan.terminal and not is_terminal(inputs.pod)
    if is_turning_terminal and inputs.holds_claims and not inputs.observed.running():
        return _plan_unprepare(inputs)
    return plan


def _plan_unprepare(inputs: Inputs) -> Plan:
    """Plan to unprepare the pod's ResourceClaims. Until that succeeds, the pod keeps its phase.

    A terminal phase would let the control plane give the devices to another pod.

    Kubernetes: `SyncTerminatingPod`.
    """
    failure = inputs.failures.get(SANDBOX)
    if failure is not None and failure.retry_at > inputs.now:
        return Plan(recheck_at=failure.retry_at)
    return Plan((UnprepareClaims(),))


def _plan_pod(inputs: Inputs) -> Plan:
    """Plan the pod's sandbox and containers, by the cases in this module's docstring."""
    if inputs.pod.metadata.deletion_timestamp is not None:
        return terminate(inputs, terminal="")  # the exit codes will decide the phase
    if inputs.pod.status.phase in ("Succeeded", "Failed"):
        return terminate(inputs, inputs.pod.status.phase)
    deadline = _deadline(inputs)
    failure = inputs.ending
    if failure is None and deadline is not None and deadline <= inputs.now:
        failure = DEADLINE_EXCEEDED
    if failure is not None:
        return _plan_failure(inputs, failure)
    plan = _plan_live_pod(inputs)
    if deadline is not None:
        plan = replace(plan, recheck_at=min(plan.recheck_at or deadline, deadline))
    return plan


def _plan_failure(inputs: Inputs, failure: PodFailure) -> Plan:
    has_stopped = not inputs.observed.running()
    phase = final_phase(inputs) if failure.may_succeed and has_stopped else "Failed"
    return replace(terminate(inputs, phase), terminal=phase, ending=failure)


def _deadline(inputs: Inputs) -> datetime | None:
    """Return when `activeDeadlineSeconds` runs out; None if it is unset.

    Kubernetes: `pastActiveDeadline`.
    """
    deadline_s = inputs.pod.spec.active_deadline_seconds
    return None if deadline_s is None else start_time(inputs) + timedelta(seconds=deadline_s)


def _plan_live_pod(inputs: Inputs) -> Plan:
    """Plan the next steps for a pod that is not terminating."""
    observed = inputs.observed
    reset = reset_of(inputs.pod, inputs.observed)
    if phase := _terminal_phase(inputs, reset):
        return _plan_finish(inputs, phase)
    if observed.sandbox is None:
        if observed.runs and not _may_start_over(inputs, reset):
            return _plan_failure(inputs, SANDBOX_LOST)
        failure = inputs.failures.get(SANDBOX)
        if failure is not None and failure.retry_at > inputs.now:
            return Plan(recheck_at=failure.retry_at)
        return Plan((CreateSandbox(),))
    predating_reset = [run.name for run in observed.running() if _predates_reset(run, reset)]
    if predating_reset:
        return Plan(
            tuple(StopContainer(name, grace_s=0, message="killing") for name in predating_reset)
        )
    plan = _plan_init(inputs, _current_runs(observed, reset)) or _plan_containers(inputs, reset)
    if plan.terminal:
        return plan
    return _merge((plan, *_plan_ephemeral(inputs, plan), *_plan_resize(inputs, plan)))


def _may_start_over(inputs: Inputs, reset: Reset | None) -> bool:
    """Return whether a pod may get another sandbox, in which its init containers run again."""
    spec = inputs.pod.spec
    if spec.restart_policy != "Never":
        return True
    for container in spec.containers:  # a container's own policy or rules override the pod's
        run = inputs.observed.newest(container.name)
        # A container without a recorded exit counts as failed.
        exit_code = run.exit_code if run and run.finished_at else UNKNOWN_CODE
        if should_restart(container, "Never", exit_code):
            return True
        if run is not None and _predates_reset(run, reset):
            return True
    return False


def _current_runs(observed: Observed, reset: Reset | None) -> Observed:
    """Return the runs since the last sandbox creation or RestartAllContainers."""
    current = observed.since(observed.sandbox.created_at if observed.sandbox else None)
    current = current.since(reset.at if reset else None)
    # A container that was still starting at the reset must be restarted too.
    were_starting = reset.late if reset else ()
    runs = {name: history for name, history in current.runs.items() if name not in were_starting}
    return Observed(current.sandbox, runs)


def _terminal_phase(inputs: Inputs, reset: Reset | None) -> str:
    """Return the terminal phase if no container will run again, otherwise "".

    Kubernetes: `getPhase`.
    """
    spec = inputs.pod.spec
    exit_codes = []
    for container in spec.containers:
        run = inputs.observed.newest(container.name)
        if run is None or run.phase is not Phase.EXITED or _predates_reset(run, reset):
            return ""
        if should_restart(container, spec.restart_policy, run.exit_code):
            return ""
        exit_codes.append(run.exit_code)
    return "Failed" if any(exit_codes) else "Succeeded"


def _predates_reset(run: ContainerRun, reset: Reset | None) -> bool:
    return reset is not None and reset.is_after(run)


def _plan_init(inputs: Inputs, current: Observed) -> Plan | None:
    """Plan the init containers, which run one after the other; None once they are done.

    Kubernetes: `computeInitContainerActions`.
    """
    spec = inputs.pod.spec
    if not spec.init_containers:
        return None
    # Once a regular container has started, initialization is over.
    if any(current.newest(container.name) for container in spec.containers):
        return None
    runs = [(init, current.newest(init.name)) for init in spec.init_containers]
    started = [(init, run) for init, run in runs if run is not None]
    if not started:
        return _plan_start(inputs, spec.init_containers[0].name)
    # The last one that has started decides whether the next may. Sidecars are kept running
    # meanwhile.
    last_started, run = started[-1]
    plans = [
        _plan_container(inputs, init, sidecar_run)
        for init, sidecar_run in started
        if is_sidecar(init)
    ]
    if is_sidecar(last_started):
        health = inputs.health.get(last_started.name)
        is_done = run.phase is Phase.RUNNING and (health is None or health.started)
    else:
        is_done = run.has_initialised
        if run.phase is Phase.EXITED and not is_done:
            # An OOM-killed init container has failed even if its exit code is 0.
            if not should_restart(last_started, spec.restart_policy, run.exit_code or UNKNOWN_CODE):
                return _plan_finish(inputs, "Failed")
            plans.append(_plan_restart(inputs, last_started, run))
    if is_done and last_started is spec.init_containers[-1]:
        return None
    if is_done:
        following = spec.init_containers[spec.init_containers.index(last_started) + 1]
        plans.append(_plan_start(inputs, following.name))
    return _merge(plans)


def _plan_containers(inputs: Inputs, reset: Reset | None) -> Plan:
    """Plan the regular containers and the sidecars, each independently of the others."""
    spec = inputs.pod.spec
    sidecars = [init for init in spec.init_containers if is_sidecar(init)]
    plans = []
    for container in (*sidecars, *spec.containers):
        run = inputs.observed.newest(container.name)
        if run is None or _predates_reset(run, reset):
            plans.append(_plan_start(inputs, container.name))
        else:
            plans.append(_plan_container(inputs, container, run))
    return _merge(plans)


def _plan_container(inputs: Inputs, container: Container, run: ContainerRun) -> Plan:
    """Plan a container that has run before.

    An exited one is restarted if its policy allows. A running one is stopped if its image has
    changed or a probe has failed.
    """
    policy = inputs.pod.spec.restart_policy
    if run.phase is Phase.EXITED:
        if should_restart(container, policy, run.exit_code):
            return _plan_restart(inputs, container, run)
        return Plan()
    is_init = container in inputs.pod.spec.init_containers
    subject = "Init container" if is_init else "Container"
    restart_note = "" if is_init else ", will be restarted"
    if run.is_outdated(container.image):
        message = f"{subject} {container.name} definition changed{restart_note}"
        stop = StopContainer(container.name, spec_grace_s(inputs.pod), message)
        return Plan((stop, StartContainer(container.name, run.attempt + 1)))
    health = inputs.health.get(container.name)
    if health is None or health.failed is None:
        return Plan()
    message = f"{subject} {container.name} failed {health.failed.value.lower()} probe"
    policy = container.restart_policy or policy
    if policy != "Never":
        message += restart_note
    grace_s = probe_grace_s(inputs.pod, container, health.failed)
    stop = StopContainer(container.name, grace_s, message)
    is_backoff_over = inputs.backoffs.get(container.name, Backoff()).until(run) <= inputs.now
    # The restart is planned together with the stop: if the container exits with 0 on its stop
    # signal, the next sync would take it for completed.
    if policy == "OnFailure" and is_backoff_over:
        return Plan((stop, *_plan_start(inputs, container.name).steps))
    return Plan((stop,))


def _plan_start(inputs: Inputs, name: str) -> Plan:
    """Plan the next run of a container, or a wait if its last start failed recently."""
    failure = inputs.failures.get(name)
    if failure is not None and failure.retry_at > inputs.now:
        return Plan(recheck_at=failure.retry_at, waiting={name: failure.waiting_status})
    previous_run = inputs.observed.newest(name)
    start = StartContainer(name, previous_run.attempt + 1 if previous_run else 0)
    if failure is not None and failure.reason == PULL_FAILED:
        # A kubelet shows the last failure until the next pull has ended.
        return Plan((start,), waiting={name: failure.waiting_status})
    return Plan((start,))


def _plan_restart(inputs: Inputs, container: Container, run: ContainerRun) -> Plan:
    """Plan the restart of an exited container, or its wait in CrashLoopBackOff.

    Kubernetes: `doBackOff`.
    """
    backoff = inputs.backoffs.get(container.name, Backoff())
    restart_at = backoff.until(run)
    if restart_at <= inputs.now or run.is_outdated(container.image):
        return _plan_start(inputs, container.name)
    meta = inputs.pod.metadata
    message = (
        f"back-off {_format_duration(backoff.delay_s)} restarting failed container={container.name}"
        f" pod={meta.name}_{meta.namespace}({meta.uid})"
    )
    waiting = Waiting("CrashLoopBackOff", message)
    return Plan(recheck_at=restart_at, waiting={container.name: waiting})


def _plan_finish(inputs: Inputs, terminal: str) -> Plan:
    """Plan to stop the remaining sidecars; the pod is terminal once they have exited."""
    return Plan(stop_steps(inputs.pod, inputs.observed), terminal=terminal)


def _plan_ephemeral(inputs: Inputs, plan: Plan) -> Iterator[Plan]:
    """Plan to start each ephemeral container once.

    It waits if its target container has stopped, or is about to start for the first time. Otherwise
    the start is attempted, and fails if the target has never run.
    """
    for container in inputs.pod.spec.ephemeral_containers:
        target = inputs.observed.newest(container.target_container_name)
        if target is None:
            awaits_target = StartContainer(container.target_container_name, attempt=0) in plan.steps
        else:
            awaits_target = target.phase is not Phase.RUNNING
        if inputs.observed.newest(container.name) is None and not awaits_target:
            yield _plan_start(inputs, container.name)


def _plan_resize(inputs: Inputs, plan: Plan) -> Iterator[Plan]:
    """Plan to resize the running containers that `plan` does not stop.

    Kubernetes: `computePodResizeAction`.
    """
    stopped = {step.name for step in plan.steps if isinstance(step, StopContainer)}
    resize_plan = resize(inputs.pod, inputs.observed, inputs.shortage, inputs.started_with)
    if resize_plan.pending:
        yield Plan(recheck_at=inputs.now + RESIZE_RETRY)
    for change in resize_plan.changes:
        if change.name in stopped:
            continue
        failure = inputs.failures.get(change.name)
        if failure is not None and failure.retry_at > inputs.now:
            yield Plan(recheck_at=failure.retry_at)
        elif change.restarts:
            text = f"Container {change.name} resize requires restart"
            stop = StopContainer(change.name, spec_grace_s(inputs.pod), text)
            # The start is planned here, so that it does not depend on the restart policy.
            yield Plan((stop, *_plan_start(inputs, change.name).steps))
        else:
            yield Plan((ResizeContainer(change.name, change.limits),))


def _format_duration(seconds: int) -> str:
    """Format a duration as Go does: 10s, 1m20s, 5m0s."""
    minutes, rest = divmod(seconds, 60)
    return f"{minutes}m{rest}s" if minutes else f"{rest}s"


def _merge(plans: Iterable[Plan]) -> Plan:
    """Return one plan with the steps of all, and their earliest recheck."""
    plans = list(plans)
    rechecks = [plan.recheck_at for plan in plans if plan.recheck_at is not None]
    return Plan(
        steps=tuple(step for plan in plans for step in plan.steps),
        recheck_at=min(rechecks, default=None),
        waiting={name: why for plan in plans for name, why in plan.waiting.items()},
    )
