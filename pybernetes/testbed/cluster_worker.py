"""The worker process of `clusters.ClusterPool`. Its standard input is a socket to the pool."""

import asyncio
import gc
import os
import socket
from contextlib import suppress
from itertools import count
from pathlib import Path
from tempfile import mkdtemp

import uvloop

from pybernetes.cluster.spec import ClusterError
from pybernetes.component.run import GC_THRESHOLDS
from pybernetes.services.nodeagent.images.folders import remove
from pybernetes.services.nodeagent.node import private_dirs
from pybernetes.transport.log import NullOutput, write_to

from . import snapshot
from .clusters import Channel


async def _serve(directory: Path) -> None:
    """Host clusters until one crashes. Raises EOFError when the pool is gone."""
    write_to(NullOutput())
    pool = Channel(*await asyncio.open_connection(sock=socket.socket(fileno=os.dup(0))))
    for number in count(1):
        origin, data_dir = await pool.receive(), directory / f"cluster-{number}"
        try:
            async with snapshot.running(origin, data_dir, directory / "keys") as spec:
                pool.send(spec)
                await pool.receive()
        except ClusterError as error:
            pool.send(ClusterError(str(error).partition("; its log: ")[0]))  # that is removed
            return
        remove(data_dir)
        pool.send(None)
        gc.collect()
        if number == 1:
            gc.freeze()  # what is left is modules and their caches


def main() -> None:
    """Serve the pool, and leave no files."""
    gc.set_threshold(*GC_THRESHOLDS)
    directory = Path(mkdtemp(prefix="pybernetes-cluster-"))
    try:
        with suppress(EOFError):
            uvloop.run(_serve(directory))
    finally:
        remove(directory)
        with suppress(OSError):  # then nothing could be registered either
            private_dirs.prune()


if __name__ == "__main__":
    main()
