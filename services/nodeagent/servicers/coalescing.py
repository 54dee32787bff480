"""Joins waiting log lines into chunks, since one large message is cheaper than many small ones.

A generator cannot tell whether its next line is ready. So a task reads ahead into a buffer, and the
consumer takes the whole buffer as soon as that task has to wait, for a line or for room.
"""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing

from pybernetes.machinery.errors import ApiError

CHUNK_BYTES = 64 << 10
"""Reading pauses when this much is buffered. A chunk exceeds it by less than one line."""


async def coalesce(lines: AsyncGenerator[bytes]) -> AsyncGenerator[bytes]:
    """Yield the same bytes in fewer chunks, without waiting to fill one; then close `lines`.

    An ApiError of `lines` is raised after the lines that came before it.
    """
    buffer = bytearray()
    has_changed = asyncio.Event()
    has_room = asyncio.Event()

    async def read_ahead() -> ApiError | None:
        try:
            async with aclosing(lines):
                async for line in lines:
                    buffer.extend(line)
                    has_changed.set()
                    if len(buffer) >= CHUNK_BYTES:
                        has_room.clear()
                        await has_room.wait()
        except ApiError as error:
            return error  # raising it would cancel the consumer while it sends an earlier chunk
        finally:
            has_changed.set()
        return None

    async with asyncio.TaskGroup() as tasks:
        reading = tasks.create_task(read_ahead(), name="log-reader")
        while buffer or not reading.done():
            if not buffer:
                has_changed.clear()
                await has_changed.wait()
                continue
            chunk = bytes(buffer)
            buffer.clear()
            has_room.set()
            try:
                yield chunk
            except GeneratorExit:  # the client has disconnected
                reading.cancel()
                return
    if (failure := reading.result()) is not None:
        raise failure
