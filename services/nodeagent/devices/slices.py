"""Deletes the ResourceSlices of DRA drivers that left this node, so no pod gets their devices.

Source: kubelet, pkg/kubelet/cm/dra/plugin/dra_plugin_manager.go.
"""

import asyncio
from typing import Final

from pybernetes.api.resource_v1 import ResourceSlice
from pybernetes.client.objects import ObjectsClient
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError

from ..config import Config
from .drivers import Drivers

WIPE_DELAY_S: Final = 30.0
"""How long a lost driver has for a restart, before its ResourceSlices are deleted."""

log = get_logger("devices")


class PublishedSlices:
    """Removes stale ResourceSlices after a driver is lost, and after the agent starts."""

    def __init__(
        self,
        client: ObjectsClient,
        config: Config,
        drivers: Drivers,
        *,
        gone_s: float = WIPE_DELAY_S,
    ) -> None:
        self._client = client
        self._node = config.node_name
        self._drivers = drivers
        self._delay_s = gone_s

    async def run(self) -> None:
        """Delete the slices of drivers that are not connected, until cancelled."""
        while True:
            self._drivers.lost.clear()
            await asyncio.sleep(self._delay_s)
            try:
                await self._delete_stale()
            except ApiError as error:
                log.info("cannot clean up ResourceSlices, will retry", why=error.message)
                continue
            await self._drivers.lost.wait()

    async def _delete_stale(self) -> None:
        selector = f"spec.nodeName={self._node}"
        slices = await self._client.list(ResourceSlice, field_selector=selector)
        publishers = {resource_slice.spec.driver for resource_slice in slices.items}
        for name in sorted(publishers - self._drivers.connected_names()):
            log.info("DRA driver did not come back", driver=name)
            await self._client.delete_collection(
                ResourceSlice, field_selector=f"{selector},spec.driver={name}"
            )
