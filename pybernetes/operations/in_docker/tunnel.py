"""The protocol between the forwarder on the host and the agent in the container.

Docker publishes ports only when it creates a container, but Services and pods open theirs at any
time. So the container publishes one port. A client sends `TOKEN PORT` and a newline to it, with a
secret token, and is connected to that port of the container's loopback. A client that asks for port
0 (REPORTS) instead gets a line of JSON whenever the listening ports or FILES change:

    {"ports": [listening ports], "files": {name: content}}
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


async def join(client: Stream, server: Stream) -> None:
    """Copy in both directions until both have ended or one fails; then close the streams."""
    _, client_writer = client
    _, server_writer = server
    with closing(client_writer), closing(server_writer):
        has_ended_cleanly = await relay(
            StreamPipe(*client),
            StreamPipe(*server),
            half_close=lambda pipe: pipe.writer.write_eof(),
        )
        if not has_ended_cleanly:
            client_writer.transport.abort()
            server_writer.transport.abort()
