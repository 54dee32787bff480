"""Decides when a supervised process counts as hung, and how soon it is restarted.

A service sends a heartbeat each second. Its supervisor reports heartbeats, periodic liveness checks
and exits to a `Supervised`, which does no I/O.
"""

from pybernetes.primitives.dataclass import dataclass

BACKOFF_FIRST_S = 0.1
BACKOFF_MAX_S = 5.0
STABLE_AFTER_S = 10.0
"""A process that ran for this long is restarted without delay."""

CHECK_INTERVAL_S = 1.0
"""The interval of liveness checks.

Limits count checks, not seconds, so that neither a suspended machine nor a frozen supervisor makes
services look hung.
"""
UNRESPONSIVE_CHECKS = 3
"""After this many checks without a heartbeat, a process is unresponsive."""
HUNG_IDLE_CHECKS = 5
"""After this many checks without a heartbeat or activity, a process counts as hung."""
HUNG_BUSY_CHECKS = 120
"""The limit for a process that uses the CPU, as when it loads gigabytes.

Waiting for the disk has no limit: a restarted process would only wait for it again.
"""

# Thread states, as in /proc/PID/stat.
_STOPPED_BY_DEBUGGER = "t"
_RUNNING = "R"
_WAITING_FOR_DISK = "D"


@dataclass(slots=True, kw_only=True)
class Supervised:
    """The liveness and the restart backoff of one process, across its runs."""

    started_s: float = 0.0
    """When the current run started. The supervisor sets this and `has_served`."""
    has_served: bool = False
    """Whether the current run has completed its startup."""
    delay_s: float = 0.0
    """The delay between the last exit and the restart."""
    silent_checks: int = 0
    """Liveness checks since the last heartbeat."""
    idle_checks: int = 0
    """Consecutive liveness checks that found the process idle and without a heartbeat."""
    busy_checks: int = 0
    """Liveness checks since the last heartbeat that did not find it just waiting for the disk."""
    is_paused: bool = False
    """Whether a user or a debugger has paused the process on purpose."""

    @property
    def is_unresponsive(self) -> bool:
        """Whether the process has missed several heartbeats."""
        return self.silent_checks > UNRESPONSIVE_CHECKS

    @property
    def is_hung(self) -> bool:
        """Whether the process must be killed and restarted."""
        return self.idle_checks >= HUNG_IDLE_CHECKS or self.busy_checks >= HUNG_BUSY_CHECKS

    def heartbeat(self) -> None:
        """Record a heartbeat from the process's event loop."""
        self.silent_checks = 0
        self.idle_checks = 0
        self.busy_checks = 0
        self.is_paused = False

    def check(self, thread_states: set[str], *, is_held: bool = False) -> None:
        """Count one liveness check. `is_held` says that a user has stopped the process."""
        self.is_paused = is_held or _STOPPED_BY_DEBUGGER in thread_states
        self.silent_checks = 0 if self.is_paused else self.silent_checks + 1
        activity = thread_states & {_RUNNING, _WAITING_FOR_DISK}
        if self.is_paused:
            self.busy_checks = 0
        elif activity != {_WAITING_FOR_DISK}:
            self.busy_checks += 1
        # One silent check is normal: it is the first after each heartbeat.
        is_idle = self.silent_checks > 1 and not activity
        self.idle_checks = self.idle_checks + 1 if is_idle else 0

    def back_off(self, now_s: float, *, was_killed: bool) -> None:
        """Record that the run has ended, and set `delay_s`.

        A process that was killed after its startup will probably work again, so its starts are only
        kept BACKOFF_FIRST_S apart. After any other short run, the delay doubles. That includes a
        kill during startup, where the process probably runs out of memory each time.
        """
        ran_s = now_s - self.started_s
        if ran_s > STABLE_AFTER_S:
            self.delay_s = 0.0
        elif was_killed and self.has_served:
            self.delay_s = max(0.0, BACKOFF_FIRST_S - ran_s)
        else:
            self.delay_s = min(max(BACKOFF_FIRST_S, self.delay_s * 2), BACKOFF_MAX_S)
        self.has_served = False
        self.heartbeat()  # resets the counters for the next run
