"""The CPU and memory usage of simulated pods. Pure."""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import PodStatus

from .behaviour import Behaviour, Rule

_KEPT_MAX: Final = 4_096
"""Most pods take the same as others, and need not remember it twice."""


class PodUsage(NamedTuple):
    """What a pod takes while it runs."""

    containers: tuple[str, ...] = ()
    """Those that run; each takes an equal part."""
    cpu: float = 0.0
    memory_bytes: int = 0
    load: int | None = None
    """Which rule's load it shares in place of `cpu`."""


def taken(status: PodStatus, behaviour: Behaviour) -> PodUsage:
    """Return what a pod takes now."""
    every = (*status.init_container_statuses, *status.container_statuses)
    running = tuple(each.name for each in every if each.state.running is not None)
    if not running:
        return NOTHING
    return _same(PodUsage(running, behaviour.cpu, behaviour.memory_bytes, behaviour.load))


class Loads:
    """What each pod has to do of the load that pods of a rule share."""

    def __init__(self, rules: Sequence[Rule], sharers: Mapping[int | None, int]) -> None:
        """`sharers` is how many pods run of each rule, by its index."""
        self._parts = {
            index: load[0] / sharers[index]
            for index, rule in enumerate(rules)
            if (load := rule.load) and sharers.get(index)
        }

    def cpu(self, pod: PodUsage) -> float:
        """Return how many processors a pod takes."""
        return pod.cpu if pod.load is None else self._parts.get(pod.load, 0.0)


@lru_cache(maxsize=_KEPT_MAX)
def _same(found: PodUsage) -> PodUsage:
    return found


NOTHING: Final = PodUsage()
