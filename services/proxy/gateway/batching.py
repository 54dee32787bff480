"""Defers the writes of HTTP/1.1 connections, so that those of one loop iteration run together."""

import asyncio
from typing import cast


class BatchingProtocol(asyncio.Protocol):
    """A connection that can hold a complete message until all ready sockets have been read.

    Writes in a row find their peers awake and the processor's caches warm, which saves CPU time.
    """

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._transport = cast("asyncio.Transport", None)  # a subclass sets it once connected
        self._held = b""
        """The bytes that wait to be written. They stay here if the transport closes first."""

    def _write_soon(self, data: bytes) -> None:
        self._held += data
        self._loop.call_soon(self._write)

    def _write(self, data: bytes = b"") -> None:
        """Write what is held, and then `data`."""
        if (data or self._held) and not self._transport.is_closing():
            data = self._held + data
            self._held = b""
            self._transport.write(data)
