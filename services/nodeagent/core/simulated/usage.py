"""The CPU and memory usage of simulated pods. Pure."""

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
    """Index of the rule whose load replaces `cpu`."""


def usage_of(status: PodStatus, behaviour: Behaviour) -> PodUsage:
    """Return a pod's current usage."""
    statuses = (*status.init_container_statuses, *status.container_statuses)
    running = tuple(each.name for each in statuses if each.state.running is not None)
    if not running:
        return NO_USAGE
    return _intern(PodUsage(running, behaviour.cpu, behaviour.memory_bytes, behaviour.load))


class Loads:
    """Divides each rule's load among its running pods."""

    def __init__(self, rules: Sequence[Rule], pod_counts: Mapping[int | None, int]) -> None:
        """`pod_counts` is the number of running pods by rule index."""
        self._parts = {
            index: load[0] / pod_counts[index]
            for index, rule in enumerate(rules)
            if (load := rule.load) and pod_counts.get(index)
        }

    def cpu(self, pod: PodUsage) -> float:
        """Return a pod's CPU usage in cores."""
        return pod.cpu if pod.load is None else self._parts.get(pod.load, 0.0)


@memoized
def _intern(usage: PodUsage) -> PodUsage:
    return usage


NO_USAGE: Final = PodUsage()
