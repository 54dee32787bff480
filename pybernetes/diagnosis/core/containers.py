"""The rules of `pybernetes why` for one container, above all for one that keeps exiting.

pods.py calls `check` for each container. start_errors.py explains a container that cannot start at
all, and probes.py one that runs.
"""

import signal
from datetime import timedelta
from typing import Final

from pybernetes.api.core_v1 import (
    ContainerStateTerminated,
    Event,
)
from pybernetes.contracts import gaps
from pybernetes.formats.terminal import strip_escapes
from pybernetes.machinery import host_restrictions

from . import changes, host_profiles, probes, run_events, shared_ports, start_errors, steps, tracer
from .findings import LogRequest, Ref
from .inquiry import APPLY_GRACE, Cause, Inquiry, clamp_time, pluralize, shares_machine_ports
from .probes import ContainerRun

RECOVERY_MIN: Final = timedelta(seconds=10)
RECOVERY_MAX: Final = timedelta(minutes=2)
RECOVERY_FACTOR: Final = 1.5
"""How long a container must run to count as recovered, as a multiple of its previous run.

RECOVERY_MIN is added to that time, and RECOVERY_MAX caps it.
"""
LOOP_RESTARTS_MIN: Final = 2
"""The first restart has no back-off, and does not count as a crash loop."""
LOOP_RUN_MAX: Final = timedelta(minutes=10)
"""A run this long resets the back-off."""
SIGNAL_EXIT_CODE: Final = 128
"""A process that a signal has killed exits with this code plus the signal's number."""

_START_ERROR_REASONS: Final = ("StartError", "ContainerCannotRun")
_EXIT_CODE_MEANINGS: Final = {126: "the command is not executable", 127: "a command was not found"}
_EXEC_FAILURE_CODES: Final = (1, 126, 128, 255)
"""How runtimes and shells report a program that the kernel cannot run."""
_SIGNAL_BY_EXIT_CODE: Final = {
    SIGNAL_EXIT_CODE + number: f"signal {number.name}" for number in signal.Signals
}


def check(inquiry: Inquiry, run: ContainerRun) -> Cause | None:
    """Return the problem of one container of an unfinished pod; None if it has none."""
    status = run.status
    waiting = status.state.waiting
    termination = status.state.terminated
    # If the host forbids something that the container needs, the waiting message says so.
    restriction = host_restrictions.parse_waiting(waiting.message) if waiting else None
    if waiting and restriction:
        requirement = host_restrictions.parse_requirement(waiting.message)
        summary = f"{run.title} cannot start on its node: {restriction.cause}."
        evidence = [requirement, f"{host_restrictions.WITHOUT_PRIVILEGES}."]
        next_steps = steps.lift_restriction("Lift the restriction on the node's host", restriction)
        return Cause(
            reason="HostRestriction",
            summary=summary,
            chain=(Ref.of(run.pod),),
            evidence=evidence,
            next_steps=next_steps,
        )
    if waiting and waiting.reason == gaps.WAITING_REASON:
        return Cause(
            reason=waiting.reason,
            summary=f"{run.title} is refused by its node, which would ignore a part of its spec.",
            chain=(Ref.of(run.pod),),
            evidence=waiting.message.splitlines(),
        )
    if waiting is not None and waiting.reason != "CrashLoopBackOff" and waiting.message:
        return start_errors.explain(inquiry, run, waiting.reason, waiting.message)
    has_succeeded = termination is not None and termination.exit_code == 0
    if has_succeeded and run.restart_policy != "Always":
        return None
    if termination is not None and _will_not_restart(run):
        return explain_exit(inquiry, run, termination)._replace(
            report_after=clamp_time(termination.finished_at) + APPLY_GRACE
        )
    termination = termination or status.last_state.terminated
    if termination is not None and not _has_recovered(inquiry, run, termination):
        if conflict := shared_ports.check(inquiry, run, termination):
            return conflict
        is_reported_at_once = termination.reason in ("OOMKilled", *_START_ERROR_REASONS)
        if (
            is_reported_at_once
            or _is_crash_looping(inquiry, run, termination)
            or probes.check_killed(inquiry, run, termination)
        ):
            return explain_exit(inquiry, run, termination)
    probe_failure = probes.check(inquiry, run)
    return host_profiles.with_hint(inquiry, run, probe_failure) if probe_failure else None


def explain_exit(
    inquiry: Inquiry, run: ContainerRun, termination: ContainerStateTerminated
) -> Cause:
    """Return why a container terminated, and say so if its image is for another architecture."""
    cause = host_profiles.with_hint(inquiry, run, _cause_of_exit(inquiry, run, termination))
    mismatch = run_events.find_message(
        inquiry, run.pod, run.container.name, termination.started_at, "ImageArchitectureMismatch"
    )
    if mismatch is None or termination.exit_code not in _EXEC_FAILURE_CODES:
        return cause
    advice = "Use an image for the node's architecture, or build it on such a machine"
    return cause._replace(
        evidence=[f"{mismatch}.", *cause.evidence], next_steps=steps.advise(advice)
    )


def _cause_of_exit(
    inquiry: Inquiry, run: ContainerRun, termination: ContainerStateTerminated
) -> Cause:
    """Return why a container terminated: a start error, an OOM kill, a probe, or its own exit."""
    pod = run.pod
    container = run.container
    status = run.status
    if termination.reason in _START_ERROR_REASONS:
        return start_errors.explain(inquiry, run, "RunContainerError", termination.message)
    ref = Ref.of(pod)
    is_running = status.state.running is not None
    traced_because = tracer.why_traced(inquiry, pod, container.name, termination.started_at)
    log = LogRequest(
        ref.namespace,
        ref.name,
        container.name,
        previous=is_running,
        traced_because=traced_because,
        has_host_network=shares_machine_ports(inquiry, pod),
    )
    count = status.restart_count
    restart_evidence = [f"It has restarted {pluralize(count, 'time')}."] if count else []
    if termination.reason == "OOMKilled":
        return _out_of_memory(inquiry, run)._replace(evidence=restart_evidence, log=log)
    if probe_failure := probes.check_killed(inquiry, run, termination):
        return probe_failure._replace(
            evidence=[*probe_failure.evidence, *restart_evidence], log=log
        )
    return _cause_of_exit_code(inquiry, run, termination, restart_evidence, log)


def _cause_of_exit_code(
    inquiry: Inquiry,
    run: ContainerRun,
    termination: ContainerStateTerminated,
    restart_evidence: list[str],
    log: LogRequest,
) -> Cause:
    """Explain an exit by its code and message."""
    pod = run.pod
    container = run.container
    ref = Ref.of(pod)
    code = termination.exit_code
    meaning = _EXIT_CODE_MEANINGS.get(code) or _SIGNAL_BY_EXIT_CODE.get(code)
    exit_text = f"with code {code}" + (f" ({meaning})" if meaning else "")
    message = strip_escapes(termination.message).strip()  # it may be the end of the log
    evidence = list(restart_evidence)
    if message:
        evidence.append(f"Termination message: {message}")
    flags = ["-c", container.name]
    if log.previous:
        flags.append("--previous")
    next_steps = steps.kubectl("Look for the error in the container's log", "logs", ref, *flags)
    tracer_limit = tracer.reported_limit(inquiry, pod, container.name, termination.started_at)
    if code and tracer_limit:
        evidence.append(f"{tracer_limit.text}, because {tracer_limit.restriction.cause}.")
        next_steps = tracer.steps_to_avoid_tracer(tracer_limit.restriction)
    if _will_not_restart(run):
        return Cause(
            reason="ContainerFailed",
            summary=f"{run.title} exited {exit_text}.",
            chain=(ref,),
            evidence=evidence,
            next_steps=next_steps,
            log=log,
        )
    probe = container.liveness_probe or container.startup_probe
    if inquiry.warning_events(pod, "FailedPostStartHook") and container.lifecycle:
        evidence.append("Its postStart hook has failed, which stops the container.")
    elif probe and code in probes.SIGNALLED_EXIT_CODES:
        # Only the Killing event would confirm this, but the snapshot has no Normal events.
        evidence.append(f"It may have been killed for failing its probe: {probes.describe(probe)}")
        next_steps = steps.kubectl("Look for a Killing event", "describe", ref)
    elif code == 0:
        next_steps = steps.advise(
            "Keep the container's command running in the foreground, or run it as a Job"
        )
    summary = f"{run.title} keeps exiting {exit_text}."
    return Cause(
        reason="CrashLoopBackOff",
        summary=summary,
        chain=(ref,),
        evidence=evidence,
        next_steps=next_steps,
        log=log,
    )


def _out_of_memory(inquiry: Inquiry, run: ContainerRun) -> Cause:
    pod = run.pod
    container = run.container
    pod_limits = pod.spec.resources.limits if pod.spec.resources else {}
    if limit := container.resources.limits.get("memory") or pod_limits.get("memory"):
        summary = f"{run.title} was OOM-killed; its memory limit is {limit}."
        advice = "Raise resources.limits.memory, or reduce the container's memory use"
    else:
        summary = f"{run.title} was OOM-killed; it has no memory limit."
        advice = "Set resources.requests.memory to the amount that the container needs"
    return Cause(
        reason="OOMKilled",
        summary=summary,
        chain=(Ref.of(pod),),
        next_steps=changes.edit_pod_spec(inquiry, pod, advice),
    )


def _will_not_restart(run: ContainerRun) -> bool:
    """Return whether a failed container will not be restarted."""
    never_restarts = run.restart_policy == "Never" and not run.container.restart_policy_rules
    return never_restarts or run.pod.status.phase == "Failed"


def _has_recovered(
    inquiry: Inquiry, run: ContainerRun, termination: ContainerStateTerminated
) -> bool:
    """Return whether a container has been running for clearly longer than its previous run."""
    if (running := run.status.state.running) is None:
        return False
    duration = probes.run_duration(termination)
    needed = min(duration * RECOVERY_FACTOR + RECOVERY_MIN, RECOVERY_MAX)
    return inquiry.now >= clamp_time(running.started_at) + needed


def _is_crash_looping(
    inquiry: Inquiry, run: ContainerRun, termination: ContainerStateTerminated
) -> bool:
    """Return whether a container that has exited before is in a crash loop."""
    state = run.status.state
    restarts = run.status.restart_count
    if state.waiting is not None:
        return state.waiting.reason == "CrashLoopBackOff"
    if probes.run_duration(termination) >= LOOP_RUN_MAX:
        return False
    if state.terminated is not None:
        return restarts > 0
    if restarts < LOOP_RESTARTS_MIN:
        return False
    # The container is running again. Restarts of the node also raise its restart count, but cause
    # no back-off. So a BackOff event is required, provided that the events were read.
    has_events = inquiry.snapshot.has_read(Event, run.pod.metadata.namespace)
    return not has_events or bool(inquiry.warning_events(run.pod, "BackOff"))
