"""Freezes, kills and boots a node's containers, all at once and on any runtime.

Each step leaves a file in the node's data directory before it acts, so that the next agent can
finish or undo it.
"""

import os
import signal
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from pybernetes.component.clock import SystemClock
from pybernetes.engine.client import shims
from pybernetes.engine.shim.protocol import ENTER, RUN, SERVE
from pybernetes.uninterrupted import in_thread

from ..config import Config
from ..core.pods.observed import ContainerRun
from ..host import machine, processes
from ..node.runtimes import power_off
from ..pods import termination
from ..runtime.protocol import ContainerRuntime
from ..volumes import files

FROZEN: Final = "paused.json"
"""The record of the frozen processes."""
POWERED_OFF: Final = "powered-off"
"""The marker of a node that has lost its power, and has not booted since."""

Runs = dict[str, list[ContainerRun]]
"""The running containers, by pod UID."""


class Power:
    """The power switch of one node. All methods raise OSError."""

    def __init__(self, data_dir: Path, runtime: ContainerRuntime) -> None:
        self._data_dir = data_dir
        self._runtime = runtime

    async def freeze(self) -> None:
        """Stop every process of the node's containers until `thaw`."""
        await in_thread(self._stop_processes, await self._running())

    async def cut(self) -> None:
        """Kill every process of the node's containers. None runs a handler, or sees another die.

        The pods keep their network namespaces, so that packets to them vanish instead of bouncing.
        """
        (self._data_dir / POWERED_OFF).touch()
        running = await self._running()
        for uid, runs in running.items():
            termination.mark_power_loss(files.root_of(self._data_dir, uid), runs)
        # This blocks the event loop on purpose: a pod's worker would restart its containers.
        for pid in self._stop_processes(running):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    async def _running(self) -> Runs:
        uids = await self._runtime.pods()
        return {uid: [*(await self._runtime.inspect(uid)).running()] for uid in uids}

    def _stop_processes(self, running: Runs) -> Collection[int]:
        """Stop the containers' processes, and return their PIDs."""
        if self._runtime.name == "fake":
            return ()
        first_pids = [run.pid for runs in running.values() for run in runs if run.pid]
        # The process runtime's own processes stop too, which includes containers that are starting.
        pods_dir = self._data_dir.absolute() / "pods"
        shim_pids = [pid for pid, _ in shims(pods_dir, SERVE, RUN, ENTER)]
        record = processes.Record(self._data_dir / FROZEN)
        threads = processes.stop(first_pids, record.add, shim_pids)
        return {thread.pid for thread in threads.values()}


def thaw(data_dir: Path) -> None:
    """Let the frozen processes of a node continue."""
    processes.Record(data_dir / FROZEN).resume()


async def boot(config: Config) -> None:
    """If the node has lost its power, discard what a reboot loses: sandboxes, mounts and memory.

    This must precede the start of the runtime. Raises OSError.
    """
    marker = config.data_dir / POWERED_OFF
    if marker.exists():
        await power_off(replace(config, keep_address=True), SystemClock())
        marker.rename(config.data_dir / machine.REBOOTED)
