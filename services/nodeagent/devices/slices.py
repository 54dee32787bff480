"""Deletes the ResourceSlices of DRA drivers that left this node, so no pod gets their devices.

Source: kubelet, pkg/kubelet/cm/dra/plugin/dra_plugin_manager.go.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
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
        self._node_selector = f"spec.nodeName={config.node_name}"
        self._drivers = drivers
        self._delay_s = gone_s
        self._timers: dict[str, asyncio.Task[None]] = {}
        """The pending deletion for each driver that was lost."""

    async def run(self) -> None:
        """Delete the slices of drivers that stay away, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            self._drivers.on_lost = partial(self._restart_timer, tasks)
            try:
                await self._after_delay(self._delete_leftovers)
                await asyncio.Event().wait()  # keep the group open for more timers
            finally:
                self._drivers.on_lost = lambda _name: None

    def _restart_timer(self, tasks: asyncio.TaskGroup, name: str) -> None:
        """Give a driver the whole delay, even if it was lost before. Kubernetes: `sync`."""
        if name in self._timers:
            self._timers[name].cancel()
        self._timers[name] = tasks.create_task(self._run_timer(name), name=f"slices-{name}")

    async def _run_timer(self, name: str) -> None:
        await self._after_delay(partial(self._delete_unless_connected, name))
        del self._timers[name]

    async def _after_delay(self, delete: Callable[[], Awaitable[None]]) -> None:
        """Call `delete` after the delay, and after each further delay until it succeeds."""
        while True:
            await asyncio.sleep(self._delay_s)
            try:
                await delete()
                return
            except ApiError as error:
                log.info("cannot clean up ResourceSlices, will retry", why=error.message)

    async def _delete_leftovers(self) -> None:
        """Delete the slices of the drivers that have not registered since the agent's start."""
        slices = await self._client.list(ResourceSlice, field_selector=self._node_selector)
        for name in sorted({resource_slice.spec.driver for resource_slice in slices.items}):
            if name not in self._timers:
                await self._delete_unless_connected(name)

    async def _delete_unless_connected(self, name: str) -> None:
        if name not in self._drivers.connected_names():
            log.info("DRA driver did not come back", driver=name)
            selector = f"{self._node_selector},spec.driver={name}"
            await self._client.delete_collection(ResourceSlice, field_selector=selector)
