"""Shared code of CSI and DRA test drivers: plugin registration, and serving on a socket."""

import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, ClassVar

import grpc

from pybernetes.component.rpc.server import RpcServer
from pybernetes.rpc.csi import registration_pb2, registration_pb2_grpc

Context = grpc.aio.ServicerContext[Any, Any]


class NodePlugin(registration_pb2_grpc.RegistrationServicer):
    """A driver that serves the plugin registration service on its own socket."""

    type: ClassVar[str]
    versions: ClassVar[tuple[str, ...]]

    def __init__(self, name: str) -> None:
        self.name = name
        self.registered: list[registration_pb2.RegistrationStatus] = []
        """The registration statuses reported by the node."""

    async def GetInfo(
        self, request: registration_pb2.InfoRequest, context: Context
    ) -> registration_pb2.PluginInfo:
        """Return the plugin's type, name and supported versions."""
        return registration_pb2.PluginInfo(
            type=self.type, name=self.name, supported_versions=self.versions
        )

    async def NotifyRegistrationStatus(
        self, request: registration_pb2.RegistrationStatus, context: Context
    ) -> registration_pb2.RegistrationStatusResponse:
        """Record the registration status."""
        self.registered.append(request)
        return registration_pb2.RegistrationStatusResponse()


@asynccontextmanager
async def listening(
    plugin: NodePlugin, socket: Path, add_service: Callable[[Any, Any], None]
) -> AsyncIterator[None]:
    """Serve a driver on a socket; `add_service` registers its gRPC services."""
    server = RpcServer(f"unix:{socket}", tls=None)
    add_service(plugin, server.server)
    registration_pb2_grpc.add_RegistrationServicer_to_server(plugin, server.server)
    await server.start()
    try:
        yield
    finally:
        await server.drain(grace_s=0)
        with suppress(FileNotFoundError):
            os.unlink(socket)
