"""Serves the summary and metrics of the node and its pods, collected on demand."""

import asyncio
import os
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from pybernetes.api.core_v1 import Pod
from pybernetes.component.clock import Clock
from pybernetes.linux.machine import cpu_stat
from pybernetes.linux.pids import read_proc_file

from ..config import Config
from ..core.http.cadvisor import (
    NODE_LABELS,
    Group,
    cadvisor_metrics,
    disk_metrics,
    groups_of,
    machine_metrics,
)
from ..core.http.families import text_of
from ..core.node.stats import Summary
from ..core.node.usage import NANOS
from ..core.resources.files import Usage, total
from ..core.resources.traffic import Traffic, traffic_of
from ..host.machine import measure
from ..node.meter import Measurement
from ..node.statistics import Statistics

BLOCK_DEVICES: Final = Path("/sys/dev/block")
_NODE_KEY: Final = ""
"""Stands for the node in a mapping by pod UID."""


class StatsProvider:
    """Collects statistics on demand."""

    def __init__(
        self,
        config: Config,
        statistics: Statistics,
        pods: Callable[[], Iterable[Pod]],
        clock: Clock,
        *,
        shares_network: bool,
    ) -> None:
        """`shares_network` means that all pods use the host's network namespace."""
        self._config = config
        self._statistics = statistics
        self._pods = pods
        self._shares_network = shares_network
        self._clock = clock

    async def summary(self, *, with_storage: bool = True) -> Summary:
        """Return the current usage of the node and its pods."""
        return await self._statistics.summary(with_storage=with_storage)

    async def cadvisor(self) -> bytes:
        """Return the cAdvisor metrics in Prometheus text format."""
        pods = list(self._pods())
        measurement = await self._statistics.meter.measure({pod.metadata.uid for pod in pods})
        return await asyncio.to_thread(self._format_cadvisor, pods, measurement)

    def _format_cadvisor(self, pods: Sequence[Pod], measurement: Measurement) -> bytes:
        now = self._clock.now()
        machine = measure(self._config)
        traffic = self._traffic(pods, measurement)
        usage_by_pod: dict[str, dict[str, Usage]] = {}
        for run, run_usage in measurement.usage.items():
            usage_by_pod.setdefault(run.uid, {})[run.container] = run_usage
        node = Usage(
            cpu_ns=round(measurement.node.cpu_s * NANOS),
            memory_bytes=measurement.node.memory_bytes,
            working_set_bytes=measurement.node.memory_bytes,
        )
        groups = [
            Group(
                labels=NODE_LABELS, usage=node, started_at=_booted_at(), traffic=traffic[_NODE_KEY]
            )
        ]
        for pod in pods:
            if container_usage := usage_by_pod.get(pod.metadata.uid):
                pod_usage = self._statistics.usage_of_pod(pod) or total(container_usage.values())
                pod_traffic = traffic.get(pod.metadata.uid, ())
                groups += groups_of(pod, container_usage, pod_usage, pod_traffic, now)
        return text_of(
            (
                *cadvisor_metrics(groups, now.timestamp()),
                *disk_metrics(groups, _block_devices()),
                *machine_metrics(
                    cpus=machine.cpus,
                    memory_bytes=machine.memory_kib * 1024,
                    swap_bytes=machine.swap_kib * 1024,
                    kernel=machine.kernel,
                    os_image=machine.os_image,
                ),
            )
        )

    def _traffic(
        self, pods: Iterable[Pod], measurement: Measurement
    ) -> dict[str, Sequence[Traffic]]:
        """Return the interface counters of the node, and of the pods with their own network.

        Any one process of a network namespace shows its counters.
        """
        uids = {pod.metadata.uid for pod in pods if not pod.spec.host_network}
        pids = {}
        if not self._shares_network:
            pids = {run.uid: pid for run, pid in measurement.pids.items() if run.uid in uids}
        pids[_NODE_KEY] = os.getpid()
        contents = {uid: read_proc_file(pid, "net/dev") for uid, pid in pids.items()}
        return {uid: traffic_of(text) for uid, text in contents.items() if text is not None}


def _block_devices() -> dict[str, str]:
    """Return the path of each block device, by MAJOR:MINOR; none without sysfs."""
    return {link.name: f"/dev/{link.resolve().name}" for link in BLOCK_DEVICES.glob("*")}


def _booted_at() -> datetime:
    return datetime.fromtimestamp(cpu_stat().booted_at_s, UTC)
