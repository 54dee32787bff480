"""Measures the usage of PVCs from their file systems or devices, through the pods that use them."""

import os
import stat
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final

from pybernetes.api.core_v1 import Pod
from pybernetes.logs import get_logger
from pybernetes.rules import volumes
from pybernetes.uninterrupted import in_thread

from ..core.http.families import text_of
from ..core.http.volume_metrics import VolumeCapacity, volume_metrics
from ..core.pods.observed import Observed
from ..runtime.protocol import ContainerRuntime

log = get_logger("http")

SECTOR_BYTES: Final = 512
"""The unit of sizes in sysfs, whatever the device's own sector size is."""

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
                for volume, path in _volume_paths(pod, observed):
                    if volume in pvc_names:
                        paths[pod.metadata.namespace, pvc_names[volume]] = path
        return text_of(volume_metrics(await in_thread(_capacities, paths)))


def _volume_paths(pod: Pod, observed: Observed) -> Iterator[tuple[str, str]]:
    """Yield the name and /proc path of each mount and device of a running container."""
    # Skip containers without a pid: they have no process on this host.
    pids = {run.name: run.pid for run in observed.running() if run.pid}
    for container in (*pod.spec.init_containers, *pod.spec.containers):
        if container.name not in pids:
            continue
        root = f"/proc/{pids[container.name]}/root"  # a relative mountPath starts here too
        for mount in container.volume_mounts:
            yield mount.name, f"{root}/{mount.mount_path}"
        for device in container.volume_devices:
            yield device.name, f"{root}/{device.device_path}"


def _capacities(paths: dict[PvcKey, str]) -> dict[PvcKey, VolumeCapacity]:
    capacities = {}
    for pvc_key, path in paths.items():
        try:
            capacities[pvc_key] = _capacity(path)
        except OSError as error:  # most often, the container has just exited
            log.debug("cannot measure a PVC", pvc="/".join(pvc_key), error=error)
    return capacities


def _capacity(path: str) -> VolumeCapacity:
    """Measure the block device at a path, or else the path's file system."""
    file = os.stat(path)
    if stat.S_ISBLK(file.st_mode):
        return VolumeCapacity(capacity_bytes=_device_bytes(file.st_rdev))
    usage = os.statvfs(path)
    return VolumeCapacity(
        capacity_bytes=usage.f_blocks * usage.f_frsize,
        available_bytes=usage.f_bavail * usage.f_frsize,
        used_bytes=(usage.f_blocks - usage.f_bfree) * usage.f_frsize,
        inodes=usage.f_files,
        inodes_free=usage.f_ffree,
    )


def _device_bytes(device: int) -> int:
    """Return a block device's size from sysfs, because opening a pod's path is not safe."""
    sectors = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/size").read_text()
    return int(sectors) * SECTOR_BYTES
