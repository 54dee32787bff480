"""Measures the usage of PVCs from their file systems, through the pods that mount them."""

import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress

from pybernetes.api.core_v1 import Pod
from pybernetes.rules import volumes
from pybernetes.uninterrupted import in_thread

from ..core.http.families import text_of
from ..core.http.volume_metrics import VolumeCapacity, volume_metrics
from ..core.pods.observed import Observed
from ..runtime.protocol import ContainerRuntime

PvcKey = tuple[str, str]
"""A PVC's namespace and name."""


class PvcMetrics:
    """Collects the volume metrics of PVCs that running pods use."""

    def __init__(self, runtime: ContainerRuntime, pods: Callable[[], Iterable[Pod]]) -> None:
        self._runtime = runtime
        self._pods = pods

    async def metrics(self) -> bytes:
        """Return the metrics in Prometheus text format."""
        paths: dict[PvcKey, str] = {}
        for pod in list(self._pods()):
            pvc_names = {
                volume.name: volumes.claim_name(pod, volume)
                for volume in pod.spec.volumes
                if volume.persistent_volume_claim is not None or volume.ephemeral is not None
            }
            if pvc_names:
                observed = await self._runtime.inspect(pod.metadata.uid)
                for volume, path in _mount_paths(pod, observed):
                    if volume in pvc_names:
                        paths[pod.metadata.namespace, pvc_names[volume]] = path
        return text_of(volume_metrics(await in_thread(_capacities, paths)))


def _mount_paths(pod: Pod, observed: Observed) -> Iterator[tuple[str, str]]:
    """Yield the name and /proc path of each volume that a running container mounts."""
    mounts = {container.name: container.volume_mounts for container in pod.spec.containers}
    for run in observed.running():
        if not run.pid:  # the container has no process on this host
            continue
        for mount in mounts.get(run.name, ()):
            yield mount.name, f"/proc/{run.pid}/root{mount.mount_path}"


def _capacities(paths: dict[PvcKey, str]) -> dict[PvcKey, VolumeCapacity]:
    capacities = {}
    for pvc_key, path in paths.items():
        with suppress(OSError):  # the container has just exited
            stat = os.statvfs(path)
            capacities[pvc_key] = VolumeCapacity(
                capacity_bytes=stat.f_blocks * stat.f_frsize,
                available_bytes=stat.f_bavail * stat.f_frsize,
                used_bytes=(stat.f_blocks - stat.f_bfree) * stat.f_frsize,
                inodes=stat.f_files,
                inodes_free=stat.f_ffree,
            )
    return capacities
