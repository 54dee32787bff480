"""The program that hosts test clusters for a `clusters.ClusterPool`, in other processes.

Standard input is a socket to the pool. Normally this program is a fork server: it imports all
services once, and forks a worker for each socket that the pool passes to it. With the argument
`worker` it is a single worker itself. A worker runs one in-process cluster after another.
"""

import asyncio
import gc
import os
import signal
import socket
import sys
from contextlib import closing, suppress
from functools import partial
from importlib import import_module
from pathlib import Path

import uvloop

from pybernetes.cluster import abandoned, forks, preload, programs, watcher
from pybernetes.cluster.errors import ClusterError, without_log_path
from pybernetes.component.run import DESCRIPTORS, GC_THRESHOLDS
from pybernetes.engine.host.container_files import remove
from pybernetes.linux import temporary
from pybernetes.linux.descriptors import raise_descriptor_limit
from pybernetes.logs import NullOutput, write_to
from pybernetes.services.nodeagent.host import private_dirs
from pybernetes.transport.event_loop import EventLoop

from .clusters import FORK, KILL, WORKER, Channel, cause_of
from .host import Host

IMPORTED_LATE = ("cluster.pki.issuer", "formats.yaml_events", "services.nodeagent.pods.simulator")
"""Lazily imported modules that are loaded before forking, since every worker needs them."""


async def _host_clusters(pool: Channel, host: Host) -> None:
    """Provide a cluster for each request of the pool, one at a time, without end.

    A round has four messages: the pool says what to start from, and gets the running cluster's
    spec; later it says that it has finished, and gets None once the cluster is released.
    Raises ClusterError if a cluster crashes, and EOFError when the pool is gone.
    """
    previous = None
    while True:
        origin = await pool.receive()
        running = await host.acquire(origin)
        try:
            pool.send(running.spec)
            if previous not in (None, running.spec):  # the previous cluster was not reused
                gc.collect()
            previous = running.spec
            await pool.receive()  # the pool has finished with the cluster
        finally:
            await host.release(running)
        pool.send(None)


async def _serve(descriptor: int, directory: Path) -> int:
    """Be a worker for the pool at the other end of a socket; return the exit code."""
    write_to(NullOutput())
    os.set_inheritable(descriptor, False)
    pool = Channel(*await asyncio.open_connection(sock=socket.socket(fileno=descriptor)))
    host = Host(directory, fake_node_flags=("--skip-probe-delays",))
    try:
        with suppress(EOFError):
            await _host_clusters(pool, host)
        await host.close()
    except Exception as error:
        # The log file that the message may name is removed with the cluster's directory.
        cause = without_log_path(cause_of(error))
        pool.send(ClusterError(cause))
        return 1
    return 0


def _run_worker(descriptor: int, directory: Path) -> int:
    return uvloop.run(_serve(descriptor, directory), loop_factory=EventLoop)


def main() -> None:
    """Fork a worker for each socket that the pool sends; at the end, remove the workers' files."""
    raise_descriptor_limit(DESCRIPTORS)
    gc.set_threshold(*GC_THRESHOLDS)
    preload.load(programs.MODULES)
    for name in IMPORTED_LATE:
        import_module(f"pybernetes.{name}")
    gc.freeze()  # so that collections in the workers do not copy the shared pages
    directory = temporary.create(prefix="pybernetes-clusters-").resolve()
    workers: list[int] = []
    has_real_pods = True
    try:
        if WORKER in sys.argv:
            sys.exit(_run_worker(os.dup(sys.stdin.fileno()), directory))
        with socket.socket(fileno=sys.stdin.fileno()) as pool:
            while True:
                command, descriptors, _, _ = socket.recv_fds(pool, bufsize=1, maxfds=1)
                if command != FORK:  # KILL, or the pool has closed the socket
                    break
                (descriptor,) = descriptors
                work = partial(_run_worker, descriptor, directory / str(len(workers)))
                try:
                    workers.append(forks.fork(work))
                except OSError as error:  # the pool sees that the socket closes
                    sys.stderr.write(f"pybernetes: cannot fork: {error.strerror}\n")
                os.close(descriptor)
        if command == KILL:
            has_real_pods = False
            for pid in workers:
                os.kill(pid, signal.SIGKILL)
    finally:
        exit_codes = [forks.wait(pid) for pid in workers]
        if has_real_pods and any(exit_codes):  # a worker that was killed has left its pods
            abandoned.remove_clusters(directory)
        remove(directory)
        # Unregister the nodes' private directories, which are gone. If the registry cannot be
        # accessed, nothing was registered in it either.
        with suppress(OSError):
            private_dirs.prune()


if __name__ == "__main__":
    with closing(watcher.Watcher()):
        main()
