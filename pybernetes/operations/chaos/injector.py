"""Injects a schedule of faults, and measures each target's recovery time.

A fault kills a process, freezes it, or fills the disk. The cluster's supervisor process restarts
killed services. If the supervisor itself is killed, the injector restarts it with `pybernetes up`.
"""

import asyncio
import math
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress

import orjson

from pybernetes.cluster import control, launch, run_dir
from pybernetes.cluster.control import Status
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.tasks import TaskGroup

from .. import faults
from ..faults import SUPERVISOR, NotRunning
from .report import Outcome
from .schedule import DISK, FREEZE, KILL, Fault

RECOVERY_TIMEOUT_S = 120.0
RETRY_S = 0.1
"""The retry interval for reaching or starting a supervisor, and for refilling freed disk space."""


class Injector:
    """Injects faults into one cluster.

    If cancelled, it still ends every fault that it has begun.
    """

    def __init__(
        self,
        spec: ClusterSpec,
        log: Callable[[str], None],
        command: Sequence[str] = faults.PYBERNETES,
    ) -> None:
        """`log` receives progress lines; `command` is how to run `pybernetes`."""
        self._spec = spec
        self._log = log
        self._command = command
        self._restart_lock = asyncio.Lock()
        self._started_s = 0.0
        self._unfinished_faults = 0
        self.outcomes: list[Outcome] = []
        self.all_ended = asyncio.Event()
        """Set when the last fault has ended; the cluster may still be recovering."""

    async def run(self, schedule: Sequence[Fault]) -> None:
        """Return when every target has recovered, or has exceeded RECOVERY_TIMEOUT_S."""
        self._started_s = time.monotonic()
        self._unfinished_faults = len(schedule)
        try:
            async with TaskGroup() as tasks:
                for fault in schedule:
                    tasks.create_task(self._inject(fault))
        except asyncio.CancelledError:
            await self._replace_supervisor()  # in case a fault has killed it
            raise
        self.all_ended.set()  # for an empty schedule; otherwise `_inject` has set it

    async def _inject(self, fault: Fault) -> None:
        await asyncio.sleep(self._started_s + fault.at_s - time.monotonic())
        started_s = time.monotonic()
        try:
            killed_pid = await self._apply_fault(fault)
        except NotRunning:
            self._log_progress(f"{fault.label}: skipped, it is not running")
            return
        finally:
            self._unfinished_faults -= 1
            if not self._unfinished_faults:
                self.all_ended.set()
        ended_s = time.monotonic()
        recovered_s = math.inf  # stays infinite if the target does not recover in time
        with suppress(TimeoutError):
            async with asyncio.timeout(RECOVERY_TIMEOUT_S):
                if (fault.kind, fault.target) == (KILL, SUPERVISOR):
                    await self._replace_supervisor()
                await self._wait_until(
                    lambda status: self._has_recovered(status, fault.target, killed_pid)
                )
                recovered_s = time.monotonic()
        self.outcomes.append(Outcome(fault, started_s, ended_s, recovered_s))

    async def _apply_fault(self, fault: Fault) -> int:
        """Inject a fault for its duration; return the pid of the killed process, or 0."""
        killed_pid = faults.kill(self._spec, fault.target) if fault.kind == KILL else 0
        if fault.kind == FREEZE:
            faults.freeze(self._spec, fault.target)
        self._log_progress(
            fault.label + (f" for {fault.duration_s:.1f} s" if fault.duration_s else "")
        )
        try:
            if fault.kind == DISK:
                await self._keep_disk_full(fault.duration_s)
            else:
                await asyncio.sleep(fault.duration_s)
        finally:
            if fault.kind == FREEZE:
                faults.thaw(self._spec, fault.target)
        return killed_pid

    async def _keep_disk_full(self, duration_s: float) -> None:
        until_s = time.monotonic() + duration_s
        with faults.DiskFiller(self._spec.data_dir) as filler:
            while time.monotonic() < until_s:
                await asyncio.to_thread(filler.fill)
                await asyncio.sleep(RETRY_S)

    async def _replace_supervisor(self) -> None:
        """If no supervisor is running, retry `pybernetes up` until one is."""
        async with self._restart_lock:
            # `launch.exists` is false after `pybernetes down`. `locked_by` is the supervisor's PID.
            while launch.exists(self._spec) and run_dir.locked_by(self._spec.run) is None:
                try:
                    await asyncio.to_thread(faults.resume, self._spec, SUPERVISOR, self._command)
                except ClusterError as error:  # other faults are in effect
                    self._log_progress(str(error).splitlines()[0])
                    await asyncio.sleep(RETRY_S)

    def _has_recovered(self, status: Status, target: str, killed_pid: int) -> bool:
        """Return whether a target has recovered; for the disk or supervisor, the whole cluster."""
        for process in status["processes"]:
            if process["name"] == target:
                return bool(process["state"] == "ready" and process["pid"] != killed_pid)
        return not control.unready(self._spec, status)

    async def _wait_until(self, predicate: Callable[[Status], bool]) -> None:
        """Read the supervisor's status reports, one per line, until one satisfies `predicate`."""
        while True:
            with suppress(ConnectionError):  # the supervisor is being replaced
                reader, writer = await asyncio.open_unix_connection(self._spec.control_address)
                with closing(writer):
                    async for line in reader:
                        if line.endswith(b"\n") and predicate(orjson.loads(line)):
                            return
            await asyncio.sleep(RETRY_S)

    def _log_progress(self, text: str) -> None:
        self._log(f"  {time.monotonic() - self._started_s:5.1f} s  {text}")
