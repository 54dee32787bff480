"""The state of a supervisor's child processes, and the order in which they start and stop. Pure.

The supervisor moves each child between these states:

    waiting          -> starting   it is due, and has been forked
    starting        <-> ready      it reports that it serves, or that it no longer does
    starting, ready  -> waiting    it has exited, and restarts after a back-off
    starting, ready  -> stopped    it has exited because the supervisor stops it

A child begins as `starting`, or as `waiting` if another one (`plan.after`) must be ready first.
"""

from collections.abc import Iterable
from dataclasses import field
from typing import Any

import orjson

from pybernetes.component.supervision import Supervised
from pybernetes.contracts.staleness import Staleness
from pybernetes.linux import activation
from pybernetes.primitives.dataclass import dataclass

from .plan import Process

START_ORDER = (
    "store-",
    "apiserver",
    "machine",
    "node-",
    "simulated",
    "proxy",
    "controller",
    "autoscaler",
    "scheduler",
)
"""Process name prefixes. The processes that take longest to become ready start first."""

STOP_BEFORE_PODS = ("machine", "node-", "simulated", "controller", "scheduler", "autoscaler")
"""The processes that stop before the pods do, because they would react to that.

The other processes still give the stopping pods Services, DNS and the API.
"""
STOP_ORDER = (STOP_BEFORE_PODS, ("proxy",), ("apiserver",), ("store-",))
"""Groups of process name prefixes that stop together. Dependencies stop last."""

STATE_BY_REPORT = {activation.SERVING: "ready", activation.NOT_SERVING: "starting"}


@dataclass(slots=True)
class Child(Supervised):
    """The state of one supervised process.

    The base class tracks its liveness (`is_paused`, `is_unresponsive`), the time of its last start
    (`started_s`, 0 before the first), and the delay before a restart (`delay_s`).
    """

    plan: Process
    """How to run the process."""
    state: str = "starting"
    """starting, ready, waiting (for a start or restart) or stopped."""
    pid: int = 0
    restarts: int = 0
    detail: str = ""
    """The exit status and last log line, after an unexpected exit."""
    exit_code: int | None = None
    """The code or negated signal of that exit; None if the process could not be started."""
    due_s: float = 0.0
    """When a waiting process is due to start."""
    is_leaving: bool = False
    """Whether the process is being stopped, and must not be restarted."""
    staleness: Staleness | None = None
    """What the process reports while its watches are stale. That does not change its state."""

    @property
    def shown_state(self) -> str:
        """The state shown to users, which can also be `paused` or `unresponsive`."""
        if self.is_paused:
            return "paused"
        return "unresponsive" if self.state == "ready" and self.is_unresponsive else self.state

    def start(self, pid: int, now_s: float) -> None:
        """Record that the process has started."""
        self.state = "starting"
        self.pid = pid
        self.started_s = now_s

    def record_report(self, report: str) -> None:
        """Record a line that the process has sent. Each is also a heartbeat."""
        self.heartbeat()
        word, _, details = report.partition(" ")
        if word in STATE_BY_REPORT:
            self.state = STATE_BY_REPORT[word]
        elif word == activation.STALE:
            self.staleness = Staleness.parse(details)
        elif word == activation.NOT_STALE:
            self.staleness = None

    def as_row(self) -> dict[str, Any]:
        """Return the process's entry in the status."""
        row: dict[str, Any] = {
            "name": self.plan.name,
            "state": self.shown_state,
            "pid": self.pid,
            "restarts": self.restarts,
            "detail": self.detail,
        }
        if self.staleness is not None:
            row["stale"] = {"since": self.staleness.since, "reason": self.staleness.reason}
        return row

    def end(self, detail: str, now_s: float, *, was_killed: bool = False) -> None:
        """Record that the process has exited, and schedule its restart."""
        self.pid = 0
        self.staleness = None
        self.restarts += 1
        self.detail = detail
        self.back_off(now_s, was_killed=was_killed)  # sets `delay_s`
        self.state = "waiting"
        self.due_s = now_s + self.delay_s


@dataclass(slots=True)
class Processes:
    """All processes of a cluster."""

    children: dict[str, Child]
    nodes_ready: set[str] = field(default_factory=set)
    stopping: bool = False

    @classmethod
    def of(cls, plan: Iterable[Process]) -> Processes:
        """Return the initial state, before any process is started."""
        return cls(
            {
                process.name: Child(process, "waiting" if process.after else "starting")
                for process in plan
            }
        )

    def to_start(self) -> list[Child]:
        """Return the processes that start immediately, in order; the others are `due` later."""
        independent = (child for child in self.children.values() if not child.plan.after)
        return sorted(independent, key=lambda child: _start_rank(child.plan))

    def due(self, now_s: float) -> list[Child]:
        """Return the waiting processes that are due to start."""
        return [child for child in self._waiting() if child.due_s <= now_s]

    def next_due_s(self) -> float | None:
        """Return when the next process is due to start; None if none is waiting."""
        return min((child.due_s for child in self._waiting()), default=None)

    def to_stop(self) -> list[list[Child]]:
        """Return the groups of processes that stop together, in order."""
        return [
            [child for name, child in self.children.items() if name.startswith(prefixes)]
            for prefixes in STOP_ORDER
        ]

    def encode(self) -> bytes:
        """Return the status for the control socket: one line of JSON."""
        body: dict[str, Any] = {
            "stopping": self.stopping,
            "processes": [child.as_row() for child in self.children.values()],
            "exit_codes": {name: child.exit_code for name, child in self.children.items()},
            "nodes_ready": sorted(self.nodes_ready),
        }
        return orjson.dumps(body) + b"\n"

    def _waiting(self) -> list[Child]:
        """Return the waiting children that will start as soon as their `due_s` is reached."""
        if self.stopping:
            return []
        waiting = [child for child in self.children.values() if child.state == "waiting"]
        return [child for child in waiting if not child.is_leaving and self._may_start(child)]

    def _may_start(self, child: Child) -> bool:
        """Return whether a child's dependency is ready. Only its first start waits for that."""
        dependency = self.children.get(child.plan.after)
        has_started_before = child.started_s > 0
        return dependency is None or dependency.state == "ready" or has_started_before


def _start_rank(process: Process) -> int:
    return next(i for i, prefix in enumerate(START_ORDER) if process.name.startswith(prefix))
