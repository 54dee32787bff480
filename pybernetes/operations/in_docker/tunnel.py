"""The protocol between the forwarder on the host and the agent in the container.

Docker publishes ports only when it creates a container, but Services and pods open theirs at any
time. So the container publishes one port. A client sends `TOKEN PORT` and a newline to it, and is
connected to that port of the container's loopback. For the port REPORTS it gets a line of JSON
whenever the listening ports or FILES change.
"""

import asyncio
from contextlib import closing

from pybernetes.transport.pipes import StreamPipe, relay

PORT = 9_443
"""The tunnel port; below the range that clusters allocate from."""
REPORTS = 0
TOKEN_VARIABLE = "PYBERNETES_TUNNEL_TOKEN"
TOKEN_BYTES = 24
FILES = ("cluster.json", "pki/ca.crt", "pki/admin.crt", "pki/admin.key", "pki/rotation.json")
"""The files of the data directory that the host needs to write a kubeconfig."""
BACKLOG = 1024
DESCRIPTORS = 10_240
"""The highest file descriptor limit that all macOS versions allow.

The default is 256, and a connection needs two.
"""

Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def join(one: Stream, other: Stream) -> None:
    """Copy in both directions until both have ended or one fails; then close the streams."""
    with closing(one[1]), closing(other[1]):
        if not await relay(StreamPipe(*one), StreamPipe(*other), lambda to: to.writer.write_eof()):
            one[1].transport.abort()
            other[1].transport.abort()
