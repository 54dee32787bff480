"""Relays one TCP connection of a port-forward between a pod's socket and a gRPC stream."""

import asyncio
import socket
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import suppress

from pybernetes.rpc.node import v1_pb2 as pb

CHUNK_BYTES = 64 << 10
LINGER_S = 10.0
"""How long a pod has to read its remaining input after the client has left."""


async def relay(
    requests: AsyncIterator[pb.ForwardInput], sock: socket.socket
) -> AsyncGenerator[pb.ForwardOutput]:
    """Relay bytes in both directions until both sides close or either one fails."""
    reader, writer = await asyncio.open_connection(sock=sock)
    output_ended = asyncio.Event()
    try:
        yield pb.ForwardOutput(connected=True)
        async with asyncio.TaskGroup() as tasks:
            sending = tasks.create_task(_send(requests, writer, output_ended), name="forward-input")
            try:
                with suppress(OSError):
                    while data := await reader.read(CHUNK_BYTES):
                        yield pb.ForwardOutput(data=data)
                    output_ended.set()
                    yield pb.ForwardOutput(closed=True)
                    await sending
            except GeneratorExit:  # the client has disconnected
                return
            finally:
                sending.cancel()
    finally:
        writer.close()
        with suppress(OSError):  # also ENOTCONN, from a half-close after a reset
            await writer.wait_closed()


async def _send(
    requests: AsyncIterator[pb.ForwardInput],
    writer: asyncio.StreamWriter,
    output_ended: asyncio.Event,
) -> None:
    """Write the client's data to the pod's socket, and close the socket when the client is done.

    The client's message `closed` only half-closes the socket, so that the pod can still reply.
    `relay` sets `output_ended` when it has read the pod's last byte.
    """
    with suppress(OSError):
        async for message in requests:
            if writer.is_closing():  # the pod has reset the connection
                return
            match message.WhichOneof("input"):
                case "data":
                    writer.write(message.data)
                    await writer.drain()
                case "closed":
                    _half_close(writer)
        _half_close(writer)  # a gRPC client may leave without `closed`
        # Let the pod finish writing first. If it wrote to a socket that is closed here, the
        # connection would be reset, and the pod would lose the input that it has not read yet.
        with suppress(TimeoutError):
            async with asyncio.timeout(LINGER_S):
                await output_ended.wait()
        writer.close()


def _half_close(writer: asyncio.StreamWriter) -> None:
    if writer.can_write_eof() and not writer.is_closing():
        writer.write_eof()
