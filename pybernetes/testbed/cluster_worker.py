"""The worker process of `clusters.ClusterPool`. Its standard input is a socket to the pool."""

import asyncio
import gc
import os
import socket
from contextlib import suppress
from pathlib import Path
from tempfile import mkdtemp

import uvloop

from pybernetes.cluster.spec import ClusterError
from pybernetes.component.run import GC_THRESHOLDS
from pybernetes.services.nodeagent.images.folders import remove
from pybernetes.services.nodeagent.node import private_dirs
from pybernetes.transport.log import NullOutput, write_to

from .clusters import Channel
from .host import Host


async def _host_clusters(pool: Channel, host: Host) -> None:
    """Raises ClusterError if a cluster crashes, and EOFError when the pool is gone."""
    previous = None
    while True:
        running = await host.acquire(await pool.receive())
        try:
            pool.send(running.spec)
            if previous is None:
                gc.freeze()  # mostly modules and their caches
            elif running.spec != previous:
                gc.collect()
            previous = running.spec
            await pool.receive()
        finally:
            await host.release(running)
        pool.send(None)


async def _serve(directory: Path) -> None:
    write_to(NullOutput())
    pool = Channel(*await asyncio.open_connection(sock=socket.socket(fileno=os.dup(0))))
    host = Host(directory)
    try:
        with suppress(EOFError):
            await _host_clusters(pool, host)
        await host.close()
    except ClusterError as error:
        pool.send(ClusterError(str(error).partition("; its log: ")[0]))  # that file is removed


def main() -> None:
    """Serve the pool, and leave no files."""
    gc.set_threshold(*GC_THRESHOLDS)
    directory = Path(mkdtemp(prefix="pybernetes-cluster-"))
    try:
        uvloop.run(_serve(directory))
    finally:
        remove(directory)
        with suppress(OSError):  # then nothing could be registered either
            private_dirs.prune()


if __name__ == "__main__":
    main()
