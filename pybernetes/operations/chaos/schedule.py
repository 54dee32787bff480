"""Plans when `pybernetes chaos` injects which fault, as a pure function of a random seed."""

import random
from collections.abc import Sequence

from pybernetes.primitives.dataclass import dataclass

from ..faults import SUPERVISOR

KILL = "kill"
FREEZE = "freeze"
DISK = "disk"
KINDS = (KILL, FREEZE, DISK)
WEIGHTS = {KILL: 12, FREEZE: 6, DISK: 1}
"""How often each kind of fault is chosen, relative to the others."""

GAP_S = (1.0, 4.0)
"""The range of the pause between two bursts of faults."""
BURST_SIZES = (1, 1, 2, 2, 3, 4)
"""The choices for the number of simultaneous faults. A repeated number is more likely."""
FREEZE_S = (0.5, 1.0, 2.0, 3.0, 5.0, 10.0)
"""Freeze durations; the longest exceeds the supervisor's liveness timeout and the node monitor
grace period.
"""
DISK_S = (1.0, 5.0)
"""The range of the time for which the disk stays full."""
SUPERVISOR_DOWN_S = (0.5, 2.0)
"""The delay before `pybernetes up` replaces a killed supervisor."""
REST_S = 1.0
"""The minimum pause after a target's fault, before its next one."""


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault to inject, `at_s` seconds after the start of the run."""

    at_s: float
    kind: str
    target: str
    """The name of a process; empty for the disk."""
    duration_s: float = 0.0

    @property
    def label(self) -> str:
        """A display label, such as `kill store-2`."""
        return "fill disk" if self.kind == DISK else f"{self.kind} {self.target}"


def schedule(
    seed: int, seconds: float, targets: Sequence[str], kinds: Sequence[str]
) -> list[Fault]:
    """Return the faults of a run that lasts `seconds`, in bursts.

    Every fault ends within the run, and two faults never affect one target at the same time.
    """
    rng = random.Random(seed)
    weights = [WEIGHTS[kind] for kind in kinds]
    faults: list[Fault] = []
    free_at_s: dict[str, float] = {}
    at_s = min(rng.uniform(*GAP_S), seconds / 2)  # even a short run gets a burst
    while at_s < seconds:
        for _ in range(rng.choice(BURST_SIZES)):
            (kind,) = rng.choices(kinds, weights)
            target = "" if kind == DISK else rng.choice(targets)
            duration_s = min(_duration_s(rng, kind, target), seconds - at_s)
            if free_at_s.get(target, 0.0) <= at_s:
                faults.append(Fault(at_s, kind, target, duration_s))
                free_at_s[target] = at_s + duration_s + REST_S
        at_s += rng.uniform(*GAP_S)
    return faults


def _duration_s(rng: random.Random, kind: str, target: str) -> float:
    if kind == FREEZE:
        return rng.choice(FREEZE_S)
    if kind == DISK:
        return rng.uniform(*DISK_S)
    return rng.uniform(*SUPERVISOR_DOWN_S) if target == SUPERVISOR else 0.0
