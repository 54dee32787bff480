"""Containers that cannot start, and those that keep exiting."""

import re
import shlex
import signal
from datetime import timedelta
from typing import Final

from pybernetes.api.core_v1 import (
    ConfigMap,
    ContainerStateTerminated,
    Event,
    Pod,
    Secret,
)
from pybernetes.formats.terminal import strip_escapes
from pybernetes.machinery import host_restrictions, names
from pybernetes.rules import pod_configuration

from . import changes, probes, run_events, shared_ports, steps, tracer
from .findings import LogRequest, Ref
from .inquiry import APPLY_GRACE, Cause, Inquiry, clamp_time, created, message_of, pluralize
from .probes import Run

RECOVERY_MIN: Final = timedelta(seconds=10)
RECOVERY_MAX: Final = timedelta(minutes=2)
RECOVERY_FACTOR: Final = 1.5
"""A container has recovered when it has outlived its last run by this factor and RECOVERY_MIN."""
LOOP_RESTARTS_MIN: Final = 2
"""The first restart has no back-off, and does not count as a crash loop."""
LOOP_RUN_MAX: Final = timedelta(minutes=10)
"""A run this long resets the back-off."""
SIGNAL_EXIT_CODE: Final = 128
"""The exit code is this plus the signal number."""

_PULL_REASONS: Final = ("ErrImagePull", "ImagePullBackOff", "InvalidImageName")
_START_REASONS: Final = ("StartError", "ContainerCannotRun")
_MISSING_OBJECT: Final = re.compile(r'\b(configmap|secret)s? "([^"]+)" not found')
_MISSING_KEY: Final = re.compile(r"couldn't find key (\S+) in (ConfigMap|Secret) [^/]+/(\S+)")
_MISSING_ITEM: Final = re.compile(r'volume "([^"]+)" : .*non-existent (config|secret) key: (\S+)')
_BACK_OFF: Final = re.compile(r'^Back-off pulling image "[^"]*": ErrImagePull: ')
_LOGIN_EVENTS: Final = ("FailedToRetrieveImagePullSecret", "FailedToRetrieveDockerLogin")
_FAILED_MIRROR: Final = re.compile(r"(?:^|[:;] )mirror (\S+): ")
_RATE_LIMIT: Final = re.compile(r"toomanyrequests|too many requests", re.IGNORECASE)
_NO_IMAGES: Final = re.compile(r"no image provides a command|this node does not use images")
_RUNS_AS_ROOT: Final = re.compile(r"has runAsNonRoot and image|runAsUser breaks non-root policy")
_NO_PROGRAM: Final = re.compile(r"no such file|executable file not found", re.IGNORECASE)
_EXIT_CODES: Final = {126: "the command is not executable", 127: "a command was not found"}
_EXEC_FAILURE_CODES: Final = (1, 126, 128, 255)
"""How runtimes and shells report a program that the kernel cannot run."""
_SIGNALS: Final = {SIGNAL_EXIT_CODE + each: f"signal {each.name}" for each in signal.Signals}


def check(inquiry: Inquiry, run: Run) -> Cause | None:
    """Return the problem of one container of a pod that is not finished."""
    status = run.status
    waiting = status.state.waiting
    end = status.state.terminated
    if waiting is not None and (restriction := host_restrictions.parse_waiting(waiting.message)):
        summary = f"{run.title} cannot start on its node: {restriction.cause}."
        evidence = [
            waiting.message.partition(", but ")[0],
            f"{host_restrictions.WITHOUT_PRIVILEGES}.",
        ]
        step = steps.on_host("Lift the restriction on the node's host", restriction.fix)
        return Cause("HostRestriction", summary, (Ref.of(run.pod),), evidence, step)
    if waiting is not None and waiting.reason != "CrashLoopBackOff" and waiting.message:
        return _cannot_start(inquiry, run, waiting.reason, waiting.message)
    if end is not None and end.exit_code == 0 and run.restart_policy != "Always":
        return None
    if end is not None and _is_final(run):
        return ended(inquiry, run, end)._replace(due=clamp_time(end.finished_at) + APPLY_GRACE)
    end = end or status.last_state.terminated
    if end is not None and not _has_recovered(inquiry, run, end):
        if conflict := shared_ports.check(inquiry, run, end):
            return conflict
        is_failed = end.reason in ("OOMKilled", *_START_REASONS)
        if is_failed or _is_looping(inquiry, run, end) or probes.killed(inquiry, run, end):
            return ended(inquiry, run, end)
    return probes.check(inquiry, run)


def ended(inquiry: Inquiry, run: Run, end: ContainerStateTerminated) -> Cause:
    """Return why a container terminated, and say so if its image is for another architecture."""
    cause = _cause_of_exit(inquiry, run, end)
    mismatch = run_events.message(
        inquiry, run.pod, run.container.name, end.started_at, "ImageArchitectureMismatch"
    )
    if mismatch is None or end.exit_code not in _EXEC_FAILURE_CODES:
        return cause
    advice = "Use an image for the node's architecture, or build it on such a machine"
    return cause._replace(evidence=[f"{mismatch}.", *cause.evidence], next=steps.say(advice))


def _cause_of_exit(inquiry: Inquiry, run: Run, end: ContainerStateTerminated) -> Cause:
    pod, container, status, _ = run
    if end.reason in _START_REASONS:
        return _cannot_start(inquiry, run, "RunContainerError", end.message)
    ref = Ref.of(pod)
    is_running = status.state.running is not None
    traced = tracer.restriction(inquiry, pod, container.name, end.started_at)
    log = LogRequest(
        ref.namespace,
        ref.name,
        container.name,
        previous=is_running,
        traced_because=traced,
        has_host_network=pod.spec.host_network,
    )
    count = status.restart_count
    restarts = [f"It has restarted {pluralize(count, 'time')}."] if count else []
    if end.reason == "OOMKilled":
        return _out_of_memory(inquiry, run)._replace(evidence=restarts, log=log)
    if killed := probes.killed(inquiry, run, end):
        return killed._replace(evidence=[*killed.evidence, *restarts], log=log)
    code = end.exit_code
    meaning = _EXIT_CODES.get(code) or _SIGNALS.get(code)
    exit_text = f"with code {code}" + (f" ({meaning})" if meaning else "")
    message = strip_escapes(end.message).strip()  # it may be the end of the log
    evidence = [*restarts, *([f"Termination message: {message}"] if message else [])]
    flags = ["-c", container.name, *(["--previous"] if is_running else [])]
    step = steps.kubectl("Look for the error in the container's log", "logs", ref, *flags)
    refusal = tracer.find(inquiry, pod, container.name, end.started_at, "TracerLimit")
    if code and refusal:
        evidence.append(f"{refusal[0]}, because {refusal[1].cause}.")
        step = tracer.step(refusal[1])
    if _is_final(run):
        return Cause(
            "ContainerFailed", f"{run.title} exited {exit_text}.", (ref,), evidence, step, log=log
        )
    if inquiry.warnings(pod, "FailedPostStartHook") and container.lifecycle:
        evidence.append("Its postStart hook has failed, which stops the container.")
    elif code in probes.SIGNALLED_EXIT_CODES and (
        probe := container.liveness_probe or container.startup_probe
    ):
        # Only a Normal event, which is not read, would confirm this.
        evidence.append(f"It may have been killed for failing its probe: {probes.describe(probe)}")
        step = steps.kubectl("Look for a Killing event", "describe", ref)
    elif code == 0:
        step = steps.say(
            "Keep the container's command running in the foreground, or run it as a Job"
        )
    summary = f"{run.title} keeps exiting {exit_text}."
    return Cause("CrashLoopBackOff", summary, (ref,), evidence, step, log=log)


def missing_configuration(pod: Pod, message: str) -> Cause | None:
    """Return the missing ConfigMap, Secret or key that the node agent's message names."""
    if match := _MISSING_OBJECT.search(message):
        kind = match[1]
        name = match[2]
        key = ""
    elif match := _MISSING_KEY.search(message):
        key, kind, name = match.groups()
    elif (match := _MISSING_ITEM.search(message)) and (name := _source(pod, *match.groups())):
        kind = match[2]
        key = match[3]
    else:
        return None
    is_secret = kind.lower() == "secret"
    root = Ref.to((Secret if is_secret else ConfigMap).resource, pod.metadata.namespace, name)
    if key:
        reason = f"{root.kind}KeyNotFound"
        summary = f'{root.title} has no key "{key}".'
        advice = f"Correct the reference or, unless the {root.kind} is immutable, add the key"
        step = steps.kubectl(advice, "edit", root, field=("data",))
    else:
        reason = f"{root.kind}NotFound"
        summary = f"{root.title} does not exist."
        create_args = ["secret", "generic"] if is_secret else ["configmap"]
        values = (f"--from-literal={each}=VALUE" for each in _keys(pod, root) or ["KEY"])
        advice = f"Correct the reference, or create the {root.kind} with your values"
        step = steps.create(advice, root.namespace, *create_args, name, *values)
        if names.dns1123_subdomain(name):  # kubectl could parse it as an option
            step = steps.say("Correct the reference, which is not a valid name")
    chain = (Ref.of(pod), root)
    return Cause(reason, summary, chain, [message], step, due=created(pod) + APPLY_GRACE)


def _keys(pod: Pod, source: Ref) -> list[str]:
    """Return the keys of a ConfigMap or Secret that a pod requires."""
    keys: set[str] = set()
    for kind, name, use in pod_configuration.references(pod.spec):
        if (kind, name) == (source.kind, source.name) and not use.optional:
            keys.update(each.key for each in getattr(use, "items", [use]) if hasattr(each, "key"))
    return sorted(keys)


def _source(pod: Pod, volume_name: str, kind: str, key: str) -> str:
    """Return the name of the ConfigMap or Secret from which a volume takes a key."""
    for volume in (each for each in pod.spec.volumes if each.name == volume_name):
        if volume.config_map is not None:
            return volume.config_map.name
        if volume.secret is not None:
            return volume.secret.secret_name
        parts = volume.projected.sources if volume.projected else ()
        sources = (each.secret if kind == "secret" else each.config_map for each in parts)
        names = {
            source.name
            for source in sources
            if source and any(item.key == key for item in source.items)
        }
        if len(names) == 1:
            return names.pop()
    return ""


def needs_root(inquiry: Inquiry, pod: Pod, message: str) -> Cause | None:
    """Return the cause if a rootless node has refused a field of the pod."""
    if (refusal := host_restrictions.parse_needs_root(message)) is None:
        return None
    field, restriction = refusal
    summary = f"{inquiry.subject(pod)} sets {field}, which its rootless node does not support."
    step = steps.on_host(f"Remove {field}, or use a cluster that supports it", restriction.fix)
    return Cause("NeedsRoot", summary, (Ref.of(pod),), [restriction.cause], step)


def _cannot_start(inquiry: Inquiry, run: Run, reason: str, message: str) -> Cause:
    pod = run.pod
    ref = Ref.of(run.pod)
    due = created(pod) + APPLY_GRACE
    if reason == "ErrImageNeverPull":
        image = run.container.image
        summary = f'Image "{image}" is not loaded, and its imagePullPolicy is Never.'
        load = shlex.join(("pybernetes", "load", *(["--"] if image.startswith("-") else []), image))
        step = steps.on_host("Load it from a file, or from Docker", load)
        return Cause(reason, summary, (ref,), [message], step, due=due)
    if reason in _PULL_REASONS:
        secrets = inquiry.warnings(pod, *_LOGIN_EVENTS)[:1]
        ignored_mirrors = inquiry.warnings(pod, "RegistryMirrorIgnored")[:1]
        evidence = [_BACK_OFF.sub("", message), *map(message_of, (*secrets, *ignored_mirrors))]
        summary = f'{run.title} cannot pull image "{run.container.image}".'
        advice = "Check the registry, or correct the image's name, its tag or imagePullSecrets"
        step = changes.step(inquiry, pod, advice)
        if mirrors := _FAILED_MIRROR.findall(message):
            step = steps.say(f"Check the mirror {' and '.join(mirrors)}, and its login") + step
        if _RATE_LIMIT.search(message):
            summary = f"{summary.removesuffix('.')}: the registry's rate limit is reached (429)."
            step = steps.say(
                "Wait for the retry, load the image from a file or from Docker, or raise the limit"
                " with imagePullSecrets"
            )
            login = f"docker login && {host_restrictions.RESTART} --docker-login"
            step += steps.on_host("Pull with your own login", login)
        return Cause("ImagePullBackOff", summary, (ref,), evidence, step, due=due)
    if missing := missing_configuration(pod, message) or needs_root(inquiry, pod, message):
        return missing
    if reason == "ContainerCreating" and message.endswith("credential bundle is not issued yet"):
        return _waits_for_signer(inquiry, pod, message)
    if reason == "ContainerCreating":
        step = steps.kubectl("Check the volume and its source", "describe", ref)
        summary = f"{inquiry.subject(pod)} cannot mount a volume."
        return Cause("FailedMount", summary, (ref,), [message], step, due=due)
    step = changes.step(inquiry, pod, _start_advice(run, reason, message))
    if _NO_IMAGES.search(message):
        step = steps.on_host("Run pods on their images", host_restrictions.USE_FULL)
    elif message.endswith(host_restrictions.NOEXEC_MOUNT):
        step = steps.on_host("Check the data directory on the node's host", "pybernetes doctor")
    return Cause(reason, f"{run.title} cannot start.", (ref,), [message], step, due=due)


def _waits_for_signer(inquiry: Inquiry, pod: Pod, message: str) -> Cause:
    signers = {
        source.pod_certificate.signer_name
        for volume in pod.spec.volumes
        if volume.projected and f'"{volume.name}"' in message
        for source in volume.projected.sources
        if source.pod_certificate
    }
    names = " or ".join(sorted(signers))
    summary = f"{inquiry.subject(pod)} waits for a certificate from the signer {names}."
    advice = "Check that the signer is running, and which request is pending"
    step = steps.get(advice, pod.metadata.namespace, "podcertificaterequests")
    due = created(pod) + APPLY_GRACE
    return Cause("FailedMount", summary, (Ref.of(pod),), [message], step, due=due)


def _start_advice(run: Run, reason: str, message: str) -> str:
    if _RUNS_AS_ROOT.search(message):
        return "Set securityContext.runAsUser to a numeric user ID other than 0"
    if reason != "RunContainerError":
        return "Correct the container's settings"
    program = next(iter(run.container.command or run.container.args), "")
    if len(program.split()) > 1 and _NO_PROGRAM.search(message):
        return (
            f'No shell splits "{program}", so all of it is taken as the name of the program.'
            " Make each word an item of the list, or start the list with sh and -c"
        )
    return "Correct the container's command"


def _out_of_memory(inquiry: Inquiry, run: Run) -> Cause:
    pod = run.pod
    container = run.container
    pod_limits = pod.spec.resources.limits if pod.spec.resources else {}
    if limit := container.resources.limits.get("memory") or pod_limits.get("memory"):
        summary = f"{run.title} was OOM-killed; its memory limit is {limit}."
        advice = "Raise resources.limits.memory, or reduce the container's memory use"
    else:
        summary = f"{run.title} was OOM-killed; it has no memory limit."
        advice = "Set resources.requests.memory to the amount that the container needs"
    return Cause("OOMKilled", summary, (Ref.of(pod),), (), changes.step(inquiry, pod, advice))


def _is_final(run: Run) -> bool:
    """Return whether a failed container will not be restarted."""
    never_restarts = run.restart_policy == "Never" and not run.container.restart_policy_rules
    return never_restarts or run.pod.status.phase == "Failed"


def _has_recovered(inquiry: Inquiry, run: Run, end: ContainerStateTerminated) -> bool:
    if (running := run.status.state.running) is None:
        return False
    duration = probes.duration(end)
    needed = min(duration * RECOVERY_FACTOR + RECOVERY_MIN, RECOVERY_MAX)
    return inquiry.now >= clamp_time(running.started_at) + needed


def _is_looping(inquiry: Inquiry, run: Run, end: ContainerStateTerminated) -> bool:
    state = run.status.state
    restarts = run.status.restart_count
    if state.waiting is not None:
        return state.waiting.reason == "CrashLoopBackOff"
    if probes.duration(end) >= LOOP_RUN_MAX:
        return False
    if state.terminated is not None:
        return restarts > 0
    if restarts < LOOP_RESTARTS_MIN:
        return False
    # Restarts of the node also count as restarts, but cause no back-off.
    has_events = inquiry.snapshot.has_read(Event, run.pod.metadata.namespace)
    return not has_events or bool(inquiry.warnings(run.pod, "BackOff"))
