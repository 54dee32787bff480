"""The rules of `pybernetes why` for failing readiness, liveness and startup probes.

A pod's status does not record probe results. The rules infer them from the times and counts of
`Unhealthy` events, whose messages are worded as the kubelet's. The `kind` of a probe is the first
word of such a message: "Readiness", "Liveness" or "Startup".
"""

import shlex
from datetime import datetime, timedelta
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
    event_count,
    find_condition,
    first_seen,
    last_seen,
    last_transition,
    message_of,
    seconds,
    shares_machine_ports,
)

READINESS_GRACE_S: Final = 10
"""How long a readiness probe may fail after its initial delay before it is reported.

The grace is longer if the probe's period and successThreshold need more time to pass.
"""
SLACK_S: Final = 2
"""Tolerance for second-resolution timestamps and status update latency."""
SIGNALLED_EXIT_CODES: Final = (137, 143)
"""The exit codes of a process that SIGKILL or SIGTERM has ended."""
EVENT_BURST: Final = 25
"""How many events a kubelet records about a pod before it limits their rate."""
_REBOOT_REASONS: Final = ("Unknown", "ContainerStatusUnknown")
"""The reasons of a run that has ended while its node was down."""
_DEFAULT_PERIOD_S: Final = 10
_DEFAULT_FAILURE_THRESHOLD: Final = 3


class ContainerRun(NamedTuple):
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


def check(inquiry: Inquiry, run: ContainerRun) -> Cause | None:
    """Return the cause if a running container is failing its liveness or readiness probe."""
    running = run.status.state.running
    if running is None or run.status.started is False:
        return None
    started = clamp_time(running.started_at)
    return _check_liveness(inquiry, run, started) or _check_readiness(inquiry, run, started)


def _check_liveness(inquiry: Inquiry, run: ContainerRun, started: datetime) -> Cause | None:
    """Return the cause if a container is being stopped for failing its liveness probe."""
    probe = run.container.liveness_probe
    if probe is None:
        return None
    event = _failure_event(inquiry, run, "Liveness")
    if event is None:
        return None
    # A container that ignores SIGTERM runs on for its whole termination grace period. So it may
    # still be stopping if the probe last failed no longer ago than that.
    termination_grace_s = run.pod.spec.termination_grace_period_seconds or 0
    since = max(started, inquiry.now - seconds(termination_grace_s + SLACK_S))
    is_current = first_seen(event) >= started and last_seen(event) >= since
    if is_current and _is_consecutive(event, probe):
        return _probe_cause(inquiry, run, "Liveness", probe, event)
    return None


def _check_readiness(inquiry: Inquiry, run: ContainerRun, started: datetime) -> Cause | None:
    """Return the cause if a container's readiness probe has failed, or should have passed."""
    probe = run.container.readiness_probe
    if run.status.ready or probe is None:
        return None
    first_attempt = started + seconds(probe.initial_delay_seconds)
    if inquiry.now < first_attempt:
        return None
    event = _failure_event(inquiry, run, "Readiness")
    if startup_probe := run.container.startup_probe:
        # Readiness is probed only after startup, and the status does not record when that ended.
        # Use the first readiness failure, or else the latest time at which startup could finish.
        if event is not None and last_seen(event) >= started:
            first_attempt = max(first_attempt, first_seen(event))
        else:
            first_attempt += seconds(_time_to_failure_threshold_s(startup_probe))
    # Give the probe time to pass, counted from its first attempt or the last change of the pod's
    # Ready condition.
    period_s = probe.period_seconds or _DEFAULT_PERIOD_S
    attempts_s = period_s * max(probe.success_threshold, 1) + SLACK_S
    report_after = max(first_attempt, last_transition(find_condition(run.pod, "Ready")))
    report_after += seconds(max(READINESS_GRACE_S, attempts_s))
    if event is None and inquiry.now < report_after:
        return None
    return _probe_cause(inquiry, run, "Readiness", probe, event)._replace(report_after=report_after)


def check_killed(
    inquiry: Inquiry, run: ContainerRun, termination: ContainerStateTerminated
) -> Cause | None:
    """Return the cause if a terminated container was killed for failing a probe.

    That is assumed if the probe has failed often enough, the run lasted long enough to reach the
    failure threshold, and either the probe failed shortly before the run's end or the run looks
    like a repeated kill.
    """
    if _has_ended_with_reboot(run, termination):
        return None
    container = run.container
    killing_probes = {"Liveness": container.liveness_probe, "Startup": container.startup_probe}
    for kind, probe in killing_probes.items():
        if probe is None:
            continue
        if (event := _failure_event(inquiry, run, kind)) is None:
            continue
        termination_grace = seconds(
            probe.termination_grace_period_seconds
            or run.pod.spec.termination_grace_period_seconds
            or 0
        )
        finished = clamp_time(termination.finished_at)
        if last_seen(event) + EVENT_LIFETIME + termination_grace < finished:
            continue  # the event is too old to explain this run
        is_in_run = last_seen(event) >= clamp_time(termination.started_at)
        is_at_end = last_seen(event) + termination_grace + seconds(SLACK_S) >= finished
        # Events are rate-limited, so the last ones of a run, or all of a later run, may be missing.
        may_lack_events = event_count(event) >= EVENT_BURST
        fits_failure = is_in_run and (is_at_end or may_lack_events)
        # A killed process dies of the signal, or handles SIGTERM and exits with 0.
        looks_killed_again = (
            termination.exit_code in (0, *SIGNALLED_EXIT_CODES) and run.status.restart_count > 1
        )
        duration_s = run_duration(termination).total_seconds()
        is_long_enough = duration_s >= _time_to_failure_threshold_s(probe)
        has_enough_failures = event_count(event) >= _failure_threshold(probe)
        if is_long_enough and has_enough_failures and (fits_failure or looks_killed_again):
            return _probe_cause(inquiry, run, kind, probe, event)
    return None


def _has_ended_with_reboot(run: ContainerRun, termination: ContainerStateTerminated) -> bool:
    """Return whether a run has ended with its node, so that the pod got a new sandbox."""
    sandbox = find_condition(run.pod, "PodReadyToStartContainers")
    has_newer_sandbox = (
        sandbox is not None
        and sandbox.status == "True"
        and last_transition(sandbox) > clamp_time(termination.started_at)
        and last_transition(sandbox) >= clamp_time(termination.finished_at)
    )
    return has_newer_sandbox or termination.reason in _REBOOT_REASONS


def run_duration(termination: ContainerStateTerminated) -> timedelta:
    """Return how long a container ran."""
    if termination.finished_at and termination.started_at:
        return termination.finished_at - termination.started_at
    return timedelta()


def describe(probe: Probe) -> str:
    """Return a description of a probe's action."""
    if probe.http_get is not None:
        return f"GET {probe.http_get.path or '/'} on port {probe.http_get.port}"
    if probe.tcp_socket is not None:
        return f"TCP port {probe.tcp_socket.port}"
    if probe.grpc is not None:
        return f"gRPC on port {probe.grpc.port}"
    return f"exec {shlex.join(probe.exec.command if probe.exec else ())}"


def _failure_event(inquiry: Inquiry, run: ContainerRun, kind: str) -> Event | None:
    """Return the newest event about a failure of a container's probe of this kind, or None."""
    # The prefix "Readiness" also matches "Readiness probe errored". A probe that errors keeps a
    # container unready but never kills it, so for the other kinds only "failed" counts.
    prefix = kind if kind == "Readiness" else f"{kind} probe failed"
    for event in inquiry.warning_events(run.pod, "Unhealthy"):
        # The field path looks like `spec.containers{web}`.
        is_for_container = event.involved_object.field_path.endswith(f"{{{run.container.name}}}")
        if is_for_container and message_of(event).startswith(prefix):
            return event
    return None


def _failure_threshold(probe: Probe) -> int:
    return probe.failure_threshold or _DEFAULT_FAILURE_THRESHOLD


def _time_to_failure_threshold_s(probe: Probe) -> int:
    """Return the seconds after which a probe that never passes reaches its failure threshold."""
    retries = _failure_threshold(probe) - 1
    return probe.initial_delay_seconds + retries * (probe.period_seconds or _DEFAULT_PERIOD_S)


def _is_consecutive(event: Event, probe: Probe) -> bool:
    """Return whether an event counts enough failures, with no success between them."""
    attempt_s = (probe.period_seconds or _DEFAULT_PERIOD_S) + probe.timeout_seconds
    span_s = (last_seen(event) - first_seen(event)).total_seconds()
    failures = event_count(event)
    has_enough_failures = failures >= _failure_threshold(probe)
    # N failures in a row span N - 1 attempts, plus a second because timestamps are rounded.
    longest_consecutive_s = (failures - 1) * attempt_s + 1
    return has_enough_failures and span_s <= longest_consecutive_s


def _probe_cause(
    inquiry: Inquiry, run: ContainerRun, kind: str, probe: Probe, event: Event | None
) -> Cause:
    """Build the `Cause` for a failing probe, with advice and a request for the container's log."""
    ref = Ref.of(run.pod)
    effect = "is not ready" if kind == "Readiness" else "is killed"
    state = run.status.state.running or run.status.last_state.terminated
    started = state.started_at if state else inquiry.now
    traced_because = tracer.why_traced(inquiry, run.pod, run.container.name, started)
    advice = f"Fix the application, or correct its {kind.lower()}Probe"
    if kind == "Startup":
        allowed_s = _time_to_failure_threshold_s(probe)
        advice += f". If it needs more time to start than {allowed_s} s, raise failureThreshold"
    elif kind == "Liveness" and run.container.startup_probe is None:
        advice += ". If it needs more time to start, add a startupProbe"
    evidence = [f"Probe: {describe(probe)}"]
    if event:
        evidence.append(message_of(event))
    return Cause(
        reason=f"{kind}ProbeFailed",
        summary=f"{run.title} {effect} because its {kind.lower()} probe fails.",
        chain=(ref,),
        evidence=evidence,
        next_steps=changes.edit_pod_spec(inquiry, run.pod, advice),
        log=LogRequest(
            ref.namespace,
            ref.name,
            run.container.name,
            previous=False,
            traced_because=traced_because,
            has_host_network=shares_machine_ports(inquiry, run.pod),
        ),
    )
