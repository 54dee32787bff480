"""A DaemonSet's rolling update: which old pods to delete, and which nodes get a surge pod.

Without maxSurge an old pod is deleted first, within maxUnavailable. With maxSurge the new pod is
created first, and the old pod is deleted once the new one is available.

Source: Kubernetes pkg/controller/daemon/update.go (rollingUpdate).
"""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime

from pybernetes.api.apps_v1 import DaemonSet
from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import intstr
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from .daemonset_nodes import POD_GENERATION, Fit
from .history import POD_HASH


@dataclass(frozen=True, slots=True)
class Daemons:
    """The pods of a DaemonSet, by node."""

    owner: DaemonSet
    revision_hash: str
    """The hash of the current ControllerRevision."""
    generation: str | None
    """The current template generation, if any. A pod labelled with it also counts as current."""
    fits: Mapping[str, Fit]
    """The eligibility of every node, by node name."""
    pods: Mapping[str, Sequence[Pod]]
    """The pods by node name, oldest first, excluding terminal pods that are being deleted."""
    now: datetime

    @property
    def desired(self) -> int:
        """The number of nodes that should run a pod."""
        return sum(fit is Fit.ELIGIBLE for fit in self.fits.values())

    def is_current(self, pod: Pod) -> bool:
        """Whether a pod was created from the current template. Kubernetes: `IsPodUpdated`."""
        labels = pod.metadata.labels
        return labels.get(POD_HASH) == self.revision_hash or (
            self.generation is not None and labels.get(POD_GENERATION) == self.generation
        )

    def is_available(self, pod: Pod) -> bool:
        """Whether a pod has been ready for minReadySeconds."""
        when = pods.available_at(pod, self.owner.spec.min_ready_seconds)
        return when is not None and when <= self.now


@dataclass(frozen=True, slots=True)
class Step:
    """The pods to delete and to create in this reconcile."""

    deleted: Sequence[Pod] = ()
    created: Sequence[str] = ()
    """The nodes that get a pod."""


def max_surge(owner: DaemonSet, desired: int) -> int:
    """Resolve maxSurge to a number of nodes. Kubernetes: `SurgeCount`."""
    rolling = owner.spec.update_strategy.rolling_update
    if not is_rolling(owner) or rolling is None or rolling.max_surge is None:
        return 0
    return intstr.scaled(rolling.max_surge, desired, round_up=True)


def max_unavailable(owner: DaemonSet, desired: int) -> int:
    """Resolve maxUnavailable to a number of nodes; 1 if it and maxSurge are both 0.

    Kubernetes: `UnavailableCount`, `updatedDesiredNodeCounts`.
    """
    rolling = owner.spec.update_strategy.rolling_update
    configured = (
        1 if rolling is None or rolling.max_unavailable is None else rolling.max_unavailable
    )
    allowed = intstr.scaled(configured, desired, round_up=True)
    if allowed == 0 and max_surge(owner, desired) == 0:
        return 1
    return allowed


def is_rolling(owner: DaemonSet) -> bool:
    """Whether the update strategy is RollingUpdate."""
    return owner.spec.update_strategy.type != "OnDelete"


def next_step(daemons: Daemons) -> Step:
    """Return the next step of the rolling update, within the strategy's limits.

    Kubernetes: `rollingUpdate`.
    """
    if not is_rolling(daemons.owner):
        return Step()
    surge = max_surge(daemons.owner, daemons.desired)
    return _step_with_surge(daemons, surge) if surge else _step_without_surge(daemons)


def _step_without_surge(daemons: Daemons) -> Step:
    """Delete all unavailable old pods, and available ones up to maxUnavailable."""
    unavailable = 0
    unavailable_old = []
    available_old = []
    for _, new, old in _by_node(daemons):
        has_only_old = len(old) == 1 and not new
        has_only_new = len(new) == 1 and not old
        if has_only_old and daemons.is_available(old[0]):
            available_old.append(old[0])
        elif has_only_old:
            unavailable_old.append(old[0])
            unavailable += 1
        elif not (has_only_new and daemons.is_available(new[0])):
            unavailable += 1  # also a node with no pod, or with several
    spare = max_unavailable(daemons.owner, daemons.desired) - unavailable
    return Step(deleted=[*unavailable_old, *available_old[: max(0, spare)]])


def _step_with_surge(daemons: Daemons, surge_left: int) -> Step:
    """Create new pods beside old ones, and delete old ones whose successor is available."""
    available_nodes = 0
    deleted = []
    misscheduled = []  # available old pods on nodes that are no longer eligible
    created = []  # nodes whose old pod is unavailable, which get a new pod regardless of maxSurge
    candidates = []  # nodes whose old pod is available, which get a new pod within maxSurge
    for name, new, old in _by_node(daemons):
        if len(new) > 1 or len(old) > 1:  # it counts as surging until its extra pods are deleted
            surge_left -= 1
            continue
        if any(map(daemons.is_available, old or new)):  # the old pod decides, if there is one
            available_nodes += 1
        if not old:
            continue
        is_eligible = daemons.fits.get(name) is Fit.ELIGIBLE
        if new:
            if daemons.is_available(new[0]):
                deleted.append(old[0])
            else:
                surge_left -= 1  # this node is already surging
        elif daemons.is_available(old[0]):
            if is_eligible:
                candidates.append(name)
            else:
                misscheduled.append(old[0])
        elif is_eligible:
            created.append(name)
        else:
            deleted.append(old[0])
    # Misscheduled pods are deleted only while more pods are available than desired.
    spare = max(0, available_nodes - daemons.desired)
    return Step(
        deleted=[*deleted, *misscheduled[:spare]],
        created=[*created, *candidates[: max(0, surge_left)]],
    )


def _by_node(daemons: Daemons) -> Iterator[tuple[str, list[Pod], list[Pod]]]:
    """Yield each node that has or should have a pod, with its new and old pods.

    Pods that are being deleted are left out.

    Kubernetes: `findUpdatedPodsOnNode`.
    """
    eligible = (name for name, fit in daemons.fits.items() if fit is Fit.ELIGIBLE)
    for name in dict.fromkeys((*daemons.pods, *eligible)):
        new: list[Pod] = []
        old: list[Pod] = []
        for pod in daemons.pods.get(name, ()):
            if pod.metadata.deletion_timestamp is not None:
                continue
            if daemons.is_current(pod):
                new.append(pod)
            else:
                old.append(pod)
        yield name, new, old
