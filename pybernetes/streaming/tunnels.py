"""TCP tunnels to pods and nodes, through the node agent."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from typing import Any

import grpc

from pybernetes.machinery.errors import Internal, Timeout
from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc
from pybernetes.transport.http.reply import Disconnected

from .idle import CALL_S

MESSAGE_BYTES_MAX = 1 << 20
"""Maximum size of a message to the agent; larger writes are split."""
CONNECT_S = 30.0


class Tunnel:
    """One TCP connection, carried by a streaming `Forward` call to the node agent.

    Each direction can be closed independently.
    """

    def __init__(self, call: Any) -> None:
        self._call = call

    async def read(self) -> bytes:
        """Return the next received bytes, or b"" at EOF. Raises Disconnected."""
        try:
            while (output := await self._call.read()) is not grpc.aio.EOF:
                if output.data:
                    return bytes(output.data)
                if output.closed:
                    return b""
        except grpc.aio.AioRpcError:
            raise await self._disconnect_error() from None
        return b""

    async def write(self, data: bytes) -> None:
        """Send bytes, with backpressure. Raises Disconnected."""
        for start in range(0, len(data), MESSAGE_BYTES_MAX):
            await self._send(pb.ForwardInput(data=data[start : start + MESSAGE_BYTES_MAX]))

    async def end(self) -> None:
        """Send EOF to the other side, which can still send data to us. Raises Disconnected."""
        await self._send(pb.ForwardInput(closed=True))

    async def close(self) -> None:
        """Have the agent close the connection soon, unless the pod does so first."""
        await self._call.done_writing()

    async def _send(self, message: pb.ForwardInput) -> None:
        try:
            await self._call.write(message)
        # the call may have finished already
        except grpc.aio.AioRpcError, asyncio.InvalidStateError:
            raise await self._disconnect_error() from None

    async def _disconnect_error(self) -> Disconnected:
        return Disconnected(await self._call.details() or (await self._call.code()).name)


@asynccontextmanager
async def tunnel(
    agent: pb_grpc.NodeAgentAsyncStub, start: pb.ForwardStart
) -> AsyncGenerator[Tunnel]:
    """Open a tunnel for the block. Raises AioRpcError or ApiError if the agent cannot connect."""
    # There is in effect no deadline: the call is cancelled below.
    call: Any = agent.Forward(timeout=CALL_S)
    try:
        async with asyncio.timeout(CONNECT_S):
            await call.write(pb.ForwardInput(start=start))
            first = await call.read()
        if first is grpc.aio.EOF or not first.connected:
            raise Internal("the node agent did not connect")
        yield Tunnel(call)
    except TimeoutError:
        raise Timeout(f"timed out connecting to port {start.port}") from None
    finally:
        call.cancel()
