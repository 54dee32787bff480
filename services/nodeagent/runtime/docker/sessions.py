"""Exec and attach sessions of the Docker runtime."""

import asyncio
import signal
from collections.abc import AsyncGenerator
from contextlib import suppress
from typing import Any

from pybernetes.component.pids import gone

from ..container_process import send_signal

STDERR = 2
PID_LOOKS, PID_LOOK_S = 100, 0.02
"""How long the engine may take to learn which process a command is; it may have spoken before."""
DETACH_KEYS = "ctrl-@,ctrl-^,ctrl-@,ctrl-_,ctrl-@,ctrl-^,ctrl-@,ctrl-_"
"""On which the engine leaves a terminal. It holds back the first of them until the next one comes,
and its usual Ctrl-P Ctrl-Q are keys of shells and editors: so these are some that nobody types."""


class DockerExec:
    """One command; its output has to be read for it to go on."""

    def __init__(self, made: Any, stream: Any, refusal: type[Exception]) -> None:
        self._made = made
        self._refusal = refusal
        self._stream = stream
        self._size = (0, 0)
        self._resized = asyncio.Event()

    async def open(self) -> None:
        """Start the command. Raises DockerError."""
        await self._stream._init()
        connection = self._stream._resp.connection
        # The engine ends its side with the command, and reads no more of its input. What cannot
        # be sent any more would keep the connection, and whoever reads from it, waiting for ever.
        connection.protocol.eof_received = connection.transport.abort

    async def write(self, data: bytes) -> None:
        """Send to its standard input; returns when it may take more.

        Raises ConnectionError when the command has ended.
        """
        connection = self._stream._resp.connection
        if connection is None or connection.transport is None or connection.transport.is_closing():
            raise BrokenPipeError("the command has exited")
        await self._stream.write_in(data)

    async def close_stdin(self) -> None:
        """End its standard input."""
        connection = self._stream._resp.connection
        transport = connection.transport if connection is not None else None
        if transport is not None and not transport.is_closing() and transport.can_write_eof():
            transport.write_eof()

    def resize(self, width: int, height: int) -> None:
        """Tell its terminal, if it has one, its size in characters."""
        self._size = (width, height)
        self._resized.set()

    async def output(self) -> AsyncGenerator[tuple[str, bytes], None]:
        """Yield (`stdout` or `stderr`, data) until it has ended."""
        async with asyncio.TaskGroup() as tasks:
            resizing = tasks.create_task(self._resize(), name="exec-resize")
            try:
                while (message := await self._stream.read_out()) is not None:
                    yield ("stderr" if message.stream == STDERR else "stdout"), message.data
            except GeneratorExit:  # nobody listens any more
                return
            finally:
                resizing.cancel()

    async def _resize(self) -> None:
        """Pass on the newest size each time there is one."""
        while True:
            await self._resized.wait()
            self._resized.clear()
            width, height = self._size
            with suppress(self._refusal):  # the command has just ended
                await self._made.resize(w=width, h=height)

    async def wait(self) -> int:
        """Return its exit code."""
        return int((await self._made.inspect())["ExitCode"] or 0)

    async def close(self) -> None:
        """End it if it still runs, with all that it started, and release what it holds."""
        with suppress(self._refusal, ProcessLookupError):  # it has ended, or its container has
            state = await self._state()
            if state["Running"]:
                send_signal(state["Pid"], state["ContainerID"], signal.SIGKILL, to_group=True)
                await gone(state["Pid"])
        await self._stream.close()

    async def _state(self) -> Any:
        """Return the command's state, once it has a process or has ended."""
        for _ in range(PID_LOOKS):
            state = await self._made.inspect()
            if state["Pid"] or not state["Running"]:
                break
            await asyncio.sleep(PID_LOOK_S)
        return state


class DockerAttach(DockerExec):
    """Somebody at a container's streams; leaving does not end the container."""

    async def wait(self) -> int:
        """Return 0: how the container ended is in the pod's status."""
        return 0

    async def close(self) -> None:
        """Leave."""
        await self._stream.close()
