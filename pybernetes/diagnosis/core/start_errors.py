"""The rules of `pybernetes why` for a container that cannot start.

They recognize the message in its status: a failed image pull, a missing ConfigMap or Secret, a
volume that cannot be mounted, a field that needs root, or a wrong command.
"""

import re
import shlex
from typing import Final

from pybernetes.api.core_v1 import (
    ConfigMap,
    Pod,
    Secret,
)
from pybernetes.machinery import diagnosed_messages, host_restrictions, names
from pybernetes.rules import pod_configuration

from . import changes, steps
from .findings import Ref
from .inquiry import APPLY_GRACE, Cause, Inquiry, creation_time, message_of
from .probes import ContainerRun

# The messages that these patterns parse are worded as the kubelet's, runc's or a registry's.
_MISSING_OBJECT: Final = re.compile(r'\b(?P<kind>configmap|secret)s? "(?P<name>[^"]+)" not found')
_MISSING_ENV_KEY: Final = re.compile(
    r"couldn't find key (?P<key>\S+) in (?P<kind>ConfigMap|Secret) [^/]+/(?P<name>\S+)"
)
_MISSING_VOLUME_KEY: Final = re.compile(
    r'volume "(?P<volume>[^"]+)" : .*non-existent (?P<kind>config|secret) key: (?P<key>\S+)'
)
_PULL_BACK_OFF_PREFIX: Final = re.compile(r'^Back-off pulling image "[^"]*": ErrImagePull: ')
_RATE_LIMIT: Final = re.compile(r"toomanyrequests|too many requests", re.IGNORECASE)
_UNREACHABLE: Final = re.compile(
    r"cannot connect|connection refused|dial tcp|no such host|timed out|timeout", re.IGNORECASE
)
_RUNS_AS_ROOT: Final = re.compile(r"has runAsNonRoot and image|runAsUser breaks non-root policy")
_NO_PROGRAM: Final = re.compile(r"no such file|executable file not found", re.IGNORECASE)

_PULL_REASONS: Final = ("ErrImagePull", "ImagePullBackOff", "InvalidImageName")
_LOGIN_EVENT_REASONS: Final = ("FailedToRetrieveImagePullSecret", "FailedToRetrieveDockerLogin")
_IMAGELESS_NODE_PHRASES: Final = (
    diagnosed_messages.NO_IMAGE_COMMAND,
    diagnosed_messages.NO_IMAGE_VOLUMES,
)
"""Phrases from a node that runs pods without their images."""
_NOT_IN_A_REGISTRY: Final = "An image that is in no registry must be built or loaded for the nodes."


def explain(inquiry: Inquiry, run: ContainerRun, reason: str, message: str) -> Cause:
    """Return the cause behind the reason and the message in a container's status."""
    pod = run.pod
    ref = Ref.of(pod)
    report_after = creation_time(pod) + APPLY_GRACE
    if reason == "ErrImageNeverPull":
        image = run.container.image
        summary = f'Image "{image}" is not loaded, and its imagePullPolicy is Never.'
        next_steps = _load_steps(image)
        return Cause(
            reason=reason,
            summary=summary,
            chain=(ref,),
            evidence=[message],
            next_steps=next_steps,
            report_after=report_after,
        )
    if reason in _PULL_REASONS:
        return _ignored_local_image(inquiry, run, message) or _pull_failure(inquiry, run, message)
    if cause := missing_configuration(pod, message) or check_needs_root(inquiry, pod, message):
        return cause
    awaits_certificate = message.endswith(diagnosed_messages.CERTIFICATE_NOT_ISSUED)
    if reason == "ContainerCreating" and awaits_certificate:
        return _pending_certificate(inquiry, pod, message)
    if reason == "ContainerCreating":
        next_steps = steps.kubectl("Check the volume and its source", "describe", ref)
        summary = f"{inquiry.pod_title(pod)} cannot mount a volume."
        return Cause(
            reason="FailedMount",
            summary=summary,
            chain=(ref,),
            evidence=[message],
            next_steps=next_steps,
            report_after=report_after,
        )
    if any(phrase in message for phrase in _IMAGELESS_NODE_PHRASES):
        next_steps = steps.on_host("Run pods on their images", host_restrictions.USE_IMAGES)
    elif message.endswith(host_restrictions.NOEXEC_MOUNT):
        next_steps = steps.on_host(
            "Check the data directory on the node's host", "pybernetes doctor"
        )
    else:
        next_steps = changes.edit_pod_spec(inquiry, pod, _start_advice(run, reason, message))
    return Cause(
        reason=reason,
        summary=f"{run.title} cannot start.",
        chain=(ref,),
        evidence=[message],
        next_steps=next_steps,
        report_after=report_after,
    )


def missing_configuration(pod: Pod, message: str) -> Cause | None:
    """Return the cause if a message names a missing ConfigMap, Secret or key."""
    if match := _MISSING_OBJECT.search(message):
        kind, name = match.group("kind", "name")
        key = ""
    elif match := _MISSING_ENV_KEY.search(message):
        kind, name, key = match.group("kind", "name", "key")
    elif match := _MISSING_VOLUME_KEY.search(message):
        kind, key = match.group("kind", "key")
        name = _volume_source_name(pod, match["volume"], kind, key)
        if not name:
            return None
    else:
        return None
    is_secret = kind.lower() == "secret"
    source = Ref.to((Secret if is_secret else ConfigMap).resource, pod.metadata.namespace, name)
    if key:
        reason = f"{source.kind}KeyNotFound"
        summary = f'{source.title} has no key "{key}".'
        advice = f"Correct the reference or, unless the {source.kind} is immutable, add the key"
        next_steps = steps.kubectl(advice, "edit", source, field=("data",))
    else:
        reason = f"{source.kind}NotFound"
        summary = f"{source.title} does not exist."
        create_args = ["secret", "generic"] if is_secret else ["configmap"]
        values = (
            f"--from-literal={needed}=VALUE" for needed in _required_keys(pod, source) or ["KEY"]
        )
        advice = f"Correct the reference, or create the {source.kind} with your values"
        next_steps = steps.kubectl_create(advice, source.namespace, *create_args, name, *values)
        name_errors = names.dns1123_subdomain_errors(name)
        if name_errors:  # kubectl could parse the name as an option
            next_steps = steps.advise("Correct the reference, which is not a valid name")
    chain = (Ref.of(pod), source)
    return Cause(
        reason=reason,
        summary=summary,
        chain=chain,
        evidence=[message],
        next_steps=next_steps,
        report_after=creation_time(pod) + APPLY_GRACE,
    )


def _required_keys(pod: Pod, source: Ref) -> list[str]:
    """Return the keys of a ConfigMap or Secret that a pod requires."""
    keys: set[str] = set()
    for kind, name, use in pod_configuration.references(pod.spec):
        if (kind, name) == (source.kind, source.name) and not use.optional:
            # A volume lists its keys as items, `valueFrom` has one key, and `envFrom` has none.
            key_selectors = getattr(use, "items", [use])
            keys.update(selector.key for selector in key_selectors if hasattr(selector, "key"))
    return sorted(keys)


def _volume_source_name(pod: Pod, volume_name: str, kind: str, key: str) -> str:
    """Return the name of the ConfigMap or Secret that has a volume's key; "" if that is unclear."""
    for volume in pod.spec.volumes:
        if volume.name != volume_name:
            continue
        if volume.config_map is not None:
            return volume.config_map.name
        if volume.secret is not None:
            return volume.secret.secret_name
        parts = volume.projected.sources if volume.projected else ()
        sources = (part.secret if kind == "secret" else part.config_map for part in parts)
        source_names = {
            source.name
            for source in sources
            if source and any(item.key == key for item in source.items)
        }
        if len(source_names) == 1:
            return source_names.pop()
    return ""


def check_needs_root(inquiry: Inquiry, pod: Pod, message: str) -> Cause | None:
    """Return the cause if a rootless node has refused a field of the pod."""
    if (refusal := host_restrictions.parse_needs_root(message)) is None:
        return None
    field, restriction = refusal
    summary = f"{inquiry.pod_title(pod)} sets {field}, which its rootless node does not support."
    next_steps = steps.on_host(
        f"Remove {field}, or use a cluster that supports it", restriction.fix
    )
    return Cause(
        reason="NeedsRoot",
        summary=summary,
        chain=(Ref.of(pod),),
        evidence=[restriction.cause],
        next_steps=next_steps,
    )


def _ignored_local_image(inquiry: Inquiry, run: ContainerRun, message: str) -> Cause | None:
    """Return the cause if a failed pull is that of an image that was built or loaded."""
    pod = run.pod
    explanation = diagnosed_messages.format_local_image_ignored(run.container.image)
    events = inquiry.warning_events(pod, diagnosed_messages.LOCAL_IMAGE_IGNORED)
    if not any(explanation in event.message for event in events):
        return None
    return Cause(
        reason="ImagePullBackOff",
        summary=f'{run.title} cannot pull image "{run.container.image}", which its node has.',
        chain=(Ref.of(pod),),
        evidence=[explanation, _PULL_BACK_OFF_PREFIX.sub("", message)],
        next_steps=changes.edit_pod_spec(inquiry, pod, diagnosed_messages.USE_LOCAL_IMAGE),
        report_after=creation_time(pod) + APPLY_GRACE,
    )


def _load_steps(image: str) -> steps.Steps:
    end_of_options = ["--"] if image.startswith("-") else []
    command = shlex.join(("pybernetes", "load", *end_of_options, image))
    return steps.on_host("Load it from a file, or from Docker", command)


def _steps_without_registry(image: str) -> steps.Steps:
    """Return the steps that give the nodes an image which they cannot pull."""
    if "@" in image:  # a build cannot choose its digest
        return _load_steps(image)
    command = shlex.join(("pybernetes", "build", "-t", image, "."))
    return steps.on_host("Build it from its Dockerfile", command) + _load_steps(image)


def _policy_note(run: ContainerRun) -> list[str]:
    """Return evidence if building or loading a container's image would not be enough."""
    if run.container.image_pull_policy != "Always":
        return []
    cause = "With imagePullPolicy: Always, a node pulls even an image that it has"
    return [f"{cause}. {diagnosed_messages.USE_LOCAL_IMAGE}."]


def _pull_failure(inquiry: Inquiry, run: ContainerRun, message: str) -> Cause:
    """Return the cause for a container whose image cannot be pulled."""
    pod = run.pod
    login_events = inquiry.warning_events(pod, *_LOGIN_EVENT_REASONS)[:1]
    mirror_events = inquiry.warning_events(pod, "RegistryMirrorIgnored")[:1]
    evidence = [
        _PULL_BACK_OFF_PREFIX.sub("", message),
        *map(message_of, login_events + mirror_events),
    ]
    problem = f'{run.title} cannot pull image "{run.container.image}"'
    if _RATE_LIMIT.search(message):
        problem += ": the registry's rate limit is reached (429)"
        next_steps = steps.advise(
            "Wait for the retry, load the image from a file or from Docker, or raise the limit"
            " with imagePullSecrets"
        )
        login = f"docker login && {host_restrictions.RESTART} --docker-login"
        next_steps += steps.on_host("Pull with your own login", login)
    else:
        advice = "Check the registry, or correct the image's name, its tag or imagePullSecrets"
        next_steps = changes.edit_pod_spec(inquiry, pod, advice)
        if mirrors := diagnosed_messages.parse_failed_mirrors(message):
            check_mirrors = steps.advise(f"Check the mirror {' and '.join(mirrors)}, and its login")
            next_steps = check_mirrors + next_steps
        elif _UNREACHABLE.search(message):
            problem += ": its registry cannot be reached"
            next_steps = _steps_without_registry(run.container.image) + next_steps
            evidence += _policy_note(run)
        else:
            evidence.append(_NOT_IN_A_REGISTRY)
    return Cause(
        reason="ImagePullBackOff",
        summary=f"{problem}.",
        chain=(Ref.of(pod),),
        evidence=evidence,
        next_steps=next_steps,
        report_after=creation_time(pod) + APPLY_GRACE,
    )


def _pending_certificate(inquiry: Inquiry, pod: Pod, message: str) -> Cause:
    """Return the cause for a pod whose podCertificate volume has not been issued yet."""
    signers = {
        source.pod_certificate.signer_name
        for volume in pod.spec.volumes
        if volume.projected and f'"{volume.name}"' in message
        for source in volume.projected.sources
        if source.pod_certificate
    }
    signer_names = " or ".join(sorted(signers))
    summary = f"{inquiry.pod_title(pod)} waits for a certificate from the signer {signer_names}."
    advice = "Check that the signer is running, and which request is pending"
    next_steps = steps.kubectl_get(advice, pod.metadata.namespace, "podcertificaterequests")
    report_after = creation_time(pod) + APPLY_GRACE
    return Cause(
        reason="FailedMount",
        summary=summary,
        chain=(Ref.of(pod),),
        evidence=[message],
        next_steps=next_steps,
        report_after=report_after,
    )


def _start_advice(run: ContainerRun, reason: str, message: str) -> str:
    if _RUNS_AS_ROOT.search(message):
        return "Set securityContext.runAsUser to a numeric user ID other than 0"
    if reason != "RunContainerError":
        return "Correct the container's settings"
    # The program is the first item of `command`, or else of `args`.
    program = next(iter(run.container.command or run.container.args), "")
    if len(program.split()) > 1 and _NO_PROGRAM.search(message):
        return (
            f'No shell splits "{program}", so all of it is taken as the name of the program.'
            " Make each word an item of the list, or start the list with sh and -c"
        )
    return "Correct the container's command"
