"""gRPC of device plugins: the Registration service, and the calls to a plugin."""

import asyncio
import os
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final

import grpc

from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.server import Context, RpcServer
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import BadRequest
from pybernetes.rpc.deviceplugin import v1beta1_pb2 as pb
from pybernetes.rpc.deviceplugin import v1beta1_pb2_grpc as pb_grpc
from pybernetes.transport.pipes import SocketPipe, relay

from ..boundaries import closed_as_unavailable, contain_errors, format_rpc_error, run_with_retries
from ..core.devices.allocation import HEALTHY, registration_error

CONNECT_TIMEOUT_S: Final = 10.0
CALL_TIMEOUT_S: Final = 30.0
"""The timeout of a device plugin call. Source: the kubelet's timeout for PreStartContainer."""
INNER_SOCKET: Final = ".registration.sock"
"""The name of the gRPC server's private socket; see `Registration.serve`."""

log = get_logger("device-plugins")


class PluginError(Exception):
    """A call to a plugin failed."""

    def __init__(self, message: str, *, is_temporary: bool = False) -> None:
        super().__init__(message)
        self.is_temporary = is_temporary


class Plugin:
    """One registered plugin. Its calls raise PluginError."""

    def __init__(self, resource: str, path: str) -> None:
        self.resource = resource
        self.options = pb.DevicePluginOptions()
        self._channel = dial(f"unix:{path}", tls=None)
        self._stub = pb_grpc.DevicePluginStub(self._channel)

    async def connect(self) -> None:
        """Wait until the plugin responds, and read its options."""
        get_options = self._stub.GetDevicePluginOptions
        with _as_plugin_error():
            self.options = await get_options(
                pb.Empty(), timeout=CONNECT_TIMEOUT_S, wait_for_ready=True
            )

    async def close(self) -> None:
        await self._channel.close()

    async def watch(self) -> AsyncIterator[dict[str, bool]]:
        """Yield the health of each device, by ID, until the plugin disconnects."""
        try:
            async for response in self._stub.ListAndWatch(pb.Empty()):
                yield {device.ID: device.health == HEALTHY for device in response.devices}
        except grpc.aio.AioRpcError as error:
            log.info("device plugin disconnected", resource=self.resource, why=error.details())

    async def preferred(
        self, count: int, included: Collection[str], free: Collection[str]
    ) -> Sequence[str]:
        """Return the plugin's preferred devices; empty if it has no preference."""
        if not self.options.get_preferred_allocation_available:
            return ()
        request = pb.PreferredAllocationRequest()
        request.container_requests.add(
            available_deviceIDs=sorted({*included, *free}),
            must_include_deviceIDs=sorted(included),
            allocation_size=count,
        )
        with _as_plugin_error():
            response = await self._stub.GetPreferredAllocation(request, timeout=CALL_TIMEOUT_S)
        return response.container_responses[0].deviceIDs if response.container_responses else ()

    async def allocate(self, ids: Sequence[str]) -> bytes:
        """Allocate devices; return the serialized ContainerAllocateResponse."""
        request = pb.AllocateRequest()
        request.container_requests.add(devices_ids=ids)
        with _as_plugin_error():
            response = await self._stub.Allocate(request, timeout=CALL_TIMEOUT_S)
        if not response.container_responses:
            raise PluginError("no containers return in allocation response")
        return response.container_responses[0].SerializeToString()

    async def pre_start(self, ids: Sequence[str]) -> None:
        """Call PreStartContainer for these devices."""
        request = pb.PreStartContainerRequest(devices_ids=ids)
        with _as_plugin_error():
            await self._stub.PreStartContainer(request, timeout=CALL_TIMEOUT_S)


@contextmanager
def _as_plugin_error() -> Iterator[None]:
    try:
        with closed_as_unavailable():
            yield
    except grpc.aio.AioRpcError as error:
        is_temporary = error.code() is grpc.StatusCode.UNAVAILABLE
        raise PluginError(format_rpc_error(error), is_temporary=is_temporary) from error


class Registration(pb_grpc.RegistrationServicer):
    """Connects to each plugin that registers."""

    def __init__(self, directory: str, on_plugin: Callable[[Plugin], Awaitable[None]]) -> None:
        self._directory = directory
        self._on_plugin = on_plugin

    async def Register(self, request: pb.RegisterRequest, context: Context) -> pb.Empty:
        """Accept a plugin whose socket responds."""
        if message := registration_error(request.version, request.resource_name, request.endpoint):
            raise BadRequest(message)
        plugin = Plugin(request.resource_name, f"{self._directory}/{request.endpoint}")
        is_registered = False
        try:
            await plugin.connect()
            await self._on_plugin(plugin)
            is_registered = True
        except PluginError as error:
            raise BadRequest(f"failed to get device plugin options: {error}") from error
        finally:
            if not is_registered:
                await plugin.close()
        log.info("device plugin registered", resource=plugin.resource)
        return pb.Empty()

    async def serve(self, listener: socket.socket, accepted: socket.socket | None) -> None:
        """Serve the plugins that connect to `listener`, until cancelled.

        `accepted` is a connection that the caller has accepted. An RpcServer cannot take over
        these sockets, so it binds INNER_SOCKET, and each connection is relayed to that.
        """
        path = f"{self._directory}/{INNER_SOCKET}"
        server = RpcServer(f"unix:{path}", tls=None)
        pb_grpc.add_RegistrationServicer_to_server(self, server.server)
        await server.start()
        try:
            async with asyncio.TaskGroup() as tasks:
                accept = partial(asyncio.get_running_loop().sock_accept, listener)
                while True:
                    if accepted is None:
                        peer, _ = await run_with_retries("accepting a device plugin", accept)
                    else:
                        peer = accepted
                        accepted = None
                    tasks.create_task(_forward(peer, path), name="device-plugin-registration")
        finally:
            await server.drain(grace_s=0)
            with suppress(FileNotFoundError):  # the server may have removed it
                os.unlink(path)


async def _forward(peer: socket.socket, path: str) -> None:
    with peer, contain_errors("device plugin registration"), socket.socket(socket.AF_UNIX) as inner:
        inner.setblocking(False)
        await asyncio.get_running_loop().sock_connect(inner, path)
        await relay(SocketPipe(peer), SocketPipe(inner))
