"""The CSI drivers that have registered themselves on this node.

`Registry` is a `PluginHandler` of `node/plugins.py`, which discovers their sockets.

Source: kubelet, pkg/volume/csi/nodeinfomanager.
"""

import asyncio
import json
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

import msgspec

from pybernetes.api.core_v1 import Node
from pybernetes.api.storage_v1 import CSIDriver, CSINode
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.logs import get_logger
from pybernetes.machinery import errors
from pybernetes.rpc.csi import registration_pb2 as pb
from pybernetes.rpc.csi.v1_pb2 import NodeGetInfoResponse

from ...config import Config
from ...core.pods.environment import ConfigError
from ...core.volumes.csi import csi_node_driver, update_period_s
from .driver import Driver

TYPE: Final = "CSIPlugin"
"""The plugin type under which a CSI driver registers."""
NODE_IDS: Final = "csi.volume.kubernetes.io/nodeid"
"""The Node annotation that maps each driver's name to its ID for this node, as JSON."""

log = get_logger("csi")


def not_registered(driver_name: str) -> str:
    """Return Kubernetes' message for a driver that is missing on the node."""
    return f"driver name {driver_name} not found in the list of registered CSI drivers"


class Registry:
    """Tracks this node's CSI drivers and publishes them in its CSINode."""

    def __init__(self, client: ObjectsClient, config: Config) -> None:
        self._client = client
        self._config = config
        self.on_driver: Callable[[str], None] = lambda _name: None
        """Called with the name of each newly registered driver."""
        self._drivers: Sequence[Driver] = ()
        self._node_info: dict[Driver, NodeGetInfoResponse] = {}
        self._wakeup = asyncio.Event()
        """Wakes `run` when a driver registers or a CSIDriver object changes."""

    async def run(self, informers: Informers) -> None:
        """Periodically refresh how many volumes each driver can attach, until cancelled.

        A driver's CSIDriver object may set a period; without one, the limit is not refreshed here.
        """
        await self._wakeup.wait()  # a node without drivers watches nothing
        driver_objects = informers.of(CSIDriver)
        driver_objects.add_handler(lambda _old, _new: self._wakeup.set())
        loop = asyncio.get_running_loop()
        refreshed_s: dict[Driver, float] = {}
        while True:
            self._wakeup.clear()
            # Forget the drivers that are gone, and count new ones as refreshed just now.
            refreshed_s = {driver: refreshed_s.get(driver, loop.time()) for driver in self._drivers}
            due_s = {}
            for driver, last_s in refreshed_s.items():
                if period_s := update_period_s(driver_objects.get("", driver.name)):
                    due_s[driver] = last_s + period_s
            with suppress(TimeoutError):
                async with asyncio.timeout_at(min(due_s.values(), default=None)):
                    await self._wakeup.wait()
            for driver, at_s in due_s.items():
                if at_s <= loop.time():
                    await self.refresh(driver.name)
                    refreshed_s[driver] = loop.time()

    async def refresh(self, name: str) -> None:
        """Query a driver's volume limit again, and publish any change."""
        driver = self.find(name)
        if driver is None:
            return
        try:
            volume_limit = (await driver.info()).max_volumes_per_node
            # Only the limit is updated, since a driver's node ID and topology must not change.
            if driver in self._node_info:  # it may have unregistered during the call
                self._node_info[driver].max_volumes_per_node = volume_limit
                await self._publish()
        except (ConfigError, errors.ApiError) as error:
            log.warning("cannot update the allocatable volume count", driver=name, why=str(error))

    def has_any(self) -> bool:
        return bool(self._drivers)

    def find(self, name: str) -> Driver | None:
        """Return a driver by name; None if it is not registered."""
        return next((driver for driver in self._drivers if driver.name == name), None)

    def require(self, name: str) -> Driver:
        """Return a driver by name. Raises ConfigError if it is not registered."""
        driver = self.find(name)
        if driver is None:
            message = not_registered(name)
            raise ConfigError(f"kubernetes.io/csi: failed to get CSI client: {message}")
        return driver

    async def connect(self, info: pb.PluginInfo, endpoint: str) -> Driver:
        """Connect to a driver and call NodeGetInfo. Raises ConfigError."""
        major_versions = [version.lstrip("v").split(".")[0] for version in info.supported_versions]
        if "1" not in major_versions:
            text = f"none of the versions {list(info.supported_versions)} is supported"
            raise ConfigError(text)
        # `info.endpoint` is the socket's path as the driver reports it, and `endpoint` its path on
        # the host. They differ if the driver sees this node's directory as /var/lib/kubelet.
        driver = Driver(info.name, endpoint, uses_kubelet_dir=info.endpoint not in ("", endpoint))
        try:
            self._node_info[driver] = await driver.info()
        except ConfigError:
            await driver.close()
            raise
        return driver

    async def changed(self, plugins: Sequence[Driver]) -> None:
        """Replace the set of registered drivers. Raises ApiError."""
        new = [driver for driver in plugins if driver not in self._drivers]
        self._drivers = plugins
        self._node_info = {driver: self._node_info[driver] for driver in plugins}
        for driver in new:
            self.on_driver(driver.name)
            self._wakeup.set()
        await self._publish()

    async def _publish(self) -> None:
        """Update the CSINode, and the Node's topology labels and node IDs. Raises ApiError."""
        name = self._config.node_name
        node = await self._client.get(Node, name)
        if self._node_info:
            node_ids_json = json.dumps(
                {driver.name: info.node_id for driver, info in self._node_info.items()}
            )
            labels: dict[str, str] = {}
            for info in self._node_info.values():
                labels |= info.accessible_topology.segments
            patch = {"metadata": {"labels": labels, "annotations": {NODE_IDS: node_ids_json}}}
            await self._client.patch(Node, name, patch)
        elif NODE_IDS in node.metadata.annotations:  # as in the kubelet, the labels stay
            await self._client.patch(Node, name, {"metadata": {"annotations": {NODE_IDS: None}}})
        entries = tuple(
            csi_node_driver(
                driver.name,
                info.node_id,
                info.accessible_topology.segments,
                info.max_volumes_per_node,
            )
            for driver, info in sorted(self._node_info.items(), key=lambda item: item[0].name)
        )
        spec = {"drivers": msgspec.to_builtins(entries)}
        owner = {"apiVersion": "v1", "kind": "Node", "name": name, "uid": node.metadata.uid}
        tree = {"metadata": {"name": name, "ownerReferences": [owner]}, "spec": spec}
        try:
            old = await self._client.get(CSINode, name)
            # The CSINode may still belong to an earlier Node with this name. It then needs the new
            # owner, or the garbage collector would delete it.
            is_owned = any(
                reference.uid == node.metadata.uid for reference in old.metadata.owner_references
            )
            if old.spec.drivers != entries or not is_owned:
                await self._client.patch(CSINode, name, tree)
        except errors.NotFound:
            await self._client.create(CSINode, tree)
