"""Serves an enforcer's socket in the directory of node faults; see `fault_directory.py`."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Final, Protocol

from pybernetes.contracts import node_faults
from pybernetes.contracts.node_faults import NodeFaults
from pybernetes.linux.files import socket_address
from pybernetes.logs import get_logger

from . import fault_directory
from .fault_directory import APPLY, CHECK

REQUEST_BYTES_MAX: Final = 4 << 20
CHUNK_BYTES: Final = 1 << 16
REQUEST_TIMEOUT_S: Final = 10.0

log = get_logger("node-faults")


class Enforcer(Protocol):
    """A service's part in the node faults."""

    async def refusal(self, faults: NodeFaults) -> str:
        """Return why these faults would be incomplete here, and what to do instead; else ""."""

    async def enforce(self, faults: NodeFaults) -> None:
        """Make these faults real, and end all others. Idempotent. Raises OSError."""


@asynccontextmanager
async def serving(
    directory: Path | None, name: str, enforcer: Enforcer, tasks: asyncio.TaskGroup
) -> AsyncIterator[None]:
    """Enforce the recorded faults, and then answer requests until the block ends.

    Without a directory, as on a node that was added by hand, there are no faults. Raises OSError
    and ValueError.
    """
    if directory is None:
        yield
        return
    async with AsyncExitStack() as stack:
        # Listen first: a change of the record after the read below is then followed by a request.
        listener = None
        try:
            listener = stack.enter_context(_listen(fault_directory.socket_of(directory, name)))
        except OSError as error:  # a service must start even on a full or read-only disk
            log.error("cannot listen for node faults", error=str(error))
        await enforcer.enforce(fault_directory.read(directory))
        if listener is not None:
            task = tasks.create_task(_serve(listener, directory, enforcer), name="node-faults")
            stack.push_async_callback(asyncio.wait, [task])
            stack.callback(task.cancel)
        yield


def _listen(path: Path) -> socket.socket:
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        listener.setblocking(False)
        with socket_address(path) as address:
            listener.bind(address)
        listener.listen()
    except OSError:
        listener.close()
        raise
    return listener


async def _serve(listener: socket.socket, directory: Path, enforcer: Enforcer) -> None:
    """Answer one request at a time, until cancelled."""
    loop = asyncio.get_running_loop()
    while True:
        client, _ = await loop.sock_accept(listener)
        # A command that was interrupted or has given up needs no response.
        with client, suppress(ConnectionError, TimeoutError):
            async with asyncio.timeout(REQUEST_TIMEOUT_S):
                request = await _read_line(client)
            response = await _respond(request, directory, enforcer)
            # This does not yield to the event loop, on which a paused agent is about to freeze.
            client.sendall(" ".join(response.splitlines()).encode() + b"\n")


async def _read_line(client: socket.socket) -> bytes:
    """Return a request without its newline. Raises ConnectionError."""
    line = bytearray()
    while not line.endswith(b"\n"):
        chunk = await asyncio.get_running_loop().sock_recv(client, CHUNK_BYTES)
        if not chunk or len(line) > REQUEST_BYTES_MAX:
            raise ConnectionAbortedError("the request is incomplete or too long")
        line += chunk
    return bytes(line[:-1])


async def _respond(request: bytes, directory: Path, enforcer: Enforcer) -> str:
    try:
        if request.startswith(CHECK):
            return await enforcer.refusal(node_faults.parse(request.removeprefix(CHECK)))
        if request != APPLY:
            return "unknown request; run `pybernetes up` to restart the services"
        await enforcer.enforce(fault_directory.read(directory))
    except (OSError, ValueError) as error:
        log.error("cannot enforce the node faults", error=str(error))
        return str(error)
    return ""
