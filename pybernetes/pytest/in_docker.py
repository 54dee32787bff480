"""Lets a test wait until a cluster in Docker has no pending work, and reach its Services.

The host reaches only the API server of such a cluster. So `settle` and `forwarding` run this module
as a program inside the container, with `docker exec`.
"""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Thread

CHUNK_BYTES = 64 << 10
POLL_S = 0.05
"""The interval at which a listener checks whether it has been closed."""


def _command(container: str, *arguments: str) -> list[str]:
    return ["docker", "exec", "--interactive", container, "python3", "-m", __name__, *arguments]


def settle(container: str, timeout_s: float) -> None:
    """Block until no work is pending. Raises AssertionError."""
    command = _command(container, "settle", str(timeout_s))
    result = subprocess.run(command, input="", capture_output=True, errors="replace", check=False)
    if result.returncode != 0:
        raise AssertionError(result.stderr.strip())


@contextmanager
def forwarding(container: str, host: str, port: int) -> Iterator[str]:
    """Yield a `host:port` on this machine that leads to an address in the container."""
    command = _command(container, "relay", host, str(port))

    class Handler(BaseRequestHandler):
        def handle(self) -> None:
            subprocess.run(command, stdin=self.request, stdout=self.request, check=False)

    class Server(ThreadingTCPServer):
        daemon_threads = True
        request_queue_size = socket.SOMAXCONN

    with Server(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=(POLL_S,), daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


def _relay(host: str, port: int) -> None:
    """In the container: connect standard input and output to a TCP address."""
    connection = socket.create_connection((host, port))

    def send() -> None:
        while data := os.read(0, CHUNK_BYTES):
            connection.sendall(data)
        connection.shutdown(socket.SHUT_WR)

    Thread(target=send, daemon=True).start()
    while data := connection.recv(CHUNK_BYTES):
        sys.stdout.buffer.write(data)
        sys.stdout.buffer.flush()


async def _settle(timeout_s: float) -> None:
    """In the container: wait until its cluster has no pending work."""
    from pybernetes.cluster import data_dirs
    from pybernetes.cluster.spec import load

    from . import settling

    spec = load(data_dirs.home())
    assert spec is not None
    async with AsyncExitStack() as stack:
        await settling.settle(await settling.components_of(spec, stack), timeout_s)


if __name__ == "__main__":
    try:
        if sys.argv[1] == "relay":
            _relay(sys.argv[2], int(sys.argv[3]))
        else:
            import asyncio  # not for a relay, which starts with each connection

            asyncio.run(_settle(float(sys.argv[2])))
    except (AssertionError, OSError) as error:
        sys.exit(str(error))
