"""The image garbage collector: removes unused images when the disk fills or they get too old.

Differs: Docker's images are never removed, because other users of the engine share them. Source:
kubelet, pkg/kubelet/images/image_gc_manager.go.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Final

from pybernetes.component.clock import Clock
from pybernetes.logs import get_logger
from pybernetes.uninterrupted import in_thread

from ..boundaries import contain_errors
from ..config import Config
from ..core.images.garbage import Disk, Policy, removable_images, surplus_bytes
from ..core.node.settings import Settings
from ..core.pods.observed import Image
from ..host import log_links
from ..host.disks import disk_of
from ..runtime.protocol import ContainerRuntime

GC_PERIOD_S: Final = 300.0
"""The interval between image garbage collections. Source: ImageGCPeriod."""

log = get_logger("images")


class ImageGarbageCollector:
    """Collects unused images periodically, and under disk pressure."""

    def __init__(
        self, config: Config, settings: Settings, runtime: ContainerRuntime, clock: Clock
    ) -> None:
        self._image_dir = runtime.folder or config.image_dir or config.data_dir
        """Where the images are, unless the runtime has a separate `image_folder` for them."""
        self._data_dir = config.data_dir
        self._runtime = runtime
        self._clock = clock
        self._policy = Policy(
            settings.image_gc_high,
            settings.image_gc_low,
            timedelta(seconds=settings.image_gc_age_min_s()),
        )
        self._age_max = timedelta(seconds=settings.image_gc_age_max)
        self._next_run_s = 0.0
        self._first_seen: dict[str, datetime] = {}
        """When each image was first seen here."""

    async def collect_if_due(self) -> None:
        """Collect garbage if the interval has elapsed."""
        now_s = self._clock.monotonic_s()
        if self._runtime.name != "docker" and now_s >= self._next_run_s:
            self._next_run_s = now_s + GC_PERIOD_S
            await self.collect()

    async def remove_unused(self, *, is_image_disk: bool = True) -> None:
        """Remove all unused images that have reached the minimum age, and the cached layers.

        `is_image_disk` tells whether the disk pressure was measured on the image file system. If it
        was not, and the images are on another disk, the cached layers are kept.
        """
        if self._runtime.name != "docker":
            if is_image_disk or not await in_thread(self._is_on_other_disk):
                await self._runtime.remove_cached_layers()
            for image in await self._candidates():
                await self._remove(image)

    async def remove_containers(self, uid: str) -> None:
        """Remove a terminal pod's containers, which hold images, writable layers and logs."""
        await self._runtime.remove_sandbox(uid)
        await in_thread(log_links.remove, self._data_dir, uid)

    async def collect(self) -> None:
        """Remove images that exceed the maximum age, or until disk usage is low enough.

        Kubernetes: `GarbageCollect`.
        """
        now = self._clock.now()
        disk = await self._disk()
        bytes_to_free = surplus_bytes(disk, self._policy)
        target_free_bytes = disk.free_bytes + bytes_to_free if bytes_to_free else 0
        # An image that has lost its names may be left, because another cluster was using it.
        self._runtime.remove_nameless_images()
        if bytes_to_free:
            await self._runtime.remove_cached_layers()
        for image in await self._candidates():
            used_at = image.used_at or self._first_seen[image.id]
            is_too_old = self._age_max and now - used_at > self._age_max
            if is_too_old or (await self._disk()).free_bytes < target_free_bytes:
                await self._remove(image)

    async def _candidates(self) -> Sequence[Image]:
        """Return the images that may be removed, least recently used first."""
        images = await self._runtime.images()
        now = self._clock.now()
        self._first_seen = {image.id: self._first_seen.get(image.id, now) for image in images}
        # `in_use` can be empty, because the runtime itself keeps the images that are in use.
        return removable_images(
            images, in_use=(), first_seen=self._first_seen, policy=self._policy, now=now
        )

    async def _disk(self) -> Disk:
        disk = await in_thread(disk_of, self._runtime.image_folder or self._image_dir)
        return Disk(disk.size_bytes, disk.free_bytes)

    def _is_on_other_disk(self) -> bool:
        """Return whether the images are on another file system than the data directory."""
        folder = self._runtime.image_folder or self._data_dir
        return folder.exists() and folder.stat().st_dev != self._data_dir.stat().st_dev

    async def _remove(self, image: Image) -> None:
        """Remove an image; the runtime keeps it if it is in use.

        A failure must hold up neither the other images nor the eviction that may have to follow.
        """
        log.info("removing image if unused", names=" ".join(image.names), id=image.id)
        with contain_errors("image removal", id=image.id):
            await self._runtime.remove_image(image.id)
