"""Relays exec and attach sessions between a gRPC call and the container runtime.

A session is *detached* once its client has left. An attach session then ends. An exec'd command
keeps running, and its output is discarded.

That is why a session has its own task (`_Session.run`), which reads the runtime's output into a
queue of one message. The gRPC call (`Sessions.serve`) empties the queue, and forwards the input.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable
from contextlib import aclosing, suppress
from functools import partial

from pybernetes.logs import get_logger
from pybernetes.machinery.errors import Internal
from pybernetes.rpc.node import v1_pb2 as pb

from ..boundaries import contain_errors, raise_as
from ..runtime.protocol import ExecSession, StartError

DETACHED_MAX = 32
"""The limit on detached commands in a container. Unlike in Kubernetes, more kill the oldest."""
DISCARDED_BYTES_PER_S = 1 << 20
"""The rate at which unread output is discarded, so that `yes` cannot keep the agent busy."""
CANNOT_EXECUTE = 126
"""The exit code of a command that could not be started, as in a shell."""

log = get_logger("sessions")

ContainerKey = tuple[str, str]
"""A pod's UID and a container's name."""


class Sessions:
    """The sessions of one node. Each runs in `tasks`, so that it can outlive its call."""

    def __init__(self, tasks: asyncio.TaskGroup) -> None:
        self._tasks = tasks
        self._detached: dict[ContainerKey, list[asyncio.Task[None]]] = {}

    async def serve(
        self,
        container: ContainerKey,
        start: pb.ExecStart,
        starting: Awaitable[ExecSession],
        requests: AsyncIterator[pb.ExecInput],
    ) -> AsyncGenerator[pb.ExecOutput]:
        """Yield `started`, relay input and output, then yield the exit code.

        `start` is the client's first message, and `requests` has the later ones. Awaiting
        `starting` opens the session in the runtime.
        """
        try:
            raise_start_error = raise_as(partial(StartError, ""))
            with contain_errors("session", raise_start_error, passing=(StartError,)):
                session = _Session(await starting, start)
        except StartError as error:
            is_absent = error.reason == "ContainerNotRunning"  # clients look for a kubelet's words
            _, name = container
            text = f'container not found ("{name}")' if is_absent else str(error)
            yield pb.ExecOutput(exit=pb.ExecExit(code=CANNOT_EXECUTE, error=text))
            return
        session_task = self._tasks.create_task(session.run(), name="exec")
        try:
            yield pb.ExecOutput(started=True)
            async with asyncio.TaskGroup() as tasks:
                forwarding = tasks.create_task(session.forward(requests), name="exec-input")
                with suppress(GeneratorExit):  # the client has disconnected
                    while (output := await session.read()) is not None:
                        yield output
                forwarding.cancel()
        finally:
            session.detach()
            if not session.has_ended:
                self._track_detached(container, session_task)

    def _track_detached(self, container: ContainerKey, session_task: asyncio.Task[None]) -> None:
        """Count a session without a client against its container's limit until it ends."""
        detached = self._detached.setdefault(container, [])
        detached.append(session_task)
        if len(detached) > DETACHED_MAX:
            log.warning("killing the oldest command without a client", container=container)
            detached[-DETACHED_MAX - 1].cancel()  # any older ones are already cancelled

        def forget(_: object) -> None:
            detached.remove(session_task)
            if not detached:
                del self._detached[container]

        session_task.add_done_callback(forget)


class _Session:
    """A runtime's session, and the client that may leave it."""

    def __init__(self, session: ExecSession, start: pb.ExecStart) -> None:
        self._runtime_session = session
        self._is_exec = bool(start.command)
        # As in Kubernetes, a terminal gets no EOF: a shell could run a half-typed line.
        self._needs_eof = start.stdin and not start.tty
        self._outputs: asyncio.Queue[pb.ExecOutput | Exception | None] = asyncio.Queue(1)
        self._is_detached = asyncio.Event()
        self.has_ended = False
        """Whether the output has ended, because the command exited or reading it stopped."""

    async def run(self) -> None:
        """Read the output until the command exits, and close the session once the client left."""
        errors: list[str] = []
        try:
            with contain_errors("session", on_error=errors.append):
                await self._relay()
            if errors and not self._is_detached.is_set():
                await self._outputs.put(Internal(errors[0]))
                await self._is_detached.wait()
        finally:
            with contain_errors("closing a session"):
                await self._runtime_session.close()

    async def read(self) -> pb.ExecOutput | None:
        """Return the next output; None after the exit code, or when the client asks to detach."""
        output = await self._outputs.get()
        if isinstance(output, Exception):
            raise output
        return output

    async def forward(self, requests: AsyncIterator[pb.ExecInput]) -> None:
        """Forward the client's input; it is dropped if the command no longer accepts any."""
        async for message in requests:
            with suppress(ConnectionError):
                match message.WhichOneof("input"):
                    case "stdin":
                        await self._runtime_session.write(message.stdin)
                    case "stdin_closed":
                        await self._runtime_session.close_stdin()
                        self._needs_eof = False
                    case "resize":
                        self._runtime_session.resize(message.resize.width, message.resize.height)
                    case "detach":
                        await self._outputs.put(None)
                        return

    def detach(self) -> None:
        """Discard the output from now on."""
        self._is_detached.set()
        if self._outputs.full():  # unblock the task that reads the output
            self._outputs.get_nowait()

    async def _relay(self) -> None:
        """Read the output; when the client leaves, end an attach, or give an exec its EOF."""
        async with asyncio.TaskGroup() as tasks:
            reading = tasks.create_task(self._read_output(), name="exec-output")
            await self._is_detached.wait()
            if not self._is_exec:
                reading.cancel()
            elif self._needs_eof and not self.has_ended:
                await self._runtime_session.close_stdin()

    async def _read_output(self) -> None:
        try:
            async with aclosing(self._runtime_session.output()) as outputs:
                async for stream, data in outputs:
                    if self._is_detached.is_set():
                        await asyncio.sleep(len(data) / DISCARDED_BYTES_PER_S)
                    elif stream == "stderr":
                        await self._outputs.put(pb.ExecOutput(stderr=data))
                    else:
                        await self._outputs.put(pb.ExecOutput(stdout=data))
            code = await self._runtime_session.wait()
        finally:
            self.has_ended = True
        for output in (pb.ExecOutput(exit=pb.ExecExit(code=code)), None):
            if not self._is_detached.is_set():
                await self._outputs.put(output)
