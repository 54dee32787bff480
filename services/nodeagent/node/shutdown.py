"""Graceful node shutdown: terminates pods in order before the host shuts down.

The agent also gets SIGTERM when it is restarted, and then pods must keep running. To tell the two
cases apart, it asks systemd for the system's state. systemd stops units in reverse order, so the
container engine and the network are still there while the pods terminate.

Differs: the kubelet holds a logind inhibitor lock; here the time is limited by the TimeoutStopSec
of the agent's unit. Source: kubelet, pkg/kubelet/nodeshutdown/nodeshutdown_manager.go.
"""

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import Final

from pybernetes.client.events import EventRecorder
from pybernetes.logs import get_logger
from pybernetes.uninterrupted import in_thread

from ..config import Config
from ..core.node.settings import Settings
from ..core.node.shutdown import FAULT, REJECTION, groups, periods, pod_failure
from ..core.pods.admission import is_terminal
from ..pods.manager import PodManager
from .heartbeat import Heartbeat

SYSTEMD: Final = Path("/run/systemd/system")
"""Exists if the host was booted with systemd. Source: sd_booted(3)."""
SYSTEMCTL_TIMEOUT_S: Final = 2.0
KILL_MARGIN_S: Final = 1.0
"""Extra time to kill and report pods that exceed their grace period."""

log = get_logger("shutdown")


class Shutdown:
    """Terminates pods on SIGTERM if the host is shutting down."""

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
        """The grace period for each range of pod priorities; empty if graceful shutdown is off."""
        self._pod_manager = pods
        self._heartbeat = heartbeat
        self._recorder = recorder

    @property
    def longest_s(self) -> float:
        """The total time that pods may take to terminate."""
        return sum(period.seconds + KILL_MARGIN_S for period in self._periods)

    async def run(self) -> None:
        """Terminate the pods if the host is shutting down; otherwise leave them running.

        Kubernetes: `processShutdownEvent`.
        """
        if not self._periods or not await is_host_shutting_down(self._config.shutdown_on_sigterm):
            return
        log.info("the host is shutting down", seconds=self.longest_s)
        text = "Shutdown manager detected shutdown event"
        self._recorder.event(self._heartbeat.node_ref, "Normal", "Shutdown", text)
        # Reject new pods, and report the Node as not ready.
        self._pod_manager.refusal = REJECTION
        self._heartbeat.not_ready(FAULT)
        workers = {
            worker.pod.metadata.uid: worker
            for worker in self._pod_manager.workers()
            if not is_terminal(worker.pod)
        }
        for group in groups(self._periods, [worker.pod for worker in workers.values()]):
            members = [workers[pod.metadata.uid] for pod in group.pods]
            for worker in members:
                worker.fail(pod_failure(group.seconds))
            with suppress(TimeoutError):
                async with asyncio.timeout(group.seconds + KILL_MARGIN_S):
                    for worker in members:
                        await worker.terminated.wait()
        await self._recorder.flushed()


async def is_host_shutting_down(mode: str, systemd: Path = SYSTEMD) -> bool:
    """Return whether the host is shutting down. Source: systemctl(1), is-system-running.

    `mode` is the setting --shutdown-on-sigterm. Only "auto" asks systemd.
    """
    if mode != "auto":
        return mode == "always"
    if not await in_thread(systemd.is_dir):
        return False
    try:
        async with asyncio.timeout(SYSTEMCTL_TIMEOUT_S):
            process = await asyncio.create_subprocess_exec(
                "systemctl", "is-system-running", stdout=asyncio.subprocess.PIPE
            )
            output, _ = await process.communicate()
    except (OSError, TimeoutError) as error:
        log.warning("cannot get the shutdown state from systemd", why=str(error))
        return False
    return output.strip() == b"stopping"
