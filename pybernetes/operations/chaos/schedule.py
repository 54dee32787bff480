"""Plans when `pybernetes chaos` injects which fault, as a pure function of a random seed.

There are two schedules, which run side by side. *Process faults* hit the cluster's own processes
and its disk, in bursts. *Application faults* hit nodes and pods, one fault at a time.
"""

import random
from collections.abc import Sequence

from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.phrases import format_names

from ..faults.node_faults import CONTROL_PLANE_PEER
from ..faults.service_faults import SUPERVISOR

KILL = "kill"
FREEZE = "freeze"
DISK = "disk"
PROCESS_KINDS = (KILL, FREEZE, DISK)

STOP = "stop"
PAUSE = "pause"
ISOLATE = "isolate"
ISOLATE_FROM = "isolate-from"
NODE_KINDS = (STOP, PAUSE, ISOLATE, ISOLATE_FROM)
KILL_POD = "kill-pod"
APPLICATION_KINDS = (*NODE_KINDS, KILL_POD)
KINDS = (*PROCESS_KINDS, *APPLICATION_KINDS)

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

APPLICATION_GAP_S = (4.0, 8.0)
"""The range of the pause between two application faults."""
UNNOTICED_S = 3.0
"""The duration of a node fault that is over before the node becomes NotReady."""
NOT_READY_MARGIN_S = 3.0
EVICTION_MARGIN_S = 7.0
"""How much a node fault outlasts the timeout for NotReady, or for the eviction of its pods."""


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault to inject, `at_s` seconds after the start of the run."""

    at_s: float
    kind: str
    target: str
    """The name of a process, or the selector of pods; otherwise empty."""
    duration_s: float = 0.0
    nodes: tuple[str, ...] = ()
    peers: tuple[str, ...] = ()
    """What ISOLATE_FROM cuts the nodes from: a node, or the CONTROL_PLANE_PEER."""
    position: float = 0.0
    """Where the pod to kill is among the sorted names of the candidates, in [0, 1)."""

    @property
    def label(self) -> str:
        """A display label, such as `kill store-2`."""
        if self.kind == DISK:
            return "fill disk"
        if self.kind == KILL_POD:
            return f"kill pod {self.target}"
        if self.kind == ISOLATE_FROM:
            return f"isolate {format_names(self.nodes)} from {format_names(self.peers)}"
        return f"{self.kind} {format_names(self.nodes) if self.nodes else self.target}"

    @property
    def description(self) -> str:
        """The label with the duration, such as `freeze proxy for 2.0 s`."""
        return f"{self.label} for {self.duration_s:.1f} s" if self.duration_s else self.label

    @property
    def group(self) -> str:
        """The label of the fault's row in the report, such as `kill store`."""
        if self.kind == KILL_POD:
            return "kill pod"
        if self.nodes:
            return f"{self.kind} node"
        return self.label.rstrip("0123456789").rstrip("-")


@dataclass(frozen=True, slots=True)
class Victims:
    """What the application faults may hit, and for how long."""

    nodes: tuple[str, ...] = ()
    nodes_at_once: int = 1
    """The largest number of nodes in one fault."""
    durations_s: tuple[float, ...] = ()
    """The choices for the duration of a node fault."""
    pod_selector: str = ""


def schedule(
    seed: int, seconds: float, targets: Sequence[str], kinds: Sequence[str]
) -> list[Fault]:
    """Return the process faults of a run that lasts `seconds`, in bursts.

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


def node_durations_s(grace_s: float, toleration_s: float) -> tuple[float, ...]:
    """Return three durations: one goes unnoticed, one makes a node NotReady, one evicts pods."""
    return UNNOTICED_S, grace_s + NOT_READY_MARGIN_S, grace_s + toleration_s + EVICTION_MARGIN_S


def application_schedule(
    seed: int, seconds: float, kinds: Sequence[str], victims: Victims
) -> list[Fault]:
    """Return the application faults of a run that lasts `seconds`.

    They end within the run, and never overlap. Each kind has its turn before any is repeated, and
    its first fault is the longest that fits, because a short one may cause no failover.
    """
    rng = random.Random(f"application {seed}")
    faults: list[Fault] = []
    turns: list[str] = []
    at_s = min(rng.uniform(*GAP_S), seconds / 2)
    while at_s < seconds:
        turns = turns or rng.sample(kinds, len(kinds))
        kind = turns.pop()
        if kind == KILL_POD:
            fault = Fault(at_s, kind, victims.pod_selector, position=rng.random())
        else:
            fitting_s = _fitting_durations_s(victims, remaining_s=seconds - at_s)
            is_first_turn = len(faults) < len(kinds)
            duration_s = max(fitting_s) if is_first_turn else rng.choice(fitting_s)
            fault = _node_fault(rng, kind, victims, at_s=at_s, duration_s=duration_s)
        faults.append(fault)
        at_s += fault.duration_s + rng.uniform(*APPLICATION_GAP_S)
    return faults


def _fitting_durations_s(victims: Victims, remaining_s: float) -> list[float]:
    """Return the durations that end within the run; if none does, the rest of the run."""
    fitting_s = [duration_s for duration_s in victims.durations_s if duration_s <= remaining_s]
    return fitting_s or [remaining_s]


def _node_fault(
    rng: random.Random, kind: str, victims: Victims, *, at_s: float, duration_s: float
) -> Fault:
    nodes = sorted(rng.sample(victims.nodes, rng.randint(1, victims.nodes_at_once)))
    other_nodes = [node for node in victims.nodes if node not in nodes]
    peers = [rng.choice([CONTROL_PLANE_PEER, *other_nodes])] if kind == ISOLATE_FROM else []
    return Fault(at_s, kind, "", duration_s, nodes=tuple(nodes), peers=tuple(peers))


def omissions(planned: Sequence[Fault], kinds: Sequence[str], victims: Victims) -> list[str]:
    """Describe the application faults of these kinds for which a run is too short."""
    longest_s = max(victims.durations_s, default=0.0)
    missing = []
    for kind in kinds:
        durations_s = [fault.duration_s for fault in planned if fault.kind == kind]
        if kind == KILL_POD and not durations_s:
            missing.append(kind)
        elif kind != KILL_POD and longest_s not in durations_s:
            missing.append(f"{kind} for {longest_s:g} s")
    return missing
