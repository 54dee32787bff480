"""Fresh clusters outside the calling process, so that several of them use several cores.

    async with ClusterPool() as pool:
        async with pool.fresh(replace(EMPTY, simulated_nodes=3)) as spec:
            ...  # install the CRDs through spec.kubeconfig
            await settling.settle(spec)
            installed = await snapshot.take(spec)
        async with pool.fresh(installed) as spec:
            ...

A worker process hosts one in-process cluster after another, so only its first pays for imports.
The two sides exchange pickles over a socket. When that closes, as it does when the parent is
killed, the worker stops its cluster, removes its files and exits.
"""

import asyncio
import pickle
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

from pybernetes.cluster.spec import ClusterError, ClusterSpec

if TYPE_CHECKING:
    from .snapshot import Snapshot

EMPTY = ClusterSpec(Path(), runtime="fake", images="never")
"""The default settings of an empty cluster; change them with `dataclasses.replace`."""

START_S = 120.0
STOP_S = 60.0
LENGTH_BYTES = 4


class Channel:
    """One end of the connection between the pool and a worker."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    def send(self, message: object) -> None:
        """Send a message, unless the other end is closed."""
        data = pickle.dumps(message)
        if not self._writer.is_closing():
            self._writer.write(len(data).to_bytes(LENGTH_BYTES) + data)

    async def receive(self) -> Any:
        """Return the next message. Raises EOFError if the other end is closed."""
        try:
            length = int.from_bytes(await self._reader.readexactly(LENGTH_BYTES))
            return pickle.loads(await self._reader.readexactly(length))
        except ConnectionError as error:
            raise EOFError from error

    def close(self) -> None:
        """Close the connection."""
        self._writer.close()


class _Worker:
    """A worker process. It responds to an origin with a spec, and to None with None."""

    def __init__(self, process: asyncio.subprocess.Process, channel: Channel) -> None:
        self._process, self._channel = process, channel

    @classmethod
    async def start(cls) -> "_Worker":
        ours, theirs = socket.socketpair()
        with theirs:
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-P", "-m", f"{__package__}.cluster_worker"),
                stdin=theirs.fileno(),
                start_new_session=True,  # Ctrl-C is for the parent, which then closes the pool
            )
        return cls(process, Channel(*await asyncio.open_connection(sock=ours)))

    async def request(self, message: object, timeout_s: float) -> Any:
        """Return the worker's response, or else dismiss it. Raises ClusterError."""
        self._channel.send(message)
        with ExitStack() as on_failure:
            on_failure.callback(self.dismiss)
            try:
                async with asyncio.timeout(timeout_s):
                    response = await self._channel.receive()
            except EOFError:
                response = ClusterError("the cluster's process exited unexpectedly")
            except TimeoutError:
                response = ClusterError(f"the cluster's process did not respond in {timeout_s:g} s")
            if isinstance(response, ClusterError):
                raise response
            on_failure.pop_all()
        return response

    def dismiss(self) -> None:
        self._channel.close()

    async def wait(self) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(self._process.wait(), STOP_S)
        if self._process.returncode is None:
            self._process.kill()
            await self._process.wait()


class ClusterPool:
    """An async context manager that has one worker process for each cluster in use."""

    def __init__(self) -> None:
        self._workers: list[_Worker] = []
        self._idle: list[_Worker] = []

    @asynccontextmanager
    async def fresh(self, origin: "Snapshot | ClusterSpec" = EMPTY) -> AsyncIterator[ClusterSpec]:
        """Run a copy of a snapshot, or an empty cluster with the settings of a spec, for a block.

        Yields its spec once it has settled. Stop all clients before the block ends: the cluster may
        be rewound for the next one. Raises ClusterError if it cannot start, and at the end of the
        block if it has crashed.
        """
        if not self._idle:
            self._workers.append(started := await _Worker.start())
            self._idle.append(started)
        worker = self._idle.pop()
        spec = await worker.request(origin, START_S)
        try:
            yield spec
        finally:
            await worker.request(None, STOP_S)
            self._idle.append(worker)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        for worker in self._workers:
            worker.dismiss()
        for worker in self._workers:
            await worker.wait()
