"""Restart policy and CrashLoopBackOff: when an exited or failed container may start again.

`Backoff` delays the restart after a run has exited. `Failure` delays the retry of a start that
failed, for example because the image is missing. This module does no I/O.

Source: kubelet, pkg/kubelet/kuberuntime (doBackOff), client-go's flowcontrol.Backoff, and
pkg/api/v1/pod/util.go (ContainerShouldRestart).
"""

from datetime import datetime, timedelta

from pybernetes.api.core_v1 import Container, ContainerRestartRule, Pod
from pybernetes.primitives.backoff import doubled_s
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules.declared_features import RESTART_ALL_ACTION

from .observed import ContainerRun, Observed, Phase

BACKOFF_INITIAL_S = 10
BACKOFF_MAX_S = 300
BACKOFF_EXPIRES_AFTER_S = 600
"""After running this long, a container restarts immediately and its backoff starts over.

Source: kubelet's HasExpiredFunc.
"""
NOT_MOUNTED = "ContainerCreating"
"""The waiting reason of a container whose volume is not mounted.

Unlike the kubelet, we add the cause as the message.
"""
PULL_FAILED = "ErrImagePull"
PULL_BACKOFF = "ImagePullBackOff"


@dataclass(frozen=True, slots=True)
class Backoff:
    """The delay between a container's exit and its next restart."""

    delay_s: int = 0
    max_s: int = BACKOFF_MAX_S

    def after(self, run: ContainerRun, image: str = "") -> Backoff:
        """Return the backoff that applies after `run` is restarted with `image`.

        The delay doubles. It starts over if the run lasted long, or if it used another image.
        """
        starts_over = self.delay_s == 0 or _ran_for_long(run) or run.is_outdated(image)
        delay_s = BACKOFF_INITIAL_S if starts_over else self.delay_s * 2
        return Backoff(min(delay_s, self.max_s), self.max_s)

    def until(self, run: ContainerRun) -> datetime:
        """Return the earliest time at which the exited `run` may be restarted."""
        ended_at = run.finished_at or run.started_at
        return ended_at if _ran_for_long(run) else ended_at + timedelta(seconds=self.delay_s)


@dataclass(frozen=True, slots=True)
class Retry:
    """The delay after a failed start, which doubles with each failure."""

    initial_s: float
    max_s: float


QUICK_RETRY = Retry(initial_s=1, max_s=60)
"""For all failures but those of a pull, whose delays are in `contracts/waits.py`."""


@dataclass(frozen=True, slots=True)
class Waiting:
    """Why a container cannot start, as its status shows it."""

    reason: str
    message: str = ""
    image: str = ""
    """The image whose pull is in back-off; set only with the reason `PULL_BACKOFF`."""


def format_pull_backoff(image: str) -> str:
    """Return the message of a pull back-off's event, which also starts the waiting message."""
    return f'Back-off pulling image "{image}"'


@dataclass(frozen=True, slots=True)
class Failure:
    """A failure to start a container or sandbox, and when to retry."""

    reason: str
    message: str
    retry_at: datetime
    count: int = 1
    image: str = ""

    @property
    def waiting_status(self) -> Waiting:
        """The waiting reason and message for the container status."""
        if self.reason == PULL_FAILED and self.count > 1:
            message = f"{format_pull_backoff(self.image)}: {PULL_FAILED}: {self.message}"
            return Waiting(PULL_BACKOFF, message, image=self.image)
        return Waiting(self.reason, self.message)


def next_failure(
    previous: Failure | None,
    reason: str,
    message: str,
    now: datetime,
    image: str = "",
    retry: Retry = QUICK_RETRY,
) -> Failure:
    """Return the state after one more failure, with exponential backoff."""
    count = previous.count if previous else 0
    delay_s = doubled_s(count, initial_s=retry.initial_s, max_s=retry.max_s)
    retry_at = now + timedelta(seconds=delay_s)
    return Failure(reason, message, retry_at=retry_at, count=count + 1, image=image)


def should_restart(container: Container, policy: str, exit_code: int) -> bool:
    """Return whether an exited container should be restarted.

    Precedence: its restartPolicyRules, its restartPolicy, then the pod's restartPolicy.

    Kubernetes: `ShouldContainerBeRestarted`, `ContainerShouldRestart`.
    """
    if _matching_rule(container, exit_code) is not None:
        return True  # both actions, Restart and RestartAllContainers, restart this container
    policy = container.restart_policy or policy
    return policy == "Always" or (policy == "OnFailure" and exit_code != 0)


@dataclass(frozen=True, slots=True)
class Reset:
    """A container exit that triggered RestartAllContainers, which restarts the whole pod."""

    at: datetime
    late: frozenset[str] = frozenset()
    """The containers that were still starting when the reset was triggered.

    Their newest run began after `at`, but it must be restarted like an earlier one.
    """

    def is_after(self, run: ContainerRun) -> bool:
        """Return whether this reset counts as later than a container's newest run."""
        return run.name in self.late or run.started_before(self.at)


def reset_of(pod: Pod, observed: Observed) -> Reset | None:
    """Return the last container exit that triggered RestartAllContainers, if any.

    Kubernetes: `ShouldAllContainersRestart`.
    """
    exits = []
    for container in (*pod.spec.init_containers, *pod.spec.containers):
        for run in observed.runs.get(container.name, ()):
            if run.phase is Phase.EXITED and run.finished_at is not None:
                rule = _matching_rule(container, run.exit_code)
                if rule is not None and rule.action == RESTART_ALL_ACTION:
                    exits.append((run.finished_at, run.name, run.attempt))
    if not exits:
        return None
    exited_at, trigger_name, attempt = max(exits)  # the latest exit
    newest = observed.newest(trigger_name)
    if newest is not None and newest.attempt != attempt:
        # The container that triggered the reset has restarted already, so no run counts as late.
        return Reset(exited_at)
    names = [container.name for container in pod.spec.containers]
    late = frozenset(name for name in names if _is_late(observed, name, exited_at))
    return Reset(at=exited_at, late=late)


def _is_late(observed: Observed, name: str, reset_at: datetime) -> bool:
    """Return whether a container started after a reset without first being stopped for it."""
    runs = observed.runs.get(name)
    if not runs or runs[-1].started_before(reset_at):
        return False
    # A container that was stopped for the reset has a previous run that ended after it.
    previous = runs[-2] if len(runs) > 1 else None
    return previous is None or previous.finished_at is None or previous.finished_at < reset_at


def _matching_rule(container: Container, exit_code: int) -> ContainerRestartRule | None:
    """Return the first restart rule that matches an exit code.

    Kubernetes: `FindMatchingContainerRestartRule`.
    """
    for rule in container.restart_policy_rules:
        codes = rule.exit_codes
        if codes is None:
            continue
        is_listed = exit_code in codes.values
        is_match = is_listed if codes.operator == "In" else not is_listed
        if is_match:
            return rule
    return None


def _ran_for_long(run: ContainerRun) -> bool:
    ended_at = run.finished_at or run.started_at
    return (ended_at - run.started_at).total_seconds() > BACKOFF_EXPIRES_AFTER_S
