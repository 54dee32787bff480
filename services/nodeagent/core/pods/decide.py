"""Computes the next actions for one pod: `decide(...) -> Plan`. Pure.

The plan is recomputed from the current state, so performing part of it and deciding again converges
on the same result. Source: kubelet, pkg/kubelet/kuberuntime (computePodActions).
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from datetime import datetime, timedelta

from pybernetes.api.core_v1 import Container
from pybernetes.rules.pod_resources import is_sidecar

from .observed import UNKNOWN_CODE, ContainerRun, Observed, Phase
from .plan import (
    CreateSandbox,
    Inputs,
    Plan,
    PodFailure,
    ResizeContainer,
    StartContainer,
    StopContainer,
)
from .resize import resize
from .restarts import Backoff, Reset, reset_of, restarts
from .status import start_time
from .stop_order import DEADLINE_EXCEEDED, probe_grace_s, spec_grace_s, stop_steps, terminate

RESIZE_RETRY = timedelta(seconds=30)
"""Retry interval for a deferred resize, which is also retried when a pod is removed."""
SANDBOX_LOST = PodFailure(
    "SandboxChanged", "Pod lost its sandbox, as in a node reboot, and its restartPolicy is Never"
)


def decide(inputs: Inputs) -> Plan:
    """Return the next steps towards the pod's desired state."""
    if inputs.pod.metadata.deletion_timestamp is not None:
        return terminate(inputs, "")
    if inputs.pod.status.phase in ("Succeeded", "Failed"):
        return terminate(inputs, inputs.pod.status.phase)
    deadline = _deadline(inputs)
    failure = inputs.ending
    if failure is None and deadline is not None and deadline <= inputs.now:
        failure = DEADLINE_EXCEEDED
    if failure is not None:
        return _fail(inputs, failure)
    plan = _sync(inputs)
    if deadline is not None:
        plan = replace(plan, recheck_at=min(filter(None, (plan.recheck_at, deadline))))
    return plan


def _fail(inputs: Inputs, failure: PodFailure) -> Plan:
    return replace(terminate(inputs, "Failed"), terminal="Failed", ending=failure)


def _deadline(inputs: Inputs) -> datetime | None:
    deadline_s = inputs.pod.spec.active_deadline_seconds
    return None if deadline_s is None else start_time(inputs) + timedelta(seconds=deadline_s)


def _sync(inputs: Inputs) -> Plan:
    """Plan the next steps for a pod that is not terminating."""
    observed = inputs.observed
    reset = reset_of(inputs.pod, inputs.observed)
    if outcome := _outcome(inputs, reset):
        return _finish(inputs, outcome)
    if observed.sandbox is None:
        if observed.runs and not _may_start_over(inputs, reset):
            return _fail(inputs, SANDBOX_LOST)
        failure = inputs.failures.get("")
        if failure is not None and failure.retry_at > inputs.now:
            return Plan(recheck_at=failure.retry_at)
        return Plan((CreateSandbox(),))
    stale = [run.name for run in observed.running() if _is_earlier(run, reset)]
    if stale:
        return Plan(tuple(StopContainer(name, 0, "killing") for name in stale))
    plan = _initialise(inputs, _current(observed, reset)) or _run(inputs, reset)
    if plan.terminal:
        return plan
    return _merge((plan, *_start_ephemeral(inputs, plan), *_resize(inputs, plan)))


def _may_start_over(inputs: Inputs, reset: Reset | None) -> bool:
    """Return whether a pod may get another sandbox, in which its init containers run again."""
    spec = inputs.pod.spec
    if spec.restart_policy != "Never":
        return True
    runs = ((each, inputs.observed.newest(each.name)) for each in spec.containers)
    return any(
        restarts(each, "Never", run.exit_code if run and run.finished_at else UNKNOWN_CODE)
        or (run is not None and _is_earlier(run, reset))
        for each, run in runs
    )


def _current(observed: Observed, reset: Reset | None) -> Observed:
    """Return the runs since the last sandbox creation or RestartAllContainers."""
    current = observed.since(observed.sandbox.created_at if observed.sandbox else None)
    current = current.since(reset.at if reset else None)
    late = reset.late if reset else ()
    return Observed(
        current.sandbox, {name: runs for name, runs in current.runs.items() if name not in late}
    )


def _outcome(inputs: Inputs, reset: Reset | None) -> str:
    """Return the terminal phase if no container will run again, otherwise ""."""
    spec = inputs.pod.spec
    codes = []
    for container in spec.containers:
        run = inputs.observed.newest(container.name)
        if run is None or run.phase is not Phase.EXITED or _is_earlier(run, reset):
            return ""
        if restarts(container, spec.restart_policy, run.exit_code):
            return ""
        codes.append(run.exit_code)
    return "Failed" if any(codes) else "Succeeded"


def _is_earlier(run: ContainerRun, reset: Reset | None) -> bool:
    return reset is not None and reset.is_earlier(run)


def _initialise(inputs: Inputs, current: Observed) -> Plan | None:
    """Run init containers one after the other; None once they are done."""
    spec = inputs.pod.spec
    if not spec.init_containers or any(current.newest(each.name) for each in spec.containers):
        return None
    runs = [(each, current.newest(each.name)) for each in spec.init_containers]
    started = [(each, run) for each, run in runs if run is not None]
    if not started:
        return _start(inputs, spec.init_containers[0].name)
    last, run = started[-1]
    plans = [
        _sync_container(inputs, each, sidecar_run)
        for each, sidecar_run in started
        if is_sidecar(each)
    ]
    if is_sidecar(last):
        health = inputs.health.get(last.name)
        is_done = run.phase is Phase.RUNNING and (health is None or health.started)
    else:
        is_done = run.has_initialised
        if run.phase is Phase.EXITED and not is_done:
            if not restarts(last, spec.restart_policy, run.exit_code or UNKNOWN_CODE):
                return _finish(inputs, "Failed")
            plans.append(_restart(inputs, last, run))
    if is_done and last is spec.init_containers[-1]:
        return None
    if is_done:
        following = spec.init_containers[spec.init_containers.index(last) + 1]
        plans.append(_start(inputs, following.name))
    return _merge(plans)


def _run(inputs: Inputs, reset: Reset | None) -> Plan:
    """Start, restart and stop regular containers and sidecars independently."""
    spec = inputs.pod.spec
    sidecars = [each for each in spec.init_containers if is_sidecar(each)]
    plans = []
    for container in (*sidecars, *spec.containers):
        run = inputs.observed.newest(container.name)
        if run is None or _is_earlier(run, reset):
            plans.append(_start(inputs, container.name))
        else:
            plans.append(_sync_container(inputs, container, run))
    return _merge(plans)


def _sync_container(inputs: Inputs, container: Container, run: ContainerRun) -> Plan:
    """Restart an exited container if the policy allows; stop one that failed its probes."""
    policy = inputs.pod.spec.restart_policy
    if run.phase is Phase.EXITED:
        if restarts(container, policy, run.exit_code):
            return _restart(inputs, container, run)
        return Plan()
    kind = "Init container" if is_sidecar(container) else "Container"
    if run.is_outdated(container.image):
        message = f"{kind} {container.name} definition changed, will be restarted"
        stop = StopContainer(container.name, spec_grace_s(inputs.pod), message)
        return Plan((stop, StartContainer(container.name, run.attempt + 1)))
    health = inputs.health.get(container.name)
    if health is None or health.failed is None:
        return Plan()
    message = f"{kind} {container.name} failed {health.failed.value.lower()} probe"
    policy = container.restart_policy or policy
    if policy != "Never":
        message += ", will be restarted"
    grace_s = probe_grace_s(inputs.pod, container, health.failed)
    stop = StopContainer(container.name, grace_s, message)
    is_due = inputs.backoffs.get(container.name, Backoff()).until(run) <= inputs.now
    if policy == "OnFailure" and is_due:  # even if it exits with 0 on its stop signal
        return Plan((stop, *_start(inputs, container.name).steps))
    return Plan((stop,))


def _start(inputs: Inputs, name: str) -> Plan:
    """Start the next run of a container, unless it is backing off after a failure."""
    failure = inputs.failures.get(name)
    if failure is not None and failure.retry_at > inputs.now:
        return Plan(recheck_at=failure.retry_at, waiting={name: failure.waiting_status})
    before = inputs.observed.newest(name)
    return Plan((StartContainer(name, before.attempt + 1 if before else 0),))


def _restart(inputs: Inputs, container: Container, run: ContainerRun) -> Plan:
    backoff = inputs.backoffs.get(container.name, Backoff())
    until = backoff.until(run)
    if until <= inputs.now or run.is_outdated(container.image):
        return _start(inputs, container.name)
    pod = inputs.pod.metadata
    message = (
        f"back-off {_duration(backoff.delay_s)} restarting failed container={container.name}"
        f" pod={pod.name}_{pod.namespace}({pod.uid})"
    )
    return Plan(recheck_at=until, waiting={container.name: ("CrashLoopBackOff", message)})


def _finish(inputs: Inputs, terminal: str) -> Plan:
    """Stop the remaining sidecars; the pod is terminal once they have exited."""
    return Plan(stop_steps(inputs.pod, inputs.observed), terminal=terminal)


def _start_ephemeral(inputs: Inputs, plan: Plan) -> Iterator[Plan]:
    """Start ephemeral containers, each once. The start fails if the target has never run."""
    for each in inputs.pod.spec.ephemeral_containers:
        target = inputs.observed.newest(each.target_container_name)
        is_starting = StartContainer(each.target_container_name, 0) in plan.steps
        is_waiting = target.phase is not Phase.RUNNING if target else is_starting
        if inputs.observed.newest(each.name) is None and not is_waiting:
            yield _start(inputs, each.name)


def _resize(inputs: Inputs, plan: Plan) -> Iterator[Plan]:
    """Resize the running containers that the plan does not stop."""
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
            yield Plan((stop, *_start(inputs, change.name).steps))  # whatever its exit code
        else:
            yield Plan((ResizeContainer(change.name, change.limits),))


def _duration(seconds: int) -> str:
    """Format a duration as Go does: 10s, 1m20s, 5m0s."""
    minutes, rest = divmod(seconds, 60)
    return f"{minutes}m{rest}s" if minutes else f"{rest}s"


def _merge(plans: Iterable[Plan]) -> Plan:
    plans = list(plans)
    rechecks = [plan.recheck_at for plan in plans if plan.recheck_at is not None]
    return Plan(
        steps=tuple(step for plan in plans for step in plan.steps),
        recheck_at=min(rechecks, default=None),
        waiting={name: message for plan in plans for name, message in plan.waiting.items()},
    )
