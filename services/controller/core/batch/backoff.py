"""Job failure backoff: each consecutive failure doubles the delay before the next pod.

Source: Kubernetes pkg/controller/job/backoff_utils.go.

Differs: finish times are read from the pods, not kept in memory, so a restart does not shorten the
backoff.
"""

from datetime import UTC, datetime, timedelta

from pybernetes.api.batch_v1 import JobSpec
from pybernetes.api.core_v1 import ContainerStatus, Pod
from pybernetes.machinery import timestamps
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from .job_pods import has_failed, was_removed

INITIAL_DELAY = timedelta(seconds=10)
DELAY_MAX = timedelta(minutes=10)
COUNTED_MAX = 7
"""The number of consecutive failures beyond which the backoff no longer grows."""

_NEVER = datetime.min.replace(tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class Failures:
    """A Job's most recent pod failures, independent of the order in which they are observed."""

    recent: tuple[tuple[datetime, str], ...] = ()
    """(finish time, pod uid) of the most recent failures, oldest first."""
    succeeded_at: datetime = _NEVER
    """When a pod last succeeded. Only the failures after that count as consecutive."""

    def with_pod(self, spec: JobSpec, pod: Pod) -> Failures:
        """Return the failures updated with a pod's result, if the pod has finished.

        Kubernetes: `newBackoffRecord`.
        """
        if pod.status.phase == "Succeeded":
            return Failures(self.recent, max(self.succeeded_at, finish_time(pod)))
        if not has_failed(spec, pod) or was_removed(pod):
            return self
        uid = pod.metadata.uid
        others = [(time, other_uid) for time, other_uid in self.recent if other_uid != uid]
        failures = sorted([*others, (finish_time(pod), uid)])
        return Failures(tuple(failures[-COUNTED_MAX:]), self.succeeded_at)

    def until(self) -> datetime | None:
        """Return when the backoff expires; None if no pod has failed since the last success.

        Kubernetes: `getRemainingTime`.
        """
        consecutive = [timestamp for timestamp, _ in self.recent if timestamp > self.succeeded_at]
        return consecutive[-1] + delay(len(consecutive)) if consecutive else None


def delay(failures: int) -> timedelta:
    """Return the backoff after this number of consecutive failures.

    Kubernetes: `getRemainingTimeForFailuresCount`.
    """
    doublings = min(failures, COUNTED_MAX) - 1
    return min(INITIAL_DELAY * (1 << doublings), DELAY_MAX)


def finish_time(pod: Pod) -> datetime:
    """Return a pod's finish time, from the most precise field available.

    Kubernetes: `getFinishedTime`.
    """
    sidecars = {
        container.name
        for container in pod.spec.init_containers
        if container.restart_policy == "Always"
    }
    statuses = (
        *pod.status.container_statuses,
        *(status for status in pod.status.init_container_statuses if status.name in sidecars),
    )
    finish_times = [_finished_at(status) for status in statuses]
    known_times = [timestamp for timestamp in finish_times if timestamp is not None]
    have_all_containers_finished = known_times and len(known_times) == len(finish_times)
    if have_all_containers_finished:
        return max(known_times)
    ready = pods.condition(pod, "Ready")
    if ready is not None and ready.status == "False" and ready.last_transition_time:
        return ready.last_transition_time
    meta = pod.metadata
    if meta.deletion_timestamp is not None:
        # The deletionTimestamp is the end of the grace period; go back to the deletion request.
        return meta.deletion_timestamp - timestamps.span(meta.deletion_grace_period_seconds or 0)
    return meta.creation_timestamp or _NEVER


def _finished_at(status: ContainerStatus) -> datetime | None:
    terminated = status.state.terminated
    return None if terminated is None else terminated.finished_at
