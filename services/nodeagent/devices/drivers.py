"""The Dynamic Resource Allocation (DRA) drivers on this node, and the gRPC calls to them.

`Drivers` is a `PluginHandler` of `node/plugins.py`, which discovers the drivers' sockets.

A driver that is killed leaves its socket behind. It stays registered, but is not *connected*.

Source: kubelet, pkg/kubelet/cm/dra/plugin.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final

import grpc
from google.protobuf.message import Message

from pybernetes.component.rpc.channel import dial
from pybernetes.rpc.csi import registration_pb2
from pybernetes.rpc.dra import v1_pb2 as pb

from ..boundaries import closed_as_unavailable, format_rpc_error
from ..core.pods.environment import ConfigError

TYPE: Final = "DRAPlugin"
SERVICES: Final = {
    f"{version}.DRAPlugin": f"k8s.io.kubelet.pkg.apis.dra.{version}"
    for version in ("v1", "v1beta1")
}
"""Supported service names and their protobuf packages; the APIs are otherwise identical."""
CALL_TIMEOUT_S: Final = 45.0
"""The timeout of a DRA driver call, as in the kubelet."""


class Driver:
    """The gRPC client of one DRA driver. Calls are idempotent and raise ConfigError."""

    def __init__(self, name: str, endpoint: str, package: str) -> None:
        self.name = name
        self._package = package
        self.channel = dial(f"unix:{endpoint}", tls=None)
        self.is_connected = True
        """False from a failed attempt to connect until a successful one."""

    async def close(self) -> None:
        await self.channel.close()

    async def follow_connection(self, on_change: Callable[[], None]) -> None:
        """Keep connecting until the driver is closed, and report each change of `is_connected`."""
        states = grpc.ChannelConnectivity
        while (state := self.channel.get_state(try_to_connect=True)) is not states.SHUTDOWN:
            opposite = states.TRANSIENT_FAILURE if self.is_connected else states.READY
            if state is opposite:
                self.is_connected = not self.is_connected
                on_change()
            await self.channel.wait_for_state_change(state)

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

    async def _call[Response: Message](
        self, method: str, request: Message, response_type: type[Response]
    ) -> Response:
        call: Any = self.channel.unary_unary(
            f"/{self._package}.DRAPlugin/{method}",
            request_serializer=type(request).SerializeToString,
            response_deserializer=response_type.FromString,
        )
        try:
            with closed_as_unavailable():
                response: Response = await call(request, timeout=CALL_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            raise ConfigError(f"{method}: {format_rpc_error(error)}") from error
        return response

    @staticmethod
    def _require_success(method: str, claim: pb.Claim, results: Any) -> None:
        """Raise ConfigError unless a call's results report success for the ResourceClaim."""
        if claim.uid not in results:
            raise ConfigError(f"{method} skipped 1 ResourceClaims")
        if unknown := sorted(set(results) - {claim.uid}):
            raise ConfigError(f"{method} returned result for unknown claim UID {unknown[0]}")
        if message := results[claim.uid].error:
            raise ConfigError(f"{method} failed for ResourceClaim {claim.name}: {message}")


class Drivers:
    """The registry of this node's DRA drivers."""

    def __init__(self) -> None:
        self.on_driver: Callable[[str], None] = lambda _name: None
        """Called with a driver's name when `get` has another result for it."""
        self.on_lost: Callable[[str], None] = lambda _name: None
        """Called with a driver's name when its last instance deregisters or disconnects."""
        self._instances: Sequence[Driver] = ()
        """Oldest first. While a driver is being upgraded, two instances share its name."""
        self._chosen: dict[str, Driver] = {}
        """The instance that gets the calls, by name."""
        self._connected_names: set[str] = set()
        self._has_changed = asyncio.Event()

    def names(self) -> set[str]:
        """Return the names of the registered drivers."""
        return set(self._chosen)

    def connected_names(self) -> set[str]:
        return set(self._connected_names)

    def get(self, name: str) -> Driver:
        """Return a driver's newest instance, preferably a connected one. Raises ConfigError."""
        if name not in self._chosen:
            raise ConfigError(f"DRA driver {name} is not registered")
        return self._chosen[name]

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
        self._instances = plugins
        self._has_changed.set()
        self._choose()

    async def follow_connections(self) -> None:
        """Watch the connection of each registered instance, until cancelled."""
        followed: set[Driver] = set()
        async with asyncio.TaskGroup() as tasks:
            while True:
                self._has_changed.clear()
                for driver in set(self._instances) - followed:
                    tasks.create_task(driver.follow_connection(self._choose), name=driver.name)
                followed = set(self._instances)
                await self._has_changed.wait()

    def _choose(self) -> None:
        """Choose each driver's instance, and announce what has changed."""
        before = self._chosen
        connected = {driver.name: driver for driver in self._instances if driver.is_connected}
        self._chosen = {driver.name: driver for driver in self._instances} | connected
        lost_names = self._connected_names - connected.keys()
        self._connected_names = set(connected)
        for name in sorted(lost_names):
            self.on_lost(name)
        for name in sorted(before | self._chosen):
            if before.get(name) is not self._chosen.get(name):
                self.on_driver(name)
