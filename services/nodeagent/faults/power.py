"""Freezes, kills and boots a node's containers, all at once and on any runtime.

Each step leaves a file in the node's data directory before it acts, so that the next agent can
finish or undo it.
"""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Final

from pybernetes.component.clock import SystemClock
from pybernetes.engine.client import shims
from pybernetes.engine.shim.protocol import ENTER, RUN, SERVE
from pybernetes.uninterrupted import in_thread

from ..boundaries import contain_errors, raise_as
from ..config import Config
from ..core.pods.observed import Observed
from ..host import machine, processes
from ..node.runtimes import power_off
from ..node.stopping import frozen_processes
from ..pods import termination
from ..runtime.protocol import ContainerRuntime
from ..volumes import files

POWERED_OFF: Final = "powered-off"
"""The marker of a node that has lost its power, and has not booted since."""


class Power:
    """The power switch of one node. All methods raise OSError."""

    def __init__(self, data_dir: Path, runtime: ContainerRuntime) -> None:
        self._data_dir = data_dir
        self._runtime = runtime
        self._frozen = frozen_processes(data_dir)

    async def freeze(self) -> None:
        """Stop every process of the node's containers until `thaw`."""
        if self._runtime.name != "fake":
            first_pids = _first_pids(await self.observe())
            await in_thread(processes.stop, first_pids, self._frozen.add, self._shim_pids())

    def thaw(self) -> None:
        """Let the frozen processes continue."""
        self._frozen.resume()

    async def cut(self) -> None:
        """Kill every process of the node's containers, so that none runs a signal handler.

        The pods keep their network namespaces, so that packets to them vanish instead of bouncing.
        """
        (self._data_dir / POWERED_OFF).touch()
        pods = await self.observe()
        for uid, observed in pods.items():  # on a full disk, the node still loses its power
            with contain_errors("recording a power loss"):
                termination.mark_power_loss(files.root_of(self._data_dir, uid), observed.running())
        if self._runtime.name != "fake":
            # This blocks the event loop on purpose: a pod's worker would restart its containers.
            processes.kill(_first_pids(pods), self._record_if_possible, self._shim_pids())

    async def observe(self) -> dict[str, Observed]:
        """Return the state of each pod in the runtime, by UID."""
        with contain_errors("listing the containers", raise_as(OSError)):
            uids = await self._runtime.pods()
            pods = {uid: await self._runtime.inspect(uid) for uid in uids}
        return pods

    def _shim_pids(self) -> list[int]:
        """Return the process runtime's own processes, which may be starting a container."""
        return [pid for pid, _ in shims(self._data_dir.absolute() / "pods", SERVE, RUN, ENTER)]

    def _record_if_possible(self, stopped: processes.Stopped) -> None:
        with contain_errors("recording a power loss"):
            self._frozen.add(stopped)


def _first_pids(pods: Mapping[str, Observed]) -> list[int]:
    return [run.pid for observed in pods.values() for run in observed.running() if run.pid]


async def boot(config: Config) -> None:
    """If the node has lost its power, discard what a reboot loses: sandboxes, mounts and memory.

    This must precede the start of the runtime. Raises OSError.
    """
    marker = config.data_dir / POWERED_OFF
    if marker.exists():
        await power_off(replace(config, keep_address=True), SystemClock())
        marker.rename(config.data_dir / machine.REBOOTED)
