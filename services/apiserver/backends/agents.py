"""The addresses of node agents, and connections to them."""

from collections import OrderedDict
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, asynccontextmanager

import grpc

from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.transports import default_pair
from pybernetes.component.tls import TlsFiles
from pybernetes.machinery import errors
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc
from pybernetes.streaming.agent_errors import to_api_error
from pybernetes.transport.limits import Limits

from ..core.scrape_targets import agent_address
from ..core.served_resources import ServedResources
from ..reading.reader import Reader

IDLE_MAX = 100
"""Maximum idle connections, at most one per node."""

LIMITS = Limits(connect_timeout_s=15.0, handshake_timeout_s=15.0)
"""Generous timeouts for connecting to a node agent.

Parallel requests each open a connection, and a busy agent takes seconds for hundreds of TLS
handshakes. There is no other server to try instead; an agent that is down still refuses at once.
"""


class Nodes:
    """The node agents of the cluster."""

    def __init__(self, resources: ServedResources, reader: Reader, tls: TlsFiles | None) -> None:
        self._node_type = resources.find("", "v1", "nodes")
        self._reader = reader
        self._tls = tls
        self._idle: OrderedDict[str, grpc.aio.Channel] = OrderedDict()
        """The unused connections by address, the least recently used first."""

    @asynccontextmanager
    async def agent(self, node_name: str) -> AsyncGenerator["pb_grpc.NodeAgentAsyncStub", None]:
        """Yield a stub for a node's agent. Raises NotFound, Unavailable."""
        async with self.channel(node_name) as channel:
            yield pb_grpc.NodeAgentStub(channel)

    @asynccontextmanager
    async def channel(self, node_name: str) -> AsyncGenerator[grpc.aio.Channel, None]:
        """Yield a gRPC channel to a node's agent, for its other services."""
        address = await self.address(node_name)
        async with self.connection(address, node_name) as channel:
            yield channel

    @asynccontextmanager
    async def connection(
        self, address: str, node_name: str
    ) -> AsyncGenerator[grpc.aio.Channel, None]:
        """Yield a channel to the agent at an address. Raises Unavailable.

        The caller has the connection to itself, because a slow reader would block other users.
        Afterwards, the connection is kept for reuse.
        """
        # `pair` selects the gRPC implementation. It is always the default one here, even if the
        # cluster uses grpc.aio: if input is written after a command has exited, grpc.aio discards
        # the unread output and the exit code.
        channel = self._idle.pop(address, None) or dial(
            address, self._tls, pair=default_pair(), limits=LIMITS
        )
        is_healthy = False
        try:
            yield channel
            is_healthy = True
        except grpc.aio.AioRpcError as error:
            raise to_api_error(error, node_name, address) from None
        finally:
            await self._release(address, channel, is_healthy=is_healthy)

    async def close(self) -> None:
        """Close the idle connections."""
        while self._idle:
            _, channel = self._idle.popitem()
            await channel.close()

    async def _release(self, address: str, channel: grpc.aio.Channel, *, is_healthy: bool) -> None:
        """Keep a healthy connection for reuse; evict the least recently used over the limit."""
        async with AsyncExitStack() as closing:  # closes each, even if the request is cancelled
            if previous := self._idle.pop(address, None):
                closing.push_async_callback(previous.close)
            if is_healthy:
                self._idle[address] = channel
            else:
                closing.push_async_callback(channel.close)
            if len(self._idle) > IDLE_MAX:
                _, oldest = self._idle.popitem(last=False)
                closing.push_async_callback(oldest.close)

    async def address(self, node_name: str) -> str:
        """Return the address of a node's agent; nodes may share one. Raises NotFound."""
        # Nodes have no namespace, and resourceVersion "0" allows an answer from the cache.
        entry = await self._reader.entry(self._node_type, "", node_name, resource_version="0")
        if address := agent_address(entry.tree()):
            return address
        raise errors.Unavailable(f'node "{node_name}" has not reported its kubelet endpoint')
