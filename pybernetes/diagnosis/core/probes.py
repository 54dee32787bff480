"""Failing readiness, liveness and startup probes."""

import shlex
from datetime import timedelta
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import (
    Container,
    ContainerStateTerminated,
    ContainerStatus,
    Event,
    Pod,
    Probe,
)

from . import changes, tracer
from .findings import LogRequest, Ref
from .inquiry import (
    EVENT_LIFETIME,
    Cause,
    Inquiry,
    clamp_time,
    condition,
    first_seen,
    last_seen,
    last_transition,
    message_of,
    seconds,
)

READINESS_GRACE_S: Final = 10
"""The grace period after the initial delay; extended if the probe's period allows no second attempt
within it.
"""
SLACK_S: Final = 2
"""Tolerance for second-resolution timestamps and status update latency."""
SIGNALLED_EXIT_CODES: Final = (137, 143)
"""SIGKILL and SIGTERM."""
_PERIOD_S, _FAILURES = 10, 3
"""The default periodSeconds and failureThreshold."""


class Run(NamedTuple):
    """A container of a pod, with its status."""

    pod: Pod
    container: Container
    status: ContainerStatus
    is_init: bool

    @property
    def title(self) -> str:
        """The container's type and quoted name, for use in messages."""
        return f'{"Init container" if self.is_init else "Container"} "{self.container.name}"'

    @property
    def restart_policy(self) -> str:
        """The container's own policy, or else the one that follows from the pod's."""
        inherited = self.pod.spec.restart_policy or "Always"
        if self.is_init and inherited == "Always":
            inherited = "OnFailure"
        return self.container.restart_policy or inherited


def check(inquiry: Inquiry, run: Run) -> Cause | None:
    """Return the probe that a running container fails."""
    running = run.status.state.running
    container = run.container
    if running is None or run.status.started is False:
        return None
    started = clamp_time(running.started_at)
    if probe := container.liveness_probe:
        # A container that ignores SIGTERM runs on for its whole termination grace period.
        stopping_s = run.pod.spec.termination_grace_period_seconds or 0
        since = max(started, inquiry.now - seconds(stopping_s + SLACK_S))
        event = _failure(inquiry, run, "Liveness")
        is_current = event and first_seen(event) >= started and last_seen(event) >= since
        if event and is_current and _is_consecutive(event, probe):
            return _cause(inquiry, run, "Liveness", probe, event)
    if run.status.ready or (probe := container.readiness_probe) is None:
        return None
    first = started + seconds(probe.initial_delay_seconds)
    if inquiry.now < first:
        return None
    event = _failure(inquiry, run, "Readiness")
    if startup := container.startup_probe:  # the status does not record when startup ended
        is_in_run = event is not None and last_seen(event) >= started
        latest = first + seconds(_last_attempt_s(startup))
        first = max(first, first_seen(event)) if event and is_in_run else latest
    attempts_s = (probe.period_seconds or _PERIOD_S) * max(probe.success_threshold, 1) + SLACK_S
    due = max(first, last_transition(condition(run.pod, "Ready")))
    due += seconds(max(READINESS_GRACE_S, attempts_s))
    if event is None and inquiry.now < due:
        return None
    return _cause(inquiry, run, "Readiness", probe, event)._replace(due=due)


def killed(inquiry: Inquiry, run: Run, end: ContainerStateTerminated) -> Cause | None:
    """Return the cause if a container was killed for failing a probe."""
    container = run.container
    for kind, probe in ("Liveness", container.liveness_probe), ("Startup", container.startup_probe):
        if probe is None or (event := _failure(inquiry, run, kind)) is None:
            continue
        stopping = seconds(run.pod.spec.termination_grace_period_seconds or 0)
        if last_seen(event) + EVENT_LIFETIME + stopping < clamp_time(end.finished_at):
            continue
        # Events are rate-limited, so those of a later run may be missing.
        is_in_run = last_seen(event) >= clamp_time(end.started_at)
        is_stopped = end.exit_code in (0, *SIGNALLED_EXIT_CODES) and run.status.restart_count > 1
        is_long_enough = duration(end).total_seconds() >= _last_attempt_s(probe)
        has_enough_failures = _count(event) >= (probe.failure_threshold or _FAILURES)
        if is_long_enough and has_enough_failures and (is_in_run or is_stopped):
            return _cause(inquiry, run, kind, probe, event)
    return None


def duration(end: ContainerStateTerminated) -> timedelta:
    """Return how long a container ran."""
    return end.finished_at - end.started_at if end.finished_at and end.started_at else timedelta()


def describe(probe: Probe) -> str:
    """Return a description of a probe's action."""
    if probe.http_get is not None:
        return f"GET {probe.http_get.path or '/'} on port {probe.http_get.port}"
    if probe.tcp_socket is not None:
        return f"TCP port {probe.tcp_socket.port}"
    if probe.grpc is not None:
        return f"gRPC on port {probe.grpc.port}"
    return f"exec {shlex.join(probe.exec.command if probe.exec else ())}"


def _failure(inquiry: Inquiry, run: Run, kind: str) -> Event | None:
    # A probe that errored keeps a container unready, but never kills it.
    prefix = kind if kind == "Readiness" else f"{kind} probe failed"
    for event in inquiry.warnings(run.pod, "Unhealthy"):
        is_for_container = event.involved_object.field_path.endswith(f"{{{run.container.name}}}")
        if is_for_container and message_of(event).startswith(prefix):
            return event
    return None


def _last_attempt_s(probe: Probe) -> int:
    """Return when a probe that never passes reaches its failure threshold."""
    retries = (probe.failure_threshold or _FAILURES) - 1
    return probe.initial_delay_seconds + retries * (probe.period_seconds or _PERIOD_S)


def _count(event: Event) -> int:
    return event.series.count if event.series else event.count


def _is_consecutive(event: Event, probe: Probe) -> bool:
    """Return whether an event counts enough failures, with no success between them."""
    attempt_s = (probe.period_seconds or _PERIOD_S) + probe.timeout_seconds
    span_s = (last_seen(event) - first_seen(event)).total_seconds()
    has_enough_failures = _count(event) >= (probe.failure_threshold or _FAILURES)
    return has_enough_failures and span_s <= (_count(event) - 1) * attempt_s + 1


def _cause(inquiry: Inquiry, run: Run, kind: str, probe: Probe, event: Event | None) -> Cause:
    ref = Ref.of(run.pod)
    effect = "is not ready" if kind == "Readiness" else "is killed"
    state = run.status.state.running or run.status.last_state.terminated
    started = state.started_at if state else inquiry.now
    traced = tracer.restriction(inquiry, run.pod, run.container.name, started)
    advice = f"Fix the application, or correct its {kind.lower()}Probe"
    if kind == "Startup":
        allowed_s = _last_attempt_s(probe)
        advice += f". If it needs more time to start than {allowed_s} s, raise failureThreshold"
    elif kind == "Liveness" and run.container.startup_probe is None:
        advice += ". If it needs more time to start, add a startupProbe"
    return Cause(
        f"{kind}ProbeFailed",
        f"{run.title} {effect} because its {kind.lower()} probe fails.",
        (ref,),
        [f"Probe: {describe(probe)}", *([message_of(event)] if event else [])],
        changes.step(inquiry, run.pod, advice),
        log=LogRequest(
            ref.namespace,
            ref.name,
            run.container.name,
            previous=False,
            traced_because=traced,
            has_host_network=run.pod.spec.host_network,
        ),
    )
