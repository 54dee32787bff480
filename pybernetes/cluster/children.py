"""The state of a supervisor's child processes, and their restart backoff. Pure."""

from collections.abc import Iterable
from dataclasses import field
from typing import Any

import orjson

from pybernetes.machinery.dataclass import dataclass

from .plan import Process

BACKOFF_FIRST_S = 0.1
BACKOFF_MAX_S = 5.0
STABLE_AFTER_S = 10.0
"""A process that ran for so long is started again without delay."""

CHECK_INTERVAL_S = 1.0
"""Between two liveness checks. Limits count checks, not seconds, so that neither a suspended
machine nor a frozen supervisor makes services look hung."""
UNRESPONSIVE_CHECKS = 3
"""Without a heartbeat for so long, a ready process is shown as unresponsive."""
HUNG_IDLE_CHECKS = 5
"""A process that sends no heartbeat and does no work for so long is frozen or deadlocked."""
HUNG_BUSY_CHECKS = 120
"""The same for one that uses the CPU or the disk, as when it loads gigabytes."""

START_ORDER = (
    "store-",
    "apiserver",
    "machine",
    "node-",
    "simulated",
    "proxy",
    "controller",
    "scheduler",
)
"""By name: those with the longest way to being ready first."""

STOP_ORDER = (
    ("machine", "node-", "simulated", "proxy", "controller", "scheduler"),
    ("apiserver",),
    ("store-",),
)
"""By name, groups that end together: those that others depend on last."""


@dataclass(slots=True)
class Child:
    """What is known of one process."""

    plan: Process
    state: str = "starting"
    """starting, ready, waiting (to be started, usually again), stopped."""
    pid: int = 0
    restarts: int = 0
    detail: str = ""
    """Its last words, after it ended by itself."""
    started_s: float = 0.0
    delay_s: float = 0.0
    due_s: float = 0.0
    """When a waiting one is started."""
    is_leaving: bool = False
    """Whether it has been told to end, and is not to come back."""
    silent_checks: int = 0
    """Liveness checks since its last heartbeat."""
    idle_checks: int = 0
    """How many of the latest of these found it doing nothing."""
    is_paused: bool = False
    """Whether a user or a debugger holds it on purpose."""

    @property
    def shown_state(self) -> str:
        """Its state for users: also `paused` or `unresponsive`."""
        if self.is_paused:
            return "paused"
        is_silent = self.state == "ready" and self.silent_checks > UNRESPONSIVE_CHECKS
        return "unresponsive" if is_silent else self.state

    @property
    def is_hung(self) -> bool:
        """Whether it must be killed and restarted."""
        return self.idle_checks >= HUNG_IDLE_CHECKS or self.silent_checks >= HUNG_BUSY_CHECKS

    def heartbeat(self) -> None:
        """Note that its event loop runs."""
        self.silent_checks, self.idle_checks, self.is_paused = 0, 0, False

    def check(self, *, is_busy: bool, is_paused: bool) -> None:
        """Count one liveness check."""
        self.is_paused = is_paused
        self.silent_checks = 0 if is_paused else self.silent_checks + 1
        self.idle_checks = 0 if is_busy or self.silent_checks <= 1 else self.idle_checks + 1

    def start(self, pid: int, now_s: float) -> None:
        """Note that it runs."""
        self.state, self.pid, self.started_s = "starting", pid, now_s

    def end(self, detail: str, now_s: float, *, was_killed: bool = False) -> None:
        """Note that it ended, and decide when it is started again.

        One that crashes backs off. One that was killed would work if started, so it is not kept
        waiting, however often that happens.
        """
        self.pid = 0
        self.restarts += 1
        self.detail = detail
        self.heartbeat()
        ran_s = now_s - self.started_s
        if ran_s > STABLE_AFTER_S:
            self.delay_s = 0.0
        elif was_killed:
            self.delay_s = max(0.0, BACKOFF_FIRST_S - ran_s)
        else:
            self.delay_s = min(max(BACKOFF_FIRST_S, self.delay_s * 2), BACKOFF_MAX_S)
        self.state, self.due_s = "waiting", now_s + self.delay_s


@dataclass(slots=True)
class Processes:
    """All processes of a cluster."""

    children: dict[str, Child]
    nodes_ready: set[str] = field(default_factory=set)
    stopping: bool = False

    @classmethod
    def of(cls, plan: Iterable[Process]) -> "Processes":
        """Return them before any is started."""
        return cls({it.name: Child(it, "waiting" if it.after else "starting") for it in plan})

    def to_start(self) -> list[Child]:
        """Return those that start at once, in their order; the others are `due` later."""
        first = (child for child in self.children.values() if not child.plan.after)
        return sorted(first, key=lambda child: _start_rank(child.plan))

    def due(self, now_s: float) -> list[Child]:
        """Return those that are to be started again now."""
        return [each for each in self._waiting() if each.due_s <= now_s]

    def next_due_s(self) -> float | None:
        """Return when the next one is to be started again; None: none waits."""
        return min((each.due_s for each in self._waiting()), default=None)

    def to_stop(self) -> list[list[Child]]:
        """Return the groups that end together, one after the other."""
        return [
            [each for name, each in self.children.items() if name.startswith(prefixes)]
            for prefixes in STOP_ORDER
        ]

    def encode(self) -> bytes:
        """Return the status that the control socket tells: one line of JSON."""
        body: dict[str, Any] = {
            "stopping": self.stopping,
            "processes": [
                {
                    "name": child.plan.name,
                    "state": child.shown_state,
                    "pid": child.pid,
                    "restarts": child.restarts,
                    "detail": child.detail,
                }
                for child in self.children.values()
            ],
            "nodes_ready": sorted(self.nodes_ready),
        }
        return orjson.dumps(body) + b"\n"

    def _waiting(self) -> list[Child]:
        if self.stopping:
            return []
        waiting = [each for each in self.children.values() if each.state == "waiting"]
        return [each for each in waiting if not each.is_leaving and self._may_start(each)]

    def _may_start(self, child: Child) -> bool:
        after = self.children.get(child.plan.after)
        return after is None or after.state == "ready" or child.started_s > 0


def _start_rank(process: Process) -> int:
    return next(i for i, prefix in enumerate(START_ORDER) if process.name.startswith(prefix))
