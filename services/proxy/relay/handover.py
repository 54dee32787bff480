"""Passes the listening sockets of a running proxy to its successor, so that no client is refused.

1. The supervisor connects to the old proxy's Unix socket. The old proxy stops changing its table,
   its files and the kernel's rules, closes its status port, and sends its listening sockets.
2. The supervisor gives that connection to the new proxy, which takes these sockets instead of
   binding its own once its caches have synced. Both accept from the same queues.
3. The new proxy sends DONE. The old one stops accepting, finishes its connections, and exits.

If the new proxy dies before DONE, the old one keeps serving, and the next one starts at step 1.
The two proxies are different releases, so the messages must stay compatible. The old proxy's
package has been replaced on disk, so the code for its side must not use lazy imports.
"""

import asyncio
import os
import socket
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import batched
from pathlib import Path
from typing import Final

import msgspec

from pybernetes.linux import activation
from pybernetes.linux.files import socket_address
from pybernetes.logs import get_logger

from .bound import Bound, Key

DONE: Final = b"done"
SOCKETS_MAX: Final = 250
"""Maximum sockets per message; the kernel allows 253.

Each message lists the `Key` (protocol and address) of its sockets. An empty list ends the transfer.
"""
MESSAGE_BYTES_MAX: Final = 64 << 10
TIMEOUT_S: Final = 10.0
"""The timeout for each message that carries sockets."""
UNCLAIMED_S: Final = 5.0
"""How long Ingresses and Gateways have to claim a socket, after the Services have synced."""

log = get_logger("handover")


class Predecessor:
    """The new proxy's connection to the old one."""

    def __init__(self, connection: socket.socket, bound: Bound) -> None:
        """Receive the sockets into `bound`. Blocks. Raises OSError."""
        self._connection = connection
        self._bound = bound
        connection.settimeout(TIMEOUT_S)
        while True:
            message, descriptors, _, _ = socket.recv_fds(connection, MESSAGE_BYTES_MAX, SOCKETS_MAX)
            keys = msgspec.json.decode(message, type=list[Key]) if message else []
            if not keys:
                break
            for key, descriptor in zip(keys, descriptors, strict=True):
                os.set_inheritable(descriptor, False)
                bound.inherit(key, socket.socket(fileno=descriptor))
        connection.setblocking(False)
        log.info("received listening sockets", count=len(bound.inherited))

    @classmethod
    def find(cls, bound: Bound) -> Predecessor | None:
        """Return the proxy that the supervisor has left running, if any. Raises OSError."""
        # The supervisor passes the connection of step 2 to this process as an inherited socket.
        connection = activation.take(activation.PREDECESSOR)
        return None if connection is None else cls(connection, bound)

    async def lasts_until(self, synced: Callable[[], Awaitable[object]]) -> bool:
        """Return True once `synced()` completes, or False if the old proxy exits before that."""
        loop = asyncio.get_running_loop()

        async def wait_for_exit() -> None:
            with suppress(ConnectionResetError):
                await loop.sock_recv(self._connection, 1)  # it sends nothing more, so this is EOF
            sync_task.cancel()

        async def wait_for_sync() -> None:
            await synced()
            exit_task.cancel()

        async with asyncio.TaskGroup() as tasks:
            exit_task = tasks.create_task(wait_for_exit())
            sync_task = tasks.create_task(wait_for_sync())
        return not sync_task.cancelled()

    async def release(self, settled: Callable[[], Awaitable[object]]) -> None:
        """Send DONE to the old proxy once all its sockets are claimed.

        If some are still unclaimed after UNCLAIMED_S, await `settled()`, which lets this proxy's
        caches catch up. Then close the sockets that remain unclaimed, and send DONE anyway.
        """
        try:
            async with asyncio.timeout(UNCLAIMED_S):
                await self._bound.is_all_claimed.wait()
        except TimeoutError:
            await settled()
        log.info("took over", unclaimed=len(self._bound.inherited))
        self._bound.close_inherited()
        with self._connection, suppress(ConnectionError):  # the old proxy has already exited
            self._connection.send(DONE)


async def wait_for_successor(
    listener: socket.socket, bound: Bound, freeze: Callable[[], Awaitable[None]]
) -> None:
    """Return once a successor serves our sockets. `freeze` is called once, before they are sent."""
    loop = asyncio.get_running_loop()
    is_frozen = False
    while True:
        connection, _ = await loop.sock_accept(listener)
        with connection:
            if not is_frozen:
                is_frozen = True
                await freeze()
            try:
                connection.settimeout(TIMEOUT_S)
                await asyncio.to_thread(_send, connection, bound.all())
                connection.setblocking(False)
                if await loop.sock_recv(connection, len(DONE)) == DONE:
                    return
            except OSError as error:
                log.warning("cannot pass on the listening sockets", error=str(error))
        log.warning("the new proxy has not taken over; serving the last table until one does")


def _send(connection: socket.socket, sockets: list[tuple[Key, socket.socket]]) -> None:
    for keyed_sockets in batched(sockets, SOCKETS_MAX):
        keys, batch = zip(*keyed_sockets, strict=True)
        socket.send_fds(connection, [msgspec.json.encode(keys)], [sock.fileno() for sock in batch])
    connection.send(b"[]")


@contextmanager
def listening(path: Path | None) -> Iterator[socket.socket | None]:
    """Yield the Unix socket of step 1; None if there is no `path` or it cannot be bound.

    The socket's file is not removed afterwards.
    """
    if path is None:
        yield None
        return
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK) as listener:
        try:
            path.unlink(missing_ok=True)
            with socket_address(path) as address:
                listener.bind(address)
            path.chmod(0o600)
            listener.listen()
        except OSError as error:
            log.warning("an upgrade will break connections", path=str(path), error=str(error))
        else:
            yield listener
            return
    yield None
