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
    pods_by_node: Mapping[str, Sequence[Pod]]
    """Each node's pods, oldest first, excluding terminal pods that are being deleted."""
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

    pods_to_delete: Sequence[Pod] = ()
    nodes_needing_pod: Sequence[str] = ()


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
    unavailable_count = 0
    unavailable_old = []
    available_old = []
    for _, new_pods, old_pods in _by_node(daemons):
        has_only_old = len(old_pods) == 1 and not new_pods
        has_only_new = len(new_pods) == 1 and not old_pods
        if has_only_old and daemons.is_available(old_pods[0]):
            available_old.append(old_pods[0])
        elif has_only_old:
            unavailable_old.append(old_pods[0])
            unavailable_count += 1
        elif not (has_only_new and daemons.is_available(new_pods[0])):
            unavailable_count += 1  # also a node with no pod, or with several
    spare = max_unavailable(daemons.owner, daemons.desired) - unavailable_count
    return Step(pods_to_delete=[*unavailable_old, *available_old[: max(0, spare)]])


def _step_with_surge(daemons: Daemons, surge_left: int) -> Step:
    """Create new pods beside old ones, and delete old ones whose successor is available."""
    available_count = 0
    pods_to_delete = []
    misscheduled_pods = []  # available old pods on nodes that are no longer eligible
    urgent_nodes = []  # their old pod is unavailable, so they get a new pod regardless of maxSurge
    surge_nodes = []  # their old pod is available, so they get a new pod within maxSurge
    for node_name, new_pods, old_pods in _by_node(daemons):
        if len(new_pods) > 1 or len(old_pods) > 1:
            # The node counts as surging until its extra pods are deleted.
            surge_left -= 1
            continue
        deciding_pods = old_pods or new_pods
        if any(map(daemons.is_available, deciding_pods)):
            available_count += 1
        if not old_pods:
            continue
        is_eligible = daemons.fits.get(node_name) is Fit.ELIGIBLE
        if new_pods:
            if daemons.is_available(new_pods[0]):
                pods_to_delete.append(old_pods[0])
            else:
                surge_left -= 1  # this node is already surging
        elif daemons.is_available(old_pods[0]):
            if is_eligible:
                surge_nodes.append(node_name)
            else:
                misscheduled_pods.append(old_pods[0])
        elif is_eligible:
            urgent_nodes.append(node_name)
        else:
            pods_to_delete.append(old_pods[0])
    # Misscheduled pods are deleted only while more pods are available than desired.
    spare = max(0, available_count - daemons.desired)
    return Step(
        pods_to_delete=[*pods_to_delete, *misscheduled_pods[:spare]],
        nodes_needing_pod=[*urgent_nodes, *surge_nodes[: max(0, surge_left)]],
    )


def _by_node(daemons: Daemons) -> Iterator[tuple[str, list[Pod], list[Pod]]]:
    """Yield each node that has or should have a pod, with its new and old pods.

    Pods that are being deleted are left out.

    Kubernetes: `findUpdatedPodsOnNode`.
    """
    eligible = (node_name for node_name, fit in daemons.fits.items() if fit is Fit.ELIGIBLE)
    for node_name in dict.fromkeys((*daemons.pods_by_node, *eligible)):
        new_pods: list[Pod] = []
        old_pods: list[Pod] = []
        for pod in daemons.pods_by_node.get(node_name, ()):
            if pod.metadata.deletion_timestamp is not None:
                continue
            if daemons.is_current(pod):
                new_pods.append(pod)
            else:
                old_pods.append(pod)
        yield node_name, new_pods, old_pods
