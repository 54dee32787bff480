"""A pool of fresh test clusters, each in a process of its own, so that they use several cores.

    async with ClusterPool() as pool:
        async with pool.fresh(replace(EMPTY, simulated_nodes=3)) as spec:
            ...  # install the CRDs through spec.kubeconfig
            await (await pool.components(spec)).settle()
            installed = await snapshot.take(spec)
        async with pool.fresh(installed) as spec:
            ...

The pool has a fork server, which imports the services once and forks a worker for each socket that
it is sent. A worker hosts one in-process cluster after another, and exchanges pickles with the
pool. On macOS, where forks are not safe, each worker starts afresh.

When the sockets close, as they do when the pool's process is killed, the workers stop their
clusters and the fork server removes their files. Fake pods run no processes, so if the pool has had
only those, it has its workers killed rather than waiting for an orderly stop.

Fake pods skip the delays of their probes here, so they are Ready once the cluster has settled.
"""

import asyncio
import os
import pickle
import signal
import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

import grpc

from pybernetes import own_process
from pybernetes.client.settle import Components, NotSettledError
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.linux import IS_LINUX
from pybernetes.machinery.errors import Timeout, Unavailable

from .settling import components_of

if TYPE_CHECKING:
    from .snapshot import Snapshot

EMPTY = ClusterSpec(Path(), runtime="fake", images="never")
"""The default settings of an empty cluster; change them with `dataclasses.replace`."""

START_S = 120.0
STOP_S = 60.0
LENGTH_BYTES = 4
WORKER = "worker"
"""With this argument, the program `cluster_worker` is a single worker, not a fork server."""
FORK = b"f"
"""Asks the fork server for a worker that serves the attached socket."""
KILL = b"k"
"""Asks the fork server to kill all workers, and to exit."""


def cause_of(error: BaseException) -> str:
    """Return what went wrong, for an error of any type."""
    if isinstance(error, BaseExceptionGroup):
        return cause_of(error.exceptions[0])
    if isinstance(error, Timeout | Unavailable):
        return f"the API server does not respond: {error}"
    if isinstance(error, grpc.aio.AioRpcError):
        return f"the store does not respond: {error.details()}"
    if isinstance(error, ClusterError | NotSettledError):
        return str(error)
    return f"{type(error).__name__}: {error}".removesuffix(": ")


class Channel:
    """One end of the connection between the pool and a worker, which carries pickles.

    The pool sends a snapshot or settings, and the worker responds with the spec of a cluster that
    has started from them. When the pool has finished with that cluster, it sends None, and the
    worker confirms with None. In place of either response, the worker may send a ClusterError.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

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


async def _request(worker: Channel, message: object, timeout_s: float) -> Any:
    """Send a message, and return the response. On failure, close the channel and raise.

    The error is a ClusterError. A worker exits when its channel is closed.
    """
    worker.send(message)
    with ExitStack() as on_failure:
        on_failure.callback(worker.close)
        try:
            async with asyncio.timeout(timeout_s):
                response = await worker.receive()
        except EOFError:
            response = ClusterError("the cluster's process exited unexpectedly")
        except TimeoutError:
            response = ClusterError(f"the cluster's process did not respond in {timeout_s:g} s")
        if isinstance(response, ClusterError):
            raise response
        on_failure.pop_all()
    return response


class ClusterPool:
    """An async context manager that has one worker process for each cluster in use."""

    def __init__(self) -> None:
        self._processes: list[asyncio.subprocess.Process] = []
        self._workers: list[Channel] = []
        self._idle_workers: list[Channel] = []
        self._directories: dict[Channel, Path] = {}
        """The data directory of each worker's latest cluster."""
        self._components: dict[Path, tuple[Components, AsyncExitStack]] = {}
        """The connections to each cluster's components, and what closes them, by data directory."""
        self._has_real_pods = False

    async def __aenter__(self) -> Self:
        self._fork_server = await self._spawn() if IS_LINUX else None
        return self

    async def _spawn(self, *arguments: str) -> socket.socket:
        """Start the program `cluster_worker`, and return our end of its standard input."""
        ours, theirs = socket.socketpair()
        with theirs:
            process = await asyncio.create_subprocess_exec(
                *own_process.command(f"{__package__}.cluster_worker"),
                *arguments,
                stdin=theirs.fileno(),
                start_new_session=True,  # Ctrl-C is for the parent, which then closes the pool
            )
        self._processes.append(process)
        return ours

    async def __aexit__(self, *_: object) -> None:
        if self._fork_server is not None:
            with self._fork_server, suppress(ConnectionError):  # the server is gone
                if not self._has_real_pods:
                    self._fork_server.send(KILL)
        for worker in self._workers:
            worker.close()
        for _components, connections in self._components.values():
            await connections.aclose()
        deadline = asyncio.get_running_loop().time() + STOP_S
        for process in self._processes:
            try:
                async with asyncio.timeout_at(deadline):
                    await process.wait()
            except TimeoutError:
                os.killpg(process.pid, signal.SIGKILL)
                await process.wait()

    @asynccontextmanager
    async def fresh(self, origin: "Snapshot | ClusterSpec" = EMPTY) -> AsyncIterator[ClusterSpec]:
        """Run a copy of a snapshot, or an empty cluster with the settings of a spec, for a block.

        Yields its spec once it has settled. Stop all clients before the block ends: the cluster may
        be rewound for the next one. Raises ClusterError if it cannot start, and at the end of the
        block if it has crashed.
        """
        settings = origin if isinstance(origin, ClusterSpec) else origin.spec
        self._has_real_pods |= settings.runtime != "fake"
        worker = self._idle_workers.pop() if self._idle_workers else await self._new_worker()
        spec = await _request(worker, origin, START_S)
        try:
            # The worker has either rewound its last cluster, which keeps its data directory, or
            # started another. In the second case, close our connections to the last one.
            old_directory = self._directories.get(worker)
            self._directories[worker] = spec.data_dir
            was_rewound = old_directory == spec.data_dir
            if not was_rewound and old_directory in self._components:
                _, connections = self._components.pop(old_directory)
                await connections.aclose()
            yield spec
        finally:
            task = asyncio.current_task()
            if task and task.cancelling():
                worker.close()  # it may be too slow to respond
            else:
                await _request(worker, None, STOP_S)
                self._idle_workers.append(worker)

    async def components(self, spec: ClusterSpec) -> Components:
        """Return connections to the components of a cluster in use, to wait until it settles.

        They stay open when the cluster is rewound for its next use.
        """
        if spec.data_dir not in self._components:
            connections = AsyncExitStack()
            self._components[spec.data_dir] = await components_of(spec, connections), connections
        components, _ = self._components[spec.data_dir]
        return components

    async def _new_worker(self) -> Channel:
        if self._fork_server is None:
            ours = await self._spawn(WORKER)
        else:
            ours, theirs = socket.socketpair()
            # If the fork server is gone, the first request to this worker fails and reports that.
            with theirs, suppress(ConnectionError):
                socket.send_fds(self._fork_server, [FORK], [theirs.fileno()])
        reader, writer = await asyncio.open_connection(sock=ours)
        worker = Channel(reader, writer)
        self._workers.append(worker)
        return worker
