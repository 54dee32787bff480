"""The Dynamic Resource Allocation (DRA) drivers on this node, and the gRPC calls to them.

`node/plugins.py` discovers the drivers' sockets, and calls `Drivers.connect` for each. It then
passes all connected drivers to `Drivers.changed`, which registers them.

Source: kubelet, pkg/kubelet/cm/dra/plugin.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeVar

import grpc
from google.protobuf.message import Message

from pybernetes.component.rpc.channel import dial
from pybernetes.rpc.csi import registration_pb2
from pybernetes.rpc.dra import v1_pb2 as pb

from ..boundaries import format_rpc_error
from ..core.pods.environment import ConfigError

TYPE: Final = "DRAPlugin"
SERVICES: Final = {
    f"{version}.DRAPlugin": f"k8s.io.kubelet.pkg.apis.dra.{version}"
    for version in ("v1", "v1beta1")
}
"""Supported service names and their protobuf packages; the APIs are otherwise identical."""
CALL_TIMEOUT_S: Final = 45.0
"""The timeout of a DRA driver call, as in the kubelet."""
Response = TypeVar("Response", bound=Message)


class Driver:
    """The gRPC client of one DRA driver. Calls are idempotent and raise ConfigError."""

    def __init__(self, name: str, endpoint: str, package: str) -> None:
        self.name = name
        self._package = package
        self.channel = dial(f"unix:{endpoint}", tls=None)

    async def close(self) -> None:
        await self.channel.close()

    async def prepare(self, claim: pb.Claim) -> Sequence[pb.Device]:
        """Call NodePrepareResources for a claim."""
        request = pb.NodePrepareResourcesRequest(claims=[claim])
        method = "NodePrepareResources"
        response = await self._call(method, request, pb.NodePrepareResourcesResponse)
        self._require_success(method, claim, response.claims)
        return response.claims[claim.uid].devices

    async def unprepare(self, claim: pb.Claim) -> None:
        """Call NodeUnprepareResources for a claim."""
        request = pb.NodeUnprepareResourcesRequest(claims=[claim])
        method = "NodeUnprepareResources"
        response = await self._call(method, request, pb.NodeUnprepareResourcesResponse)
        self._require_success(method, claim, response.claims)

    async def _call(self, method: str, request: Message, response_type: type[Response]) -> Response:
        call: Any = self.channel.unary_unary(
            f"/{self._package}.DRAPlugin/{method}",
            request_serializer=type(request).SerializeToString,
            response_deserializer=response_type.FromString,
        )
        try:
            response: Response = await call(request, timeout=CALL_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            raise ConfigError(f"{method}: {format_rpc_error(error)}") from error
        return response

    @staticmethod
    def _require_success(method: str, claim: pb.Claim, results: Any) -> None:
        """Raise ConfigError unless a call's results report success for the ResourceClaim."""
        if claim.uid not in results:
            raise ConfigError(f"{method} skipped 1 ResourceClaims")
        if message := results[claim.uid].error:
            raise ConfigError(f"{method} failed for ResourceClaim {claim.name}: {message}")


class Drivers:
    """The registry of this node's DRA drivers."""

    def __init__(self) -> None:
        self.on_driver: Callable[[str], None] = lambda _name: None
        """Called with the name of each driver that is added, removed or replaced."""
        self.deregistered = asyncio.Event()
        """Set when a driver deregisters."""
        self._drivers: Sequence[Driver] = ()

    def names(self) -> set[str]:
        return {driver.name for driver in self._drivers}

    def get(self, name: str) -> Driver:
        """Return a driver by its name. Raises ConfigError if none is registered.

        While a driver is being upgraded, two instances may share the name; the newer one is
        returned.
        """
        driver = next((other for other in reversed(self._drivers) if other.name == name), None)
        if driver is None:
            raise ConfigError(f"DRA driver {name} is not registered")
        return driver

    async def connect(self, info: registration_pb2.PluginInfo, endpoint: str) -> Driver:
        """Connect to a driver using a supported API version. Raises ConfigError."""
        offered = list(info.supported_versions)
        for service in offered:
            if service in SERVICES:
                return Driver(info.name, endpoint, SERVICES[service])
        text = f"none of services supported by the plugin ({offered}) are supported by the kubelet"
        raise ConfigError(f"{text} ({[*SERVICES]})")

    async def changed(self, plugins: Sequence[Driver]) -> None:
        """Replace the set of registered drivers."""
        before = {driver.name: driver for driver in self._drivers}
        after = {driver.name: driver for driver in plugins}
        if before.keys() - after.keys():
            self.deregistered.set()
        self._drivers = plugins
        for name in sorted(before | after):
            if before.get(name) is not after.get(name):
                self.on_driver(name)
