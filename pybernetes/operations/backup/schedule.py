"""Scheduled backups: the supervisor forks a process whenever one is due."""

import os
import signal
import time
from collections.abc import Callable

from pybernetes.cluster import backup_history, forks
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.clock import SystemClock

RETRY_MAX_S = 300.0
"""The retry delay after a failure; at most the backup interval."""
DURATION_MAX_S = 3_600
"""A backup that takes longer, such as to a hung network file system, is killed."""
START_S = 60.0
"""How long a backup waits for a starting cluster. After that it is attempted, and may fail."""
NICE = 10
EXIT_FAILURE_RECORDED = 3
"""The exit code of a worker that has recorded its failure."""


class Schedule:
    """Starts one backup at a time, in a forked worker process.

    `backup_history` keeps the last backup's time on disk, so a restart does not postpone the next
    backup.
    """

    def __init__(self) -> None:
        self._worker_pid: int | None = None
        self._started_s = 0.0
        self._retry_at_s = 0.0
        self._start_deadline_s = time.monotonic() + START_S
        self._spec: ClusterSpec | None = None
        self._history = backup_history.History()

    def poll(
        self, spec: ClusterSpec, close_inherited: Callable[[], None], *, is_ready: bool
    ) -> None:
        """Reap a finished worker, and start one if a backup is due. This never blocks.

        `close_inherited` runs first in the worker. `is_ready` is whether the cluster is ready.
        """
        if self._worker_pid and not self._reap(self._worker_pid, spec):
            return
        if spec is not self._spec:  # the first call, or the settings have been reloaded
            self._spec = spec
            self._history = backup_history.read(spec)
            self._retry_at_s = 0.0
        is_starting = not is_ready and time.monotonic() < self._start_deadline_s
        if not spec.backup_to or is_starting or time.monotonic() < self._retry_at_s:
            return
        now_s = SystemClock().now().timestamp()
        if now_s < backup_history.due_s(spec, self._history, now_s):
            return
        self._started_s = time.monotonic()
        # Set in advance, in case this attempt fails.
        self._retry_at_s = self._started_s + min(RETRY_MAX_S, spec.backup_interval_s)
        try:
            self._worker_pid = forks.fork(lambda: _back_up_in_worker(spec, close_inherited))
        except OSError as error:
            backup_history.record_failure(spec, f"cannot fork: {error.strerror}")

    def stop(self) -> None:
        """Kill the worker, if there is one; the next backup deletes its partial file."""
        if self._worker_pid:
            os.kill(self._worker_pid, signal.SIGKILL)
            self._worker_pid = None

    def _reap(self, worker_pid: int, spec: ClusterSpec) -> bool:
        """Reap the worker, after killing it if it is overdue; return whether it has exited."""
        is_late = time.monotonic() > self._started_s + DURATION_MAX_S
        if is_late:
            os.kill(worker_pid, signal.SIGKILL)
        pid, status = os.waitpid(worker_pid, os.WNOHANG)
        if pid == 0:
            return False
        code = os.waitstatus_to_exitcode(status)
        if code not in (0, EXIT_FAILURE_RECORDED):
            reason = f"{forks.describe_exit(code)}; see logs/supervisor.log"
            backup_history.record_failure(
                spec, f"it took over {DURATION_MAX_S} s" if is_late else reason
            )
        self._worker_pid = None
        self._history = backup_history.read(spec)
        return True


def _back_up_in_worker(spec: ClusterSpec, close_inherited: Callable[[], None]) -> int:
    close_inherited()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, signal.SIG_DFL)
    os.nice(NICE)
    from .retention import back_up_on_schedule

    return 0 if back_up_on_schedule(spec) else EXIT_FAILURE_RECORDED
