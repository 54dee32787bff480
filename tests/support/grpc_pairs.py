"""Every combination of gRPC server and client, for contract tests."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from enum import StrEnum
from typing import Any

import grpc

from pybernetes.component.tls import (
    TlsFiles,
    channel_credentials,
    rpc_client_ssl_context,
    rpc_server_ssl_context,
)
from pybernetes.primitives.dataclass import dataclass
from pybernetes.testing.ports import free_port
from pybernetes.transport import Channel, Server

from .relay import Relay

SERVICE = "contract.Contract"
MESSAGE_BYTES_MAX = 4 << 20
"""gRPC's default message size limit."""

Register = Callable[[Any], None]
"""A generated `add_*Servicer_to_server` call."""


class Implementation(StrEnum):
    """A gRPC client or server implementation."""

    GRPCIO = "grpcio"
    """grpc.aio: the oracle."""
    H2 = "h2"
    """`pybernetes.transport`."""


@dataclass(frozen=True, slots=True)
class RunningServer:
    """A running server."""

    server: Any
    port: int

    @property
    def address(self) -> str:
        """The listen address."""
        return f"127.0.0.1:{self.port}"


@dataclass(frozen=True, slots=True)
class Pairing:
    """A client implementation, a server implementation and their event loop."""

    client: Implementation
    server: Implementation
    new_loop: Callable[[], asyncio.AbstractEventLoop]
    loop: str = ""

    @property
    def name(self) -> str:
        """The test ID; it has no hyphen, because pytest separates parameters with one."""
        return f"{self.client}>{self.server}{self.loop and '@'}{self.loop}"

    def __call__(self) -> asyncio.AbstractEventLoop:
        """Return a new loop for one test."""
        return self.new_loop()

    @asynccontextmanager
    async def serving(
        self,
        handlers: Mapping[str, grpc.RpcMethodHandler[Any, Any]] | Register,
        *,
        port: int = 0,
        tls: TlsFiles | None = None,
        send_max: int = (1 << 31) - 1,
    ) -> AsyncIterator[RunningServer]:
        """Run a server with the given handlers, or those a registration function adds."""
        server = self._new_server(send_max)
        if callable(handlers):
            handlers(server)
        else:
            # Both, as in generated code: grpc.aio 1.71 ignores registered methods.
            generic = grpc.method_handlers_generic_handler(SERVICE, dict(handlers))
            server.add_generic_rpc_handlers([generic])
            server.add_registered_method_handlers(SERVICE, dict(handlers))
        serving = RunningServer(server, await self._listen(server, f"127.0.0.1:{port}", tls))
        await server.start()
        try:
            yield serving
        finally:
            await server.stop(0)

    def _new_server(self, send_max: int) -> Any:
        if self.server is Implementation.H2:
            return Server(receive_max=MESSAGE_BYTES_MAX, send_max=send_max)
        return grpc.aio.server(
            options=[
                ("grpc.so_reuseport", 0),
                ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
                ("grpc.max_send_message_length", send_max),
            ]
        )

    async def _listen(self, server: Any, address: str, tls: TlsFiles | None) -> int:
        if self.server is Implementation.GRPCIO:
            if tls is None:
                return int(server.add_insecure_port(address))
            return int(server.add_secure_port(address, server_credentials(tls)))
        context = None if tls is None else rpc_server_ssl_context(tls)
        return int(await server.listen(address, context))

    @asynccontextmanager
    async def channel(
        self,
        address: str,
        *,
        tls: TlsFiles | None = None,
        server_name: str | None = None,
        send_max: int = (1 << 31) - 1,
    ) -> AsyncIterator[grpc.aio.Channel]:
        """Open a channel for the duration of the context."""
        channel: Any = (
            self._new_grpcio_channel(address, tls, server_name, send_max)
            if self.client is Implementation.GRPCIO
            else Channel(
                address,
                tls=None if tls is None else rpc_client_ssl_context(tls),
                server_name=server_name,
                send_max=send_max,
            )
        )
        try:
            yield channel
        finally:
            await channel.close()

    def _new_grpcio_channel(
        self, address: str, tls: TlsFiles | None, server_name: str | None, send_max: int
    ) -> grpc.aio.Channel:
        options: list[tuple[str, Any]] = [
            ("grpc.use_local_subchannel_pool", 1),
            ("grpc.enable_http_proxy", 0),
            ("grpc.initial_reconnect_backoff_ms", 100),
            ("grpc.min_reconnect_backoff_ms", 5_000),  # also the timeout of one connection attempt
            ("grpc.max_reconnect_backoff_ms", 1_000),
            ("grpc.max_send_message_length", send_max),
        ]
        if server_name is not None:
            options.append(("grpc.ssl_target_name_override", server_name))
        if tls is None:
            return grpc.aio.insecure_channel(address, options=options)
        return grpc.aio.secure_channel(address, channel_credentials(tls), options=options)

    @asynccontextmanager
    async def connected(
        self, handlers: Mapping[str, grpc.RpcMethodHandler[Any, Any]] | Register, **options: Any
    ) -> AsyncIterator[grpc.aio.Channel]:
        """Run a server and yield a channel to it."""
        async with (
            self.serving(handlers, **options) as serving,
            self.channel(serving.address) as channel,
        ):
            yield channel

    @asynccontextmanager
    async def link(self, serving: RunningServer) -> AsyncIterator[Relay]:
        """Run a relay to the server, whose connections can be broken."""
        relay = Relay(serving.address)
        await relay.listen()
        try:
            yield relay
        finally:
            await relay.close()

    def free_address(self) -> str:
        """Return an address with no listener."""
        return f"127.0.0.1:{free_port()}"


def server_credentials(files: TlsFiles) -> grpc.ServerCredentials:
    """Return credentials for a plain grpcio server that requires a client certificate."""
    key_pair = (files.key.read_bytes(), files.cert.read_bytes())
    return grpc.ssl_server_credentials([key_pair], files.ca.read_bytes(), require_client_auth=True)
