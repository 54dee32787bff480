"""Whether a new revision has failed, for a reason that the previous one would not share."""

import re
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import ContainerStatus, Node, Pod, PodSpec, PodTemplateSpec
from pybernetes.machinery import durations, pod_resources
from pybernetes.machinery.auto_rollback import Failure
from pybernetes.machinery.dataclass import dataclass

from .. import pods

CRASH_RESTARTS: Final = 2
"""A container that backs off after this many restarts has exited three times."""
OOM_RESTARTS: Final = 1
MISSING_GRACE: Final = timedelta(seconds=20)
"""How long an image, ConfigMap or Secret that is released with the workload may take to appear."""
RECENT_CRASH: Final = timedelta(minutes=1)
QUOTE_CHARACTERS_MAX: Final = 300
TIMED_OUT: Final = "ProgressDeadlineExceeded"

_PULL_REASONS: Final = ("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")
_NO_IMAGE: Final = re.compile(
    r"not found|manifest unknown|does not exist|denies access|ErrImageNeverPull|InvalidImageName"
)
"""Some registries deny access to a repository that does not exist."""
_NO_OBJECT: Final = re.compile(r'\b(configmap|secret)s? "([^"]+)" not found')
_NO_KEY: Final = re.compile(r"couldn't find key (\S+) in (?:ConfigMap|Secret) [^/]+/(\S+)")
_FULL: Final = re.compile(r"Insufficient |Too many pods|free ports")
_REFUSED: Final = re.compile(r"is forbidden|is invalid|denied")


class Revision(NamedTuple):
    """A ReplicaSet or ControllerRevision, and its active pods."""

    template: PodTemplateSpec
    pods: Sequence[Pod]


class Due(NamedTuple):
    """A failure that counts from a time on, unless its cause goes away."""

    at: datetime
    failure: Failure


@dataclass(frozen=True, slots=True)
class Rollout:
    """A rollout from the last good revision to a new one."""

    good: Revision
    new: Revision
    nodes: Mapping[str, Node]
    refusal: str
    """Why the API server refuses the new pods, if it does."""
    started: datetime
    deadline: timedelta
    now: datetime


def first_failure(rollout: Rollout) -> Due | None:
    """Return the failure that counts first, which may be in the future."""
    old = [pod for pod in rollout.good.pods if _node_ready_since(rollout, pod)]
    if old and all(_is_unhealthy(pod, rollout.now) for pod in old):
        return None
    return min(_failures(rollout), key=lambda due: (due.at, due.failure.pod), default=None)


def statuses(pod: Pod) -> tuple[ContainerStatus, ...]:
    return (*pod.status.init_container_statuses, *pod.status.container_statuses)


def _failures(rollout: Rollout) -> Iterator[Due]:
    progressed = max([rollout.started, *filter(None, map(pods.ready_since, rollout.new.pods))])
    limit = durations.format(rollout.deadline // timedelta(microseconds=1) * 1_000)

    def timed_out(since: datetime, text: str, pod: str = "", container: str = "") -> Due:
        failure = Failure(TIMED_OUT, f"no progress for {limit}: {text}", pod, container)
        return Due(max(progressed, since) + rollout.deadline, failure)

    if _REFUSED.search(rollout.refusal) and "quota" not in rollout.refusal:
        yield timed_out(progressed, rollout.refusal[:QUOTE_CHARACTERS_MAX])
    for pod in rollout.new.pods:
        name, created = pod.metadata.name, pod.metadata.creation_timestamp or rollout.started
        if pods.is_ready(pod):
            continue
        if not pod.spec.node_name:
            if text := _unschedulable(rollout, pod):
                yield timed_out(created, f"pod {name} cannot be scheduled: {text}", name)
            continue
        node_since = _node_ready_since(rollout, pod)
        if node_since is None or any(_is_shared(each, rollout.good) for each in statuses(pod)):
            continue
        since = max(created, node_since, pod.status.start_time or created)
        for status in statuses(pod):
            if failure := _crash(name, status):
                yield Due(rollout.started, failure)
            elif failure := _cannot_start(name, status):
                yield Due(since + MISSING_GRACE, failure)
        unready = next((each.name for each in statuses(pod) if not each.ready), "")
        since = max(since, pods.ready_transition_time(pod) or since)
        yield timed_out(since, f"pod {name} is not ready", name, unready)


def _crash(pod: str, status: ContainerStatus) -> Failure | None:
    waiting, end = status.state.waiting, status.last_state.terminated
    if waiting is None or waiting.reason != "CrashLoopBackOff" or end is None:
        return None
    subject = f"container {status.name} of pod {pod}"
    if end.reason == "OOMKilled" and status.restart_count >= OOM_RESTARTS:
        return Failure(end.reason, f"{subject} keeps running out of memory", pod, status.name)
    if status.restart_count >= CRASH_RESTARTS:
        text = f"{subject} keeps exiting with code {end.exit_code}"
        return Failure(waiting.reason, text, pod, status.name)
    return None


def _cannot_start(pod: str, status: ContainerStatus) -> Failure | None:
    if (waiting := status.state.waiting) is None:
        return None
    if waiting.reason in _PULL_REASONS:
        if _NO_IMAGE.search(f"{waiting.reason} {waiting.message}"):
            text = f"image {status.image} of pod {pod} does not exist, or access is denied"
            return Failure("ImageNotFound", text, pod)
    elif match := _NO_OBJECT.search(waiting.message) or _NO_KEY.search(waiting.message):
        return Failure("ConfigurationNotFound", f"pod {pod} cannot start: {match[0]}", pod)
    elif waiting.reason == "RunContainerError":
        text = f"the command of container {status.name} of pod {pod} cannot be started"
        return Failure(waiting.reason, text, pod)
    return None


def _is_shared(status: ContainerStatus, good: Revision) -> bool:
    """Whether a container waits for an image or configuration that the good revision needs too."""
    if (waiting := status.state.waiting) is None:
        return False
    spec = good.template.spec
    if waiting.reason in _PULL_REASONS:
        return any(each.image == status.image for each in (*spec.init_containers, *spec.containers))
    if match := _NO_KEY.search(waiting.message):
        return any((name, key) == (match[2], match[1]) for _, name, key in _configuration(spec))
    match = _NO_OBJECT.search(waiting.message)
    return match is not None and any(each[:2] == match.groups() for each in _configuration(spec))


def _configuration(spec: PodSpec) -> Iterator[tuple[str, str, str]]:
    """Yield the kind, name and key, if any, of the ConfigMaps and Secrets that a pod requires."""
    containers = (*spec.init_containers, *spec.containers)
    for source in (x.value_from for each in containers for x in each.env if x.value_from):
        for kind, key in (
            ("configmap", source.config_map_key_ref),
            ("secret", source.secret_key_ref),
        ):
            if key is not None and not key.optional:
                yield kind, key.name, key.key
    projected = [x for each in spec.volumes if each.projected for x in each.projected.sources]
    for kind, ref in (
        *(("configmap", x.config_map_ref) for each in containers for x in each.env_from),
        *(("secret", x.secret_ref) for each in containers for x in each.env_from),
        *(("configmap", each.config_map) for each in spec.volumes),
        *(("configmap", each.config_map) for each in projected),
        *(("secret", each.secret) for each in projected),
    ):
        if ref is not None and not ref.optional:
            yield kind, ref.name, ""
    for volume in spec.volumes:
        if volume.secret is not None and not volume.secret.optional:
            yield "secret", volume.secret.secret_name, ""


def _unschedulable(rollout: Rollout, pod: Pod) -> str:
    """Return the scheduler's message if the new template is why no node fits."""
    scheduled = pods.condition(pod, "PodScheduled")
    if scheduled is None or scheduled.reason != "Unschedulable":
        return ""
    old, new = rollout.good.template.spec, rollout.new.template.spec
    if _FULL.search(scheduled.message):
        is_own = _fits_an_empty_node(old, rollout) and not _fits_an_empty_node(new, rollout)
    else:
        is_own = _placement(old) != _placement(new)
    return scheduled.message[:QUOTE_CHARACTERS_MAX] if is_own else ""


def _fits_an_empty_node(spec: PodSpec, rollout: Rollout) -> bool:
    requests = pod_resources.requested(spec)
    sizes = (pod_resources.amounts(node.status.allocatable) for node in rollout.nodes.values())
    return any(all(size.get(name, 0) >= x for name, x in requests.items()) for size in sizes)


def _placement(spec: PodSpec) -> tuple[object, ...]:
    claims = [each.persistent_volume_claim for each in spec.volumes if each.persistent_volume_claim]
    spread = spec.topology_spread_constraints
    return spec.node_selector, spec.affinity, spec.tolerations, spread, spec.resource_claims, claims


def _node_ready_since(rollout: Rollout, pod: Pod) -> datetime | None:
    node = rollout.nodes.get(pod.spec.node_name)
    for each in node.status.conditions if node else ():
        if each.type == "Ready" and each.status == "True":
            return each.last_transition_time or rollout.started
    return None


def _is_unhealthy(pod: Pod, now: datetime) -> bool:
    """Whether a pod is not ready, or is ready only between two crashes."""
    ends = (x.last_state.terminated for x in statuses(pod) if x.restart_count >= CRASH_RESTARTS)
    return not pods.is_ready(pod) or any(
        end and end.finished_at and now < end.finished_at + RECENT_CRASH for end in ends
    )
