"""For automatic rollback: decides whether a revision of a workload has failed.

A revision fails if its containers keep crashing, if they cannot start, or if its pods stay unready
until the progress deadline. A cause counts only if the other revision would not suffer from it too:
switching revisions does not help against a node that is down, or a Secret that both lack.

`rollback.py` calls `first_failure` in both directions: for the release, and after a rollback for
the revision that was restored.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import ContainerStatus, Node, Pod, PodSpec, PodTemplateSpec
from pybernetes.contracts.auto_rollback import Failure
from pybernetes.machinery import durations
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import pod_resources

from .. import pods
from ..actions import Create
from .rollback_inputs import QUOTE_CHARACTERS_MAX, Inputs

CRASH_RESTARTS: Final = 2
"""A container that backs off after this many restarts has exited three times."""
OOM_RESTARTS: Final = 1
"""A container that is killed for lack of memory counts as failing after this many restarts."""
MISSING_GRACE: Final = timedelta(seconds=20)
"""How long an image, ConfigMap or Secret may be missing, since it may still be on its way."""
RECENT_CRASH: Final = timedelta(minutes=1)
"""How long after its last exit a container that keeps crashing makes its pod unhealthy."""
ROLLBACK_DEADLINE_MIN: Final = timedelta(minutes=1)
"""The shortest progress deadline for a restored revision.

A short progress deadline is meant to find bad releases early, not to give up on rollbacks.
"""
TIMED_OUT: Final = "ProgressDeadlineExceeded"

_CONFIGURATION_REASONS: Final = ("CreateContainerConfigError", "ContainerCreating")
_PULL_REASONS: Final = ("ErrImagePull", "ImagePullBackOff")
_NO_IMAGE_REASONS: Final = ("ErrImageNeverPull", "InvalidImageName")
_NO_IMAGE: Final = re.compile(r"not found|manifest unknown|does not exist|denies access")
"""Matches a pull error that means that the image does not exist.

A registry's verdict exists only as text. Each phrase has a space, so no image name can match it.
Some registries deny access to a repository that does not exist.
"""


class Revision(NamedTuple):
    """A ReplicaSet or ControllerRevision, and its active pods."""

    template: PodTemplateSpec
    pods: Sequence[Pod]
    change_cause: str | None
    new_pod: Callable[[], Create]
    """Returns the write that would create one of its pods."""


class TimedFailure(NamedTuple):
    """A failure that takes effect at the time `at`, unless its cause goes away before then."""

    at: datetime
    failure: Failure


@dataclass(frozen=True, slots=True)
class Rollout:
    """A rollout of a release, or the rollback from one."""

    judged: Revision
    """The release; in a rollback, the restored revision."""
    alternative: Revision
    """The revision that would run instead."""
    other_pods: Sequence[Pod]
    """The pods of all other revisions."""
    is_rollback: bool
    is_refused: bool
    """Whether the API server has refused some write, perhaps that of a new pod."""
    nodes: Mapping[str, Node]
    inputs: Inputs
    """Facts that must be looked up: missing ConfigMaps and Secrets, and why a pod is refused."""
    started: datetime
    deadline: timedelta
    """The progress deadline: how long the rollout may go without a pod becoming ready."""
    now: datetime

    @property
    def needs_more_room(self) -> bool:
        """Whether this is a rollback to pods that request more resources than the release's.

        Only then is a full cluster or quota blamed on the revision.
        """
        judged = pod_resources.requested(self.judged.template.spec)
        alternative = pod_resources.requested(self.alternative.template.spec)
        return self.is_rollback and any(
            amount > alternative.get(name, 0) for name, amount in judged.items()
        )


def first_failure(rollout: Rollout) -> TimedFailure | None:
    """Return the failure that takes effect first, possibly in the future; None if there is none.

    Raises LookupNeeded if `rollout.inputs` lacks a fact, which the caller must fetch first.
    """
    others_on_ready_nodes = [pod for pod in rollout.other_pods if _node_ready_since(rollout, pod)]
    if (
        others_on_ready_nodes
        and not rollout.is_rollback
        and all(_is_unhealthy(pod, rollout.now) for pod in others_on_ready_nodes)
    ):
        return None  # the other pods all fail too, which suggests an outage and not a bad release
    return min(_failures(rollout), key=lambda due: (due.at, due.failure.pod), default=None)


def _container_statuses(pod: Pod) -> tuple[ContainerStatus, ...]:
    return (*pod.status.init_container_statuses, *pod.status.container_statuses)


def _failures(rollout: Rollout) -> Iterator[TimedFailure]:
    """Yield every failure of the judged revision, with the time from which it counts."""
    last_progress = max(
        [rollout.started, *filter(None, map(pods.ready_since, rollout.judged.pods))]
    )
    deadline = _deadline(rollout)
    deadline_ns = deadline // timedelta(microseconds=1) * 1_000
    deadline_text = durations.format(deadline_ns)

    def timed_out(
        since: datetime, text: str, pod_name: str = "", container: str = ""
    ) -> TimedFailure:
        message = f"no progress for {deadline_text}: {text}"
        failure = Failure(TIMED_OUT, message, pod_name, container)
        return TimedFailure(max(last_progress, since) + deadline, failure)

    # Pods that admission refuses never exist, so a dry run of creating one must give the reason.
    if rollout.is_refused and last_progress + deadline <= rollout.now:
        new_pod = rollout.judged.new_pod()
        if text := rollout.inputs.refusal(new_pod, with_quota=rollout.needs_more_room):
            yield timed_out(last_progress, text)
    for pod in rollout.judged.pods:
        pod_name = pod.metadata.name
        created = pod.metadata.creation_timestamp or rollout.started
        if pods.is_ready(pod):
            continue
        if not pod.spec.node_name:
            if text := _unschedulable_message(rollout, pod):
                yield timed_out(created, f"pod {pod_name} cannot be scheduled: {text}", pod_name)
            continue
        # The revision is not to blame for an unready node, or for what the alternative lacks too.
        node_ready_since = _node_ready_since(rollout, pod)
        if node_ready_since is None:
            continue
        if any(_is_cause_shared(rollout, status) for status in _container_statuses(pod)):
            continue
        since = max(created, node_ready_since, pod.status.start_time or created, rollout.started)
        for status in _container_statuses(pod):
            if failure := _crash_failure(pod_name, status, rollout.started):
                yield TimedFailure(rollout.started, failure)
            elif failure := _start_failure(rollout, pod_name, status):
                yield TimedFailure(since + MISSING_GRACE, failure)
        unready_container = next(
            (status.name for status in _container_statuses(pod) if not status.ready), ""
        )
        since = max(since, pods.ready_transition_time(pod) or since)
        # Every unready pod also times out eventually; `first_failure` picks the earliest.
        yield timed_out(since, f"pod {pod_name} is not ready", pod_name, unready_container)


def _deadline(rollout: Rollout) -> timedelta:
    """Return how long pods may stay unready.

    Restored pods that had started and then lost readiness need no time to start, so they get only
    the minimum.
    """
    if not rollout.is_rollback:
        return rollout.deadline
    is_down = rollout.judged.pods and all(map(_has_lost_readiness, rollout.judged.pods))
    return ROLLBACK_DEADLINE_MIN if is_down else max(rollout.deadline, ROLLBACK_DEADLINE_MIN)


def _has_lost_readiness(pod: Pod) -> bool:
    """Whether a pod became unready after its containers had started."""
    unready_since = None if pods.is_ready(pod) else pods.ready_transition_time(pod)
    if unready_since is None:
        return False
    running_states = [status.state.running for status in pod.status.container_statuses]
    return bool(running_states) and all(
        state and state.started_at and state.started_at < unready_since for state in running_states
    )


def _crash_failure(pod_name: str, status: ContainerStatus, started: datetime) -> Failure | None:
    """Return the failure of a container that is in a crash loop, and exited after `started`."""
    waiting = status.state.waiting
    last_exit = status.last_state.terminated
    if waiting is None or waiting.reason != "CrashLoopBackOff" or last_exit is None:
        return None
    if last_exit.finished_at is not None and last_exit.finished_at < started:
        return None  # its cause may have gone since
    subject = f"container {status.name} of pod {pod_name}"
    if last_exit.reason == "OOMKilled" and status.restart_count >= OOM_RESTARTS:
        return Failure(
            last_exit.reason, f"{subject} keeps running out of memory", pod_name, status.name
        )
    if status.restart_count >= CRASH_RESTARTS:
        text = f"{subject} keeps exiting with code {last_exit.exit_code}"
        return Failure(waiting.reason, text, pod_name, status.name)
    return None


def _start_failure(rollout: Rollout, pod_name: str, status: ContainerStatus) -> Failure | None:
    """Return the failure of a container that lacks its image, command or configuration."""
    if (waiting := status.state.waiting) is None:
        return None
    reason = waiting.reason
    if reason in _NO_IMAGE_REASONS or (
        reason in _PULL_REASONS and _NO_IMAGE.search(waiting.message)
    ):
        text = f"image {status.image} of pod {pod_name} does not exist, or access is denied"
        return Failure("ImageNotFound", text, pod_name)
    if reason == "RunContainerError":
        text = f"the command of container {status.name} of pod {pod_name} cannot be started"
        return Failure(reason, text, pod_name)
    if missing := _missing_configuration(rollout, rollout.judged, status):
        return Failure(
            "ConfigurationNotFound", f"pod {pod_name} cannot start: {min(missing)}", pod_name
        )
    return None


def _is_cause_shared(rollout: Rollout, status: ContainerStatus) -> bool:
    """Whether a container waits for an image or configuration that the alternative needs too."""
    spec = rollout.alternative.template.spec
    waiting = status.state.waiting
    if waiting is not None and waiting.reason in (*_PULL_REASONS, *_NO_IMAGE_REASONS):
        containers = (*spec.init_containers, *spec.containers)
        return any(container.image == status.image for container in containers)
    missing = _missing_configuration(rollout, rollout.judged, status)
    return bool(missing) and missing <= _missing_configuration(rollout, rollout.alternative, status)


def _missing_configuration(
    rollout: Rollout, revision: Revision, status: ContainerStatus
) -> set[str]:
    """Return a message for each ConfigMap, Secret or key that a revision needs but lacks.

    They are looked up only if the container's state suggests that one is missing.
    """
    waiting = status.state.waiting
    if waiting is None or waiting.reason not in _CONFIGURATION_REASONS or not waiting.message:
        return set()
    return {reference.absence for reference in rollout.inputs.missing(revision.template.spec)}


def _unschedulable_message(rollout: Rollout, pod: Pod) -> str:
    """Return the scheduler's message if the judged template may be why no node fits."""
    scheduled = pods.condition(pod, "PodScheduled")
    if scheduled is None or scheduled.reason != "Unschedulable":
        return ""
    alternative = rollout.alternative.template.spec
    judged = rollout.judged.template.spec
    is_template_at_fault = (
        rollout.needs_more_room
        or _placement(alternative) != _placement(judged)
        or (not _fits_an_empty_node(judged, rollout) and _fits_an_empty_node(alternative, rollout))
    )
    return scheduled.message[:QUOTE_CHARACTERS_MAX] if is_template_at_fault else ""


def _fits_an_empty_node(spec: PodSpec, rollout: Rollout) -> bool:
    requests = pod_resources.requested(spec)
    capacities = (pod_resources.amounts(node.status.allocatable) for node in rollout.nodes.values())
    return any(
        all(capacity.get(name, 0) >= amount for name, amount in requests.items())
        for capacity in capacities
    )


def _placement(spec: PodSpec) -> tuple[object, ...]:
    """Return the fields that restrict a pod's nodes, for comparison."""
    claims = [
        volume.persistent_volume_claim for volume in spec.volumes if volume.persistent_volume_claim
    ]
    spread = spec.topology_spread_constraints
    return spec.node_selector, spec.affinity, spec.tolerations, spread, spec.resource_claims, claims


def _node_ready_since(rollout: Rollout, pod: Pod) -> datetime | None:
    """Return since when the pod's node has been Ready; None if it is missing or not Ready."""
    node = rollout.nodes.get(pod.spec.node_name)
    if node is None:
        return None
    for condition in node.status.conditions:
        if condition.type == "Ready" and condition.status == "True":
            return condition.last_transition_time or rollout.started
    return None


def _is_unhealthy(pod: Pod, now: datetime) -> bool:
    """Whether a pod is not ready, or is ready only between two crashes."""
    last_exits = (
        status.last_state.terminated
        for status in _container_statuses(pod)
        if status.restart_count >= CRASH_RESTARTS
    )
    return not pods.is_ready(pod) or any(
        end and end.finished_at and now < end.finished_at + RECENT_CRASH for end in last_exits
    )
