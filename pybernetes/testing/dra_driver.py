"""A DRA driver for fake devices that are only names, for tests and as an example.

A container that uses a ResourceClaim of this driver has the claim's name in `$CLAIM`.

Run: python -m pybernetes.testing.dra_driver NAME SOCKET
"""

import asyncio
import json
import os
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from pybernetes.rpc.dra import health_pb2, health_pb2_grpc, v1_pb2, v1_pb2_grpc

from .node_plugin import Context, NodePlugin, listening

CDI = Path("/var/run/cdi")
"""The directory of Container Device Interface specs, which say how a device changes a container."""


class NameDriver(
    v1_pb2_grpc.DRAPluginServicer, health_pb2_grpc.DRAResourceHealthServicer, NodePlugin
):
    """Keeps a CDI spec file for each ResourceClaim while it is prepared."""

    type = "DRAPlugin"
    versions = ("v1.DRAPlugin",)

    def __init__(self, name: str, directory: Path = CDI) -> None:
        super().__init__(name)
        self._folder = directory
        self.prepared: dict[str, v1_pb2.Claim] = {}
        self.health: asyncio.Queue[health_pb2.DeviceHealth] = asyncio.Queue(maxsize=100)
        """Health updates put into this queue are reported to the node."""

    async def NodeWatchResources(
        self, request: health_pb2.NodeWatchResourcesRequest, context: Context
    ) -> AsyncIterator[health_pb2.NodeWatchResourcesResponse]:
        """Report the health of devices."""
        while True:
            yield health_pb2.NodeWatchResourcesResponse(devices=[await self.health.get()])

    async def NodePrepareResources(
        self, request: v1_pb2.NodePrepareResourcesRequest, context: Context
    ) -> v1_pb2.NodePrepareResourcesResponse:
        """Write a CDI spec for each claim."""
        response = v1_pb2.NodePrepareResourcesResponse()
        os.makedirs(self._folder, exist_ok=True)
        for claim in request.claims:
            edits = {"env": [f"CLAIM={claim.name}"]}
            device = {"name": claim.uid, "containerEdits": edits}
            cdi_spec = {"cdiVersion": "0.6.0", "kind": f"{self.name}/claim", "devices": [device]}
            self._file(claim).write_text(json.dumps(cdi_spec))
            self.prepared[claim.uid] = claim
            prepared_device = response.claims[claim.uid].devices.add(
                pool_name="names", device_name=claim.name
            )
            prepared_device.cdi_device_ids.append(f"{self.name}/claim={claim.uid}")
        return response

    async def NodeUnprepareResources(
        self, request: v1_pb2.NodeUnprepareResourcesRequest, context: Context
    ) -> v1_pb2.NodeUnprepareResourcesResponse:
        """Remove the CDI spec of each claim."""
        response = v1_pb2.NodeUnprepareResourcesResponse()
        for claim in request.claims:
            self._file(claim).unlink(missing_ok=True)
            self.prepared.pop(claim.uid, None)
            response.claims[claim.uid].error = ""  # creates the entry that reports success
        return response

    def forget(self) -> None:
        """Remove all CDI specs of this driver."""
        for claim in self.prepared.values():
            self._file(claim).unlink(missing_ok=True)
        with suppress(OSError):  # other drivers may have specs there
            self._folder.rmdir()

    def _file(self, claim: v1_pb2.Claim) -> Path:
        return self._folder / f"{self.name}-{claim.uid}.json"


def _add_services(driver: NameDriver, server: Any) -> None:
    v1_pb2_grpc.add_DRAPluginServicer_to_server(driver, server)
    health_pb2_grpc.add_DRAResourceHealthServicer_to_server(driver, server)


@asynccontextmanager
async def running(driver: NameDriver, socket: Path) -> AsyncIterator[None]:
    """Serve a driver on a socket for the duration of the context."""
    try:
        async with listening(driver, socket, _add_services):
            yield
    finally:
        driver.forget()


async def main(name: str, socket: str) -> None:
    """Serve until SIGINT or SIGTERM."""
    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    async with running(NameDriver(name), Path(socket)):
        await stop.wait()


if __name__ == "__main__":
    if len(sys.argv) != 3:
        raise SystemExit(__doc__)
    asyncio.run(main(*sys.argv[1:]))
