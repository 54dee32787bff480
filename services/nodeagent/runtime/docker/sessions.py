"""Exec and attach sessions of the Docker runtime."""

import asyncio
import signal
from collections.abc import AsyncGenerator
from contextlib import suppress
from typing import Any

from pybernetes.linux.pids import wait_until_gone

from ..container_process import send_signal

STDERR = 2  # the number of this stream in Docker's multiplexed output
# Polling until the engine reports an exec's PID, which may be after its first output.
PID_POLLS = 100
PID_POLL_S = 0.02
DETACH_KEYS = "ctrl-@,ctrl-^,ctrl-@,ctrl-_,ctrl-@,ctrl-^,ctrl-@,ctrl-_"
"""A key sequence for detaching that users never type.

Docker holds back each key of the sequence until the next key arrives. Its default, Ctrl-P Ctrl-Q,
would therefore delay Ctrl-P, which shells and editors use.
"""


class DockerExec:
    """An exec session; the command blocks unless its output is consumed."""

    def __init__(self, execution: Any, stream: Any, error_type: type[Exception]) -> None:
        """The arguments are aiodocker's: an exec or container, its stream, and DockerError."""
        self._execution = execution
        self._error_type = error_type
        self._stream = stream
        self._size = (0, 0)
        self._resized = asyncio.Event()

    async def open(self) -> None:
        """Start the command. Raises DockerError."""
        await self._stream._init()
        connection = self._stream._resp.connection
        # The engine half-closes the connection when the command exits and stops reading input.
        # Unsent data would then keep the connection and its reader waiting forever.
        connection.protocol.eof_received = connection.transport.abort

    async def write(self, data: bytes) -> None:
        """Write to standard input, waiting for flow control.

        Raises ConnectionError if the command has exited.
        """
        connection = self._stream._resp.connection
        if connection is None or connection.transport is None or connection.transport.is_closing():
            raise BrokenPipeError("the command has exited")
        await self._stream.write_in(data)

    async def close_stdin(self) -> None:
        connection = self._stream._resp.connection
        transport = connection.transport if connection is not None else None
        if transport is not None and not transport.is_closing() and transport.can_write_eof():
            transport.write_eof()

    def resize(self, width: int, height: int) -> None:
        """Note the terminal's new size. A task that `output` runs sends it to Docker."""
        self._size = (width, height)
        self._resized.set()

    async def output(self) -> AsyncGenerator[tuple[str, bytes]]:
        async with asyncio.TaskGroup() as tasks:
            resizing = tasks.create_task(self._forward_resizes(), name="exec-resize")
            try:
                while (message := await self._stream.read_out()) is not None:
                    yield ("stderr" if message.stream == STDERR else "stdout"), message.data
            except GeneratorExit:  # the consumer has stopped reading
                return
            finally:
                resizing.cancel()

    async def _forward_resizes(self) -> None:
        """Forward terminal size changes to the engine."""
        while True:
            await self._resized.wait()
            self._resized.clear()
            width, height = self._size
            with suppress(self._error_type):  # the command has just exited
                await self._execution.resize(w=width, h=height)

    async def wait(self) -> int:
        """Return the exit code. This does not block, so call it after `output` has ended."""
        return int((await self._execution.inspect())["ExitCode"] or 0)

    async def close(self) -> None:
        """Kill the command's process group if it is still running, and close the stream."""
        try:
            await self._kill()
        finally:
            await self._stream.close()

    async def _kill(self) -> None:
        # These errors mean that the command or its container has already exited.
        with suppress(self._error_type, ProcessLookupError):
            state = await self._wait_for_pid_or_exit()
            if state["Running"]:
                send_signal(state["Pid"], state["ContainerID"], signal.SIGKILL, to_group=True)
                await wait_until_gone(state["Pid"])

    async def _wait_for_pid_or_exit(self) -> Any:
        """Return the exec's state, once it has a PID or has exited."""
        for _ in range(PID_POLLS):
            state = await self._execution.inspect()
            if state["Pid"] or not state["Running"]:
                break
            await asyncio.sleep(PID_POLL_S)
        return state


class DockerAttach(DockerExec):
    """An attach session; closing it does not stop the container."""

    async def wait(self) -> int:
        """Return 0: the container's exit code is reported in the pod's status."""
        return 0

    async def close(self) -> None:
        """Detach."""
        await self._stream.close()
