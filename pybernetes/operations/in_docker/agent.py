"""The main process of the container of `up --in-docker`.

It serves the `tunnel`, through which the host reaches the container's loopback ports and learns
which are listening. On SIGTERM it stops the cluster.
"""

import asyncio
import hmac
import json
import os
import re
import signal
import time
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from functools import lru_cache
from pathlib import Path

from pybernetes.cluster import data_dirs, run_dir
from pybernetes.cluster.settings import LOOPBACK
from pybernetes.linux import mounting
from pybernetes.linux.descriptors import raise_descriptor_limit

from . import tunnel

POLL_S = 0.25
"""The polling interval: the kernel has no event for a new listener."""
RESCAN_S = 3
"""The full rescan interval, since one socket may replace another between two polls."""
GREETING_TIMEOUT_S = 10
STOP_TIMEOUT_S = 50
"""The stop timeout; shorter than Docker's, after which the container is killed."""
STATE_LISTEN = "0A"
"""The state of a listening socket in /proc/net/tcp."""
REACHED_FROM_LOOPBACK = ("0100007F", "0" * 8, "0" * 32)
"""127.0.0.1, 0.0.0.0 and :: in /proc/net."""


def listening_ports(table: Iterable[str]) -> Iterator[int]:
    """Yield the ports in the rows of /proc/net/tcp or tcp6 that accept connections to 127.0.0.1."""
    for row in table:
        _, local, _, state, *_ = row.split()
        if state != STATE_LISTEN:  # listeners come first
            return
        address, port = local.split(":")
        if address in REACHED_FROM_LOOPBACK:
            yield int(port, 16)


def _socket_counts() -> tuple[str, ...]:
    """Return the numbers of TCP sockets in this network namespace."""
    text = "".join(file.read_text() for file in Path("/proc/net").glob("sockstat*"))
    return tuple(re.findall(r"TCP6?: inuse (\d+)", text))


@lru_cache(maxsize=1)
def _scan_ports(_cache_key: object) -> list[int]:
    """Return the listening ports. A scan takes 10 ms, so it is repeated only for a new key."""
    ports: set[int] = set()
    for name in ("tcp", "tcp6"):
        with suppress(FileNotFoundError), open(f"/proc/net/{name}") as table:  # IPv6 may be off
            next(table)  # skip the header
            ports.update(listening_ports(table))
    return sorted(ports - {tunnel.PORT})


def _report(data_dir: Path) -> bytes:
    """Return a line of JSON with the listening ports, and the files that the host copies."""
    # Scan again when the number of sockets changes, and every RESCAN_S.
    cache_key = (_socket_counts(), time.monotonic() // RESCAN_S)
    ports = _scan_ports(cache_key)
    files = {}
    for name in tunnel.FILES:
        with suppress(FileNotFoundError):
            files[name] = (data_dir / name).read_text()
    return json.dumps({"ports": ports, "files": files}).encode() + b"\n"


async def _serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Serve one connection, whose first line is `TOKEN PORT`.

    It is relayed to that loopback port. `tunnel.REPORTS` instead gets a `_report` whenever that
    changes.
    """
    # Closing the connection is the only error report to the client.
    with closing(writer), suppress(OSError, ValueError):
        async with asyncio.timeout(GREETING_TIMEOUT_S):
            token, port = (await reader.readline()).split()
        if not hmac.compare_digest(token, os.environ[tunnel.TOKEN_VARIABLE].encode()):
            return
        if int(port) != tunnel.REPORTS:
            await tunnel.join((reader, writer), await asyncio.open_connection(LOOPBACK, int(port)))
            return
        last_report = b""
        while not reader.at_eof():
            report = _report(data_dirs.home())
            if report != last_report:
                writer.write(report)
                last_report = report
            await writer.drain()
            await asyncio.sleep(POLL_S)


async def _main() -> None:
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    await asyncio.start_server(_serve, "0.0.0.0", tunnel.PORT, backlog=tunnel.BACKLOG)
    await stopping.wait()
    if supervisor_pid := run_dir.supervisor_pid(data_dirs.home() / "run"):
        await asyncio.to_thread(run_dir.end, [supervisor_pid], STOP_TIMEOUT_S)


if __name__ == "__main__":
    raise_descriptor_limit(tunnel.DESCRIPTORS)
    # Docker's mounts are private, and `mountPropagation` needs shared ones.
    mounting.change("/", mounting.MS.REC | mounting.MS.SHARED)
    asyncio.run(_main())
