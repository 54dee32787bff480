"""The CPU and memory usage that simulated pods report. Pure.

A rule of the configuration gives each of its pods a fixed usage, or gives all of them a *load*: a
total of CPU that they share, so that more replicas use less each.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import PodStatus
from pybernetes.primitives.memo import memoized

from .behaviour import Behaviour, Rule


class PodUsage(NamedTuple):
    """The usage of a running pod."""

    containers: tuple[str, ...] = ()
    """The running containers, which share the usage equally."""
    cpu: float = 0.0
    memory_bytes: int = 0
    load: int | None = None
    """The index of the rule whose load the pod shares; None if it uses the fixed `cpu`."""


def usage_of(status: PodStatus, behaviour: Behaviour) -> PodUsage:
    """Return a pod's current usage."""
    statuses = (*status.init_container_statuses, *status.container_statuses)
    running = tuple(container.name for container in statuses if container.state.running is not None)
    if not running:
        return NO_USAGE
    return _intern(PodUsage(running, behaviour.cpu, behaviour.memory_bytes, behaviour.load))


class Loads:
    """Divides each rule's load among its running pods."""

    def __init__(self, rules: Sequence[Rule], pod_counts: Mapping[int | None, int]) -> None:
        """`pod_counts` is the number of running pods by rule index."""
        self._cores_per_pod: dict[int, float] = {}
        for index, rule in enumerate(rules):
            if rule.load and pod_counts.get(index):
                cores, _ = rule.load  # parsed as a (low, high) range, but a load has equal ends
                self._cores_per_pod[index] = cores / pod_counts[index]

    def cpu(self, pod: PodUsage) -> float:
        """Return a pod's CPU usage in cores."""
        return pod.cpu if pod.load is None else self._cores_per_pod.get(pod.load, 0.0)


@memoized
def _intern(usage: PodUsage) -> PodUsage:
    """Return one shared instance for equal values, which saves memory with many pods."""
    return usage


NO_USAGE: Final = PodUsage()
