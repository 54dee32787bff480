"""Computes the next actions for one pod: `decide(...) -> Plan`. Pure.

The plan is recomputed from the current state, so performing part of it and deciding again converges
on the same result. Source: kubelet, pkg/kubelet/kuberuntime (computePodActions).
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from datetime import datetime, timedelta

from pybernetes.api.core_v1 import Container

from .observed import ContainerRun, Observed, Phase
from .plan import (
    CreateSandbox,
    Inputs,
    Plan,
    ResizeContainer,
    StartContainer,
    StopContainer,
)
from .resize import resize
from .restarts import Backoff, Reset, reset_of, restarts
from .stop_order import DEADLINE_EXCEEDED, end, is_sidecar, own_grace_s, probe_grace_s, stops

RESIZE_RETRY = timedelta(seconds=30)
"""Retry interval for a deferred resize, which is also retried when a pod is removed."""


def decide(seen: Inputs) -> Plan:
    """Return the next steps towards the pod's desired state."""
    if seen.pod.metadata.deletion_timestamp is not None:
        return end(seen, "")
    if seen.pod.status.phase in ("Succeeded", "Failed"):
        return end(seen, seen.pod.status.phase)
    over_at = _deadline(seen)
    ending = seen.ending
    if ending is None and over_at is not None and over_at <= seen.now:
        ending = DEADLINE_EXCEEDED
    if ending is not None:
        return replace(end(seen, "Failed"), terminal="Failed", ending=ending)
    plan = _go_on(seen)
    if over_at is not None:
        plan = replace(plan, recheck_at=min(filter(None, (plan.recheck_at, over_at))))
    return plan


def _deadline(seen: Inputs) -> datetime | None:
    deadline_s, start = seen.pod.spec.active_deadline_seconds, seen.pod.status.start_time
    if deadline_s is None or start is None:
        return None
    return start + timedelta(seconds=deadline_s)


def _go_on(seen: Inputs) -> Plan:
    """Plan the next steps for a pod that is not terminating."""
    observed, reset = seen.observed, reset_of(seen.pod, seen.observed)
    if outcome := _outcome(seen, reset):
        return _over(seen, outcome)
    if observed.sandbox is None:
        failure = seen.failures.get("")
        if failure is not None and failure.retry_at > seen.now:
            return Plan(recheck_at=failure.retry_at)
        return Plan((CreateSandbox(),))
    left = [run.name for run in observed.running() if _is_earlier(run, reset)]
    if left:
        return Plan(tuple(StopContainer(name, 0, "killing") for name in left))
    plan = _initialise(seen, _current(observed, reset)) or _run(seen, reset)
    return plan if plan.terminal else _merge((plan, *_debug(seen), *_resize(seen, plan)))


def _current(observed: Observed, reset: Reset | None) -> Observed:
    """Return the runs since the last sandbox creation or RestartAllContainers."""
    kept = observed.since(observed.sandbox.created_at if observed.sandbox else None)
    kept, late = kept.since(reset.at if reset else None), reset.late if reset else ()
    return Observed(kept.sandbox, {name: it for name, it in kept.runs.items() if name not in late})


def _outcome(seen: Inputs, reset: Reset | None) -> str:
    """Return the terminal phase if no container will run again, otherwise ""."""
    spec, codes = seen.pod.spec, []
    for container in spec.containers:
        run = seen.observed.newest(container.name)
        if run is None or run.phase is not Phase.EXITED or _is_earlier(run, reset):
            return ""
        if restarts(container, spec.restart_policy, run.exit_code):
            return ""
        codes.append(run.exit_code)
    return "Failed" if any(codes) else "Succeeded"


def _is_earlier(run: ContainerRun, reset: Reset | None) -> bool:
    return reset is not None and reset.is_earlier(run)


def _initialise(seen: Inputs, current: Observed) -> Plan | None:
    """Run init containers one after the other; None once they are done."""
    spec = seen.pod.spec
    if not spec.init_containers or any(current.newest(each.name) for each in spec.containers):
        return None
    runs = [(each, current.newest(each.name)) for each in spec.init_containers]
    begun = [(each, run) for each, run in runs if run is not None]
    if not begun:
        return _start(seen, spec.init_containers[0].name)
    last, run = begun[-1]
    plans = [_keep(seen, each, its) for each, its in begun if is_sidecar(each)]
    if is_sidecar(last):
        health = seen.health.get(last.name)
        is_done = run.phase is Phase.RUNNING and (health is None or health.started)
    else:
        is_done = run.phase is Phase.EXITED and run.exit_code == 0
        if run.phase is Phase.EXITED and not is_done:
            if not restarts(last, spec.restart_policy, run.exit_code):
                return _over(seen, "Failed")
            plans.append(_restart(seen, last, run))
    if is_done and last is spec.init_containers[-1]:
        return None
    if is_done:
        following = spec.init_containers[spec.init_containers.index(last) + 1]
        plans.append(_start(seen, following.name))
    return _merge(plans)


def _run(seen: Inputs, reset: Reset | None) -> Plan:
    """Start, restart and stop regular containers and sidecars independently."""
    spec = seen.pod.spec
    sidecars = [each for each in spec.init_containers if is_sidecar(each)]
    plans = []
    for container in (*sidecars, *spec.containers):
        run = seen.observed.newest(container.name)
        if run is None or _is_earlier(run, reset):
            plans.append(_start(seen, container.name))
        else:
            plans.append(_keep(seen, container, run))
    return _merge(plans)


def _keep(seen: Inputs, container: Container, run: ContainerRun) -> Plan:
    """Restart an exited container if the policy allows; stop one that failed its probes."""
    policy = seen.pod.spec.restart_policy
    if run.phase is Phase.EXITED:
        if restarts(container, policy, run.exit_code):
            return _restart(seen, container, run)
        return Plan()
    what = "Init container" if is_sidecar(container) else "Container"
    if run.is_outdated(container.image):
        why = f"{what} {container.name} definition changed, will be restarted"
        stop = StopContainer(container.name, own_grace_s(seen.pod), why)
        return Plan((stop, StartContainer(container.name, run.attempt + 1)))
    health = seen.health.get(container.name)
    if health is None or health.failed is None:
        return Plan()
    why = f"{what} {container.name} failed {health.failed.value.lower()} probe"
    if (container.restart_policy or policy) != "Never":
        why += ", will be restarted"
    grace_s = probe_grace_s(seen.pod, container, health.failed)
    return Plan((StopContainer(container.name, grace_s, why),))


def _start(seen: Inputs, name: str) -> Plan:
    """Start the next run of a container, unless it is backing off after a failure."""
    failure = seen.failures.get(name)
    if failure is not None and failure.retry_at > seen.now:
        return Plan(recheck_at=failure.retry_at, waiting={name: failure.shown})
    before = seen.observed.newest(name)
    return Plan((StartContainer(name, before.attempt + 1 if before else 0),))


def _restart(seen: Inputs, container: Container, run: ContainerRun) -> Plan:
    backoff = seen.backoffs.get(container.name, Backoff())
    until = backoff.until(run)
    if until <= seen.now or run.is_outdated(container.image):
        return _start(seen, container.name)
    pod = seen.pod.metadata
    message = (
        f"back-off {_duration(backoff.delay_s)} restarting failed container={container.name}"
        f" pod={pod.name}_{pod.namespace}({pod.uid})"
    )
    return Plan(recheck_at=until, waiting={container.name: ("CrashLoopBackOff", message)})


def _over(seen: Inputs, terminal: str) -> Plan:
    """Stop the remaining sidecars; the pod is terminal once they have exited."""
    return Plan(stops(seen.pod, seen.observed), terminal=terminal)


def _debug(seen: Inputs) -> Iterator[Plan]:
    """Start ephemeral containers, each once."""
    for each in seen.pod.spec.ephemeral_containers:
        target = seen.observed.newest(each.target_container_name)
        is_waiting = each.target_container_name and (
            target is None or target.phase is not Phase.RUNNING
        )
        if seen.observed.newest(each.name) is None and not is_waiting:
            yield _start(seen, each.name)


def _resize(seen: Inputs, plan: Plan) -> Iterator[Plan]:
    """Resize the running containers that the plan does not stop."""
    stopped = {step.name for step in plan.steps if isinstance(step, StopContainer)}
    wanted = resize(seen.pod, seen.observed, seen.lack)
    if wanted.pending:
        yield Plan(recheck_at=seen.now + RESIZE_RETRY)
    for change in wanted.changes:
        if change.name in stopped:
            continue
        failure = seen.failures.get(change.name)
        if failure is not None and failure.retry_at > seen.now:
            yield Plan(recheck_at=failure.retry_at)
        elif change.restarts:
            text = f"Container {change.name} resize requires restart"
            yield Plan((StopContainer(change.name, own_grace_s(seen.pod), text),))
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
        waiting={name: why for plan in plans for name, why in plan.waiting.items()},
    )
