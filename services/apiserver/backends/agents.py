"""The addresses of node agents, and connections to them."""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncGenerator, Collection
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import grpc

from pybernetes.component import fault_directory
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.transports import default_pair
from pybernetes.component.tls import TlsFiles
from pybernetes.contracts.node_faults import CONTROL_PLANE, Kind, NodeFaults
from pybernetes.machinery import errors
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc
from pybernetes.streaming.agent_errors import to_api_error
from pybernetes.transport.limits import Limits

from ..core.auth.impersonation import MASTERS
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

SYN_RETRY_S = 1.0
"""How soon a connection notices that a node is healed, as TCP does by resending its SYN."""


class Nodes:
    """The node agents of the cluster."""

    def __init__(
        self,
        resources: ServedResources,
        reader: Reader,
        tls: TlsFiles | None,
        faults_dir: Path | None = None,
    ) -> None:
        self._faults_dir = faults_dir
        self._node_type = resources.find("", "v1", "nodes")
        self._reader = reader
        self._tls = tls
        self._idle: OrderedDict[str, grpc.aio.Channel] = OrderedDict()
        """The unused connections by address, the least recently used first."""

    @asynccontextmanager
    async def agent(
        self, node_name: str, groups: Collection[str] = ()
    ) -> AsyncGenerator[pb_grpc.NodeAgentAsyncStub]:
        """Yield a stub for a node's agent. Raises NotFound, Unavailable.

        `groups` are those of the user who wants a log or a stream; see `wait_reachable`.
        """
        await self.wait_reachable(node_name, groups)
        async with self.channel(node_name) as channel:
            yield pb_grpc.NodeAgentStub(channel)

    @asynccontextmanager
    async def channel(self, node_name: str) -> AsyncGenerator[grpc.aio.Channel]:
        """Yield a gRPC channel to a node's agent, for its other services."""
        address = await self.address(node_name)
        async with self.connection(address, node_name) as channel:
            yield channel

    @asynccontextmanager
    async def connection(self, address: str, node_name: str) -> AsyncGenerator[grpc.aio.Channel]:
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

    async def wait_reachable(self, node_name: str, groups: Collection[str] = ()) -> None:
        """Wait as a connection does while a fault cuts a node off. Raises Unavailable.

        Differs: administrators reach an isolated node, to see the other half of a split brain.
        """
        waited_s = 0.0
        while fault := _cutting_fault(self.faults(), node_name, groups):
            if waited_s >= LIMITS.connect_timeout_s:
                raise errors.Unavailable(f"error dialing backend: dial tcp: i/o timeout ({fault})")
            await asyncio.sleep(SYN_RETRY_S)
            waited_s += SYN_RETRY_S

    def faults(self) -> NodeFaults:
        """Return the active faults of `pybernetes node`. Raises Internal."""
        try:
            return fault_directory.read(self._faults_dir)
        except (OSError, ValueError) as error:
            raise errors.Internal(str(error)) from error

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


def _cutting_fault(faults: NodeFaults, node_name: str, groups: Collection[str]) -> str:
    """Describe a fault that keeps a user with these groups from a node; "" if there is none."""
    for fault in faults.of(node_name):
        is_exempt = fault.kind is Kind.ISOLATE and MASTERS in groups
        if fault.cuts(node_name, CONTROL_PLANE) and not is_exempt:
            return f"{node_name} is {fault.state}"
    return ""
