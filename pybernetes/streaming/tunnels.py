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
"""Clients may send much at once; no message to an agent is larger."""
CONNECT_S = 30.0


class Tunnel:
    """One connection, its two halves ending each by itself."""

    def __init__(self, call: Any) -> None:
        self._call = call

    async def read(self) -> bytes:
        """Return what came next; b"" when the other side sends no more. Raises Disconnected."""
        try:
            while (output := await self._call.read()) is not grpc.aio.EOF:
                if output.data:
                    return bytes(output.data)
                if output.closed:
                    return b""
        except grpc.aio.AioRpcError:
            raise await self._broken() from None
        return b""

    async def write(self, data: bytes) -> None:
        """Send; return once the other side is not far behind. Raises Disconnected."""
        for start in range(0, len(data), MESSAGE_BYTES_MAX):
            await self._tell(pb.ForwardInput(data=data[start : start + MESSAGE_BYTES_MAX]))

    async def end(self) -> None:
        """Send no more. Raises Disconnected."""
        await self._tell(pb.ForwardInput(closed=True))

    async def _tell(self, message: pb.ForwardInput) -> None:
        try:
            await self._call.write(message)
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError):  # it may have ended before
            raise await self._broken() from None

    async def _broken(self) -> Disconnected:
        return Disconnected(await self._call.details() or (await self._call.code()).name)


@asynccontextmanager
async def tunnel(
    agent: "pb_grpc.NodeAgentAsyncStub", start: pb.ForwardStart
) -> AsyncGenerator[Tunnel, None]:
    """Connect for a while. Raises AioRpcError when the agent cannot, ApiError."""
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
