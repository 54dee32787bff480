"""Relays kubectl exec and attach between a client's connection and a node agent's gRPC call."""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing, suppress
from typing import Any

import grpc

from pybernetes.formats import channels
from pybernetes.formats.channels import RESIZE, STDERR, STDIN, STDOUT
from pybernetes.machinery.errors import Internal, Timeout
from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc
from pybernetes.transport.http.opening import Opening
from pybernetes.transport.http.reply import Disconnected, MessageTooBig

from .agent_errors import to_api_error
from .console import Console, WebSocketConsole
from .idle import CALL_S, Idle
from .spdy_console import SpdyConsole

START_TIMEOUT_S = 30.0
"""Timeout for the node agent to start a command."""


class Session:
    """An exec session, or an attach session if there is no command."""

    def __init__(self, start: pb.ExecStart, protocols: Sequence[str]) -> None:
        """`protocols` are the SPDY subprotocols that the client offers."""
        self._start_request = start
        self._offered_protocols = protocols
        self._idle_timeout = Idle()
        """Its `limited` raises Disconnected if `touch` is not called for too long."""

    async def run(self, agent: pb_grpc.NodeAgentAsyncStub, opening: Opening) -> None:
        """Start the session at the agent, then upgrade the client.

        Raises ApiError if it cannot start.
        """
        try:
            async with self._idle_timeout.limited():
                call = await start_session(agent, self._start_request)
                try:
                    await self._upgrade_and_relay(call, opening)
                finally:
                    call.cancel()
        except ExceptionGroup as group:
            raise _primary_error(group) from None

    async def _upgrade_and_relay(self, call: Any, opening: Opening) -> None:
        """Upgrade the client's connection and relay both ways."""
        # Keep this task from being cancelled when the client disconnects, so that the rest of the
        # client's input is still forwarded.
        opening.reply.keep_handler()
        if opening.upgrade == "websocket":
            socket = opening.websocket(
                channels.WEBSOCKET_PROTOCOLS, message_bytes_max=channels.MESSAGE_BYTES_MAX
            )
            console = WebSocketConsole(socket, self._start_request)
            with suppress(Disconnected):
                await console.send_initial_message()
            await self._relay(call, console)
            return
        spdy_console = SpdyConsole(opening, self._start_request, self._offered_protocols)
        async with asyncio.TaskGroup() as tasks:
            receiving = tasks.create_task(spdy_console.run(), name="exec-receive")
            await spdy_console.wait_for_streams()
            await self._relay(call, spdy_console)
            receiving.cancel()

    async def _relay(self, call: Any, console: Console) -> None:
        """Relay both ways until the process exits.

        If the client leaves first, the relay ends once the process has received all of its input.
        """
        try:
            async with asyncio.TaskGroup() as tasks:
                input_task = tasks.create_task(self._relay_input(call, console), name="exec-input")
                await self._relay_output(call, console)
                input_task.cancel()
        except ExceptionGroup as group:
            error = _primary_error(group)
            if isinstance(error, MessageTooBig):
                # Report it as a failed command: the official clients ignore WebSocket close codes.
                status = channels.exit_status(self._start_request.command, code=1, error=str(error))
            elif isinstance(error, grpc.aio.AioRpcError):
                status = to_api_error(error).to_status()
            else:
                raise error from None
            await console.finish(status)

    async def _relay_input(self, call: Any, console: Console) -> None:
        """Forward all of the client's input, then ask the agent to end the call."""
        start = self._start_request
        async with aclosing(console.inputs()) as inputs:
            async for message in inputs:
                self._idle_timeout.touch()
                if message.channel == RESIZE:
                    size = channels.terminal_size(message.data)
                    if size is not None and start.tty:
                        width, height = size
                        terminal_size = pb.TerminalSize(width=width, height=height)
                        await send_input(call, pb.ExecInput(resize=terminal_size))
                elif not start.stdin:
                    continue
                elif message.channel == STDIN:
                    await send_input(call, pb.ExecInput(stdin=message.data))
                else:  # the client has closed its standard input
                    await send_input(call, pb.ExecInput(stdin_closed=True))
        await send_input(call, pb.ExecInput(detach=True))

    async def _relay_output(self, call: Any, console: Console) -> None:
        start = self._start_request
        while (output := await call.read()) is not grpc.aio.EOF:
            match output.WhichOneof("output"):
                case "stdout":
                    await self._send_output(console, STDOUT, output.stdout, is_wanted=start.stdout)
                case "stderr":
                    await self._send_output(console, STDERR, output.stderr, is_wanted=start.stderr)
                case "exit":
                    status = channels.exit_status(
                        start.command, code=output.exit.code, error=output.exit.error
                    )
                    await console.finish(status)
                    return

    async def _send_output(
        self, console: Console, channel: int, data: bytes, *, is_wanted: bool
    ) -> None:
        """Send output, or drop it if the client has left: its input may still be on the way."""
        with suppress(Disconnected):
            if is_wanted:
                await console.send(channel, data)
            self._idle_timeout.touch()


async def start_session(agent: pb_grpc.NodeAgentAsyncStub, start: pb.ExecStart) -> Any:
    """Start a session at a node agent and return its call. Raises ApiError, AioRpcError."""
    is_exec = bool(start.command)
    method = agent.Exec if is_exec else agent.Attach
    call: Any = method(timeout=CALL_S)  # in effect no deadline: the session cancels the call
    has_started = False
    try:
        await call.write(pb.ExecInput(start=start))
        async with asyncio.timeout(START_TIMEOUT_S):
            first_output = await call.read()
        if first_output is grpc.aio.EOF:
            raise Internal("the node agent closed the session before it started")
        if first_output.exit.error:
            raise Internal(first_output.exit.error)
        has_started = True
    except TimeoutError:
        raise Timeout("timed out waiting for the node agent to start the session") from None
    finally:
        if not has_started:
            call.cancel()
    return call


async def send_input(call: Any, message: pb.ExecInput) -> None:
    """Send a message to the agent; drop it if the call has already finished."""
    with suppress(asyncio.InvalidStateError):
        await call.write(message)


def _primary_error(group: ExceptionGroup) -> Exception:
    """Return the first RPC or disconnect error in a group, or else the group itself.

    MessageTooBig is a subclass of Disconnected.
    """
    for error in group.exceptions:
        if isinstance(error, grpc.aio.AioRpcError | Disconnected):
            return error
    return group
