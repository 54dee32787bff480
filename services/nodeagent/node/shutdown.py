"""Graceful node shutdown: terminates pods in order before the host shuts down.

An agent gets a SIGTERM when it is started anew, too, and pods are to run on then: systemd knows
which it is. Units that the agent's is ordered after, an engine or the network, stop after it.
Differs: the kubelet holds a lock of logind's meanwhile; our pods have the time that the agent's own
unit gives it (TimeoutStopSec).
Source: kubelet, pkg/kubelet/nodeshutdown/nodeshutdown_manager.go.
"""

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import Final

from pybernetes.client.events import EventRecorder
from pybernetes.component.logs import get_logger

from ..config import Config
from ..core.node.settings import Settings
from ..core.node.shutdown import FAULT, REJECTION, groups, periods, pod_failure
from ..core.pods.admission import is_terminal
from ..pods.manager import PodManager
from ..uninterrupted import in_thread
from .heartbeat import Heartbeat

SYSTEMD: Final = Path("/run/systemd/system")
"""There while systemd runs the machine. Source: sd_booted(3)."""
ASK_S: Final = 2.0
KILLED_S: Final = 1.0
"""Who uses up its time is killed, and that has to be reported."""

log = get_logger("shutdown")


class Shutdown:
    """What happens to pods when the agent is told to stop."""

    def __init__(
        self,
        config: Config,
        settings: Settings,
        pods: PodManager,
        heartbeat: Heartbeat,
        recorder: EventRecorder,
    ) -> None:
        self._config = config
        self._periods = periods(settings)
        self._pods = pods
        self._heartbeat = heartbeat
        self._recorder = recorder

    @property
    def longest_s(self) -> float:
        """How long pods may take to end."""
        return sum(period.seconds + KILLED_S for period in self._periods)

    async def run(self) -> None:
        """End the pods if the machine shuts down; otherwise they go on."""
        if not self._periods or not await machine_stops(self._config.shutdown_on_sigterm):
            return
        log.info("the host is shutting down", seconds=self.longest_s)
        text = "Shutdown manager detected shutdown event"
        self._recorder.event(self._heartbeat.node_ref, "Normal", "Shutdown", text)
        self._pods.refusal = REJECTION
        self._heartbeat.not_ready(FAULT)
        workers = {
            each.pod.metadata.uid: each
            for each in self._pods.workers()
            if not is_terminal(each.pod)
        }
        for group in groups(self._periods, [each.pod for each in workers.values()]):
            members = [workers[pod.metadata.uid] for pod in group.pods]
            for worker in members:
                worker.fail(pod_failure(group.seconds))
            with suppress(TimeoutError):
                async with asyncio.timeout(group.seconds + KILLED_S):
                    for worker in members:
                        await worker.over.wait()
        await self._recorder.flushed()


async def machine_stops(mode: str, systemd: Path = SYSTEMD) -> bool:
    """Say whether the machine is about to stop. Source: systemctl(1), is-system-running."""
    if mode != "auto":
        return mode == "always"
    if not await in_thread(systemd.is_dir):
        return False
    try:
        async with asyncio.timeout(ASK_S):
            asked = await asyncio.create_subprocess_exec(
                "systemctl", "is-system-running", stdout=asyncio.subprocess.PIPE
            )
            said, _ = await asked.communicate()
    except (OSError, TimeoutError) as error:
        log.warning("cannot get the shutdown state from systemd", why=str(error))
        return False
    return said.strip() == b"stopping"
