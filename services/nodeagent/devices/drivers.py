"""The DRA drivers that are registered on this node.

Source: kubelet, pkg/kubelet/cm/dra/plugin.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeVar

import grpc
from google.protobuf.message import Message

from pybernetes.component.rpc_channel import dial
from pybernetes.rpc.csi import registration_pb2
from pybernetes.rpc.dra import v1_pb2 as pb

from ..core.pods.environment import ConfigError

TYPE: Final = "DRAPlugin"
SERVICES: Final = {"v1.DRAPlugin": "k8s.io.kubelet.pkg.apis.dra.v1", "v1beta1.DRAPlugin": "v1beta1"}
"""What drivers call what they serve, and the packages of these services: equal but for that."""
CALL_TIMEOUT_S: Final = 45.0
"""As Kubernetes."""
Answer = TypeVar("Answer", bound=Message)


class Driver:
    """One driver, over its socket. What it is asked for may be asked again. Raises ConfigError."""

    def __init__(self, name: str, endpoint: str, package: str) -> None:
        self.name = name
        self._package = package
        self.channel = dial(f"unix:{endpoint}", None)

    async def close(self) -> None:
        """Close the connection."""
        await self.channel.close()

    async def prepare(self, claim: pb.Claim) -> Sequence[pb.Device]:
        """Make a claim's devices ready for containers."""
        request = pb.NodePrepareResourcesRequest(claims=[claim])
        name = "NodePrepareResources"
        answer = await self._call(name, request, pb.NodePrepareResourcesResponse)
        self._check(name, claim, answer.claims)
        return answer.claims[claim.uid].devices

    async def unprepare(self, claim: pb.Claim) -> None:
        """Undo that."""
        request = pb.NodeUnprepareResourcesRequest(claims=[claim])
        name = "NodeUnprepareResources"
        answer = await self._call(name, request, pb.NodeUnprepareResourcesResponse)
        self._check(name, claim, answer.claims)

    async def _call(self, name: str, request: Message, kind: type[Answer]) -> Answer:
        call: Any = self.channel.unary_unary(
            f"/{self._package}.DRAPlugin/{name}",
            request_serializer=type(request).SerializeToString,
            response_deserializer=kind.FromString,
        )
        try:
            answer: Answer = await call(request, timeout=CALL_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            code = error.code().name.title().replace("_", "")
            text = f"{name}: rpc error: code = {code} desc = {error.details()}"
            raise ConfigError(text) from error
        return answer

    @staticmethod
    def _check(name: str, claim: pb.Claim, answers: Any) -> None:
        if claim.uid not in answers:
            raise ConfigError(f"{name} skipped 1 ResourceClaims")
        if why := answers[claim.uid].error:
            raise ConfigError(f"{name} failed for ResourceClaim {claim.name}: {why}")


class Drivers:
    """Knows the drivers of this node."""

    def __init__(self) -> None:
        self.on_driver: Callable[[str], None] = lambda _name: None
        """Told the name of each driver that comes, goes or is replaced."""
        self.left = asyncio.Event()
        """Set when a driver goes."""
        self._drivers: Sequence[Driver] = ()

    def names(self) -> set[str]:
        """Return what the drivers that are there are called."""
        return {each.name for each in self._drivers}

    def get(self, name: str) -> Driver:
        """Return a driver by its name; during an update, the newest. Raises ConfigError if none."""
        found = next((each for each in reversed(self._drivers) if each.name == name), None)
        if found is None:
            raise ConfigError(f"DRA driver {name} is not registered")
        return found

    async def connect(self, about: registration_pb2.PluginInfo, endpoint: str) -> Driver:
        """Return a driver that we can speak with. Raises ConfigError."""
        offered = list(about.supported_versions)
        for service in offered:
            if service in SERVICES:
                return Driver(about.name, endpoint, SERVICES[service])
        text = f"none of services supported by the plugin ({offered}) are supported by the kubelet"
        raise ConfigError(f"{text} ({[*SERVICES]})")

    async def changed(self, plugins: Sequence[Driver]) -> None:
        """Take the drivers that are there now."""
        before = {each.name: each for each in self._drivers}
        after = {each.name: each for each in plugins}
        if before.keys() - after.keys():
            self.left.set()
        self._drivers = plugins
        for name in sorted(before | after):
            if before.get(name) is not after.get(name):
                self.on_driver(name)
