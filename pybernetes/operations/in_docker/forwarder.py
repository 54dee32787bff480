"""The host's process for `up --in-docker`: forwards the container's ports and copies credentials.

The forwarder holds the data directory's lock, which marks the cluster as running, and exits when
the container stops. If the lock file is deleted, the forwarder stops the container, as a supervisor
would kill its cluster. Its arguments are `DATA_DIR TUNNEL_PORT`.
"""

import asyncio
import json
import os
import socket
import sys
import time
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path

from pybernetes.cluster import data_dirs, kubeconfig, run_dir
from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.linux.descriptors import raise_descriptor_limit
from pybernetes.linux.files import replace_file

from . import container, ports, tunnel

REPORT_BYTES_MAX = 4 << 20
FIRST_REPORT_TIMEOUT_S = 60
CONNECT_RETRY_S = 0.2
CONNECT_TIMEOUT_S = 30
"""An engine in a VM, such as colima, opens a published port seconds after the container starts."""
LOCK_CHECK_INTERVAL_S = 1.0


class Forwarder:
    """Opens listeners and copies files according to the agent's reports."""

    def __init__(self, directory: Path, tunnel_port: int, token: str) -> None:
        self._directory = directory
        self._container = container.of(directory)
        self._tunnel_port = tunnel_port
        self._token = token
        self._files: dict[str, str] = {}
        self._spec: ClusterSpec | None = None
        self._servers: dict[int, asyncio.Server] = {}
        self._host_ports: dict[int, int] = {}
        """Host ports by container port.

        Entries stay, so that a restarted service gets the same port.
        """

    async def run(self) -> None:
        """Run until the container stops. Closing standard output signals readiness to `up`."""
        (reader, writer), report_line = await self.first_report()
        with closing(writer):
            await self._apply_report(report_line)
            print("ready", flush=True)
            # This closes the pipe that `up` reads, and sends any later output to stderr.
            os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
            async with asyncio.TaskGroup() as tasks:
                guard = tasks.create_task(self._stop_container_if_lock_is_deleted())
                await self._apply_reports(reader)
                guard.cancel()

    async def _apply_reports(self, reader: asyncio.StreamReader) -> None:
        async for line in reader:
            try:
                await self._apply_report(line)
            except (OSError, ClusterError) as error:  # on a full disk, ports keep working
                print(error, file=sys.stderr)

    async def _stop_container_if_lock_is_deleted(self) -> None:
        """Stop the container once no command can find it through files any more.

        Its volume stays: the data directory may have been moved to another file system.
        """
        while not run_dir.is_lock_deleted():  # noqa: ASYNC110 (macOS has no inotify)
            await asyncio.sleep(LOCK_CHECK_INTERVAL_S)
        await asyncio.to_thread(self._container.stop)

    async def first_report(self) -> tuple[tunnel.Stream, bytes]:
        """Wait until the agent is reachable; return its stream and first report. Raises OSError."""
        deadline_s = time.monotonic() + CONNECT_TIMEOUT_S
        while True:
            try:
                with ExitStack() as on_failure:
                    reader, writer = await self._open_tunnel(tunnel.REPORTS)
                    on_failure.callback(writer.close)
                    async with asyncio.timeout(FIRST_REPORT_TIMEOUT_S):
                        report_line = await reader.readline()
                    if not report_line:  # Docker's proxy accepts before it can reach the container
                        raise ConnectionError("the container has closed the connection")
                    on_failure.pop_all()
                    return (reader, writer), report_line
            except ConnectionError:
                if time.monotonic() >= deadline_s:
                    raise
            await asyncio.sleep(CONNECT_RETRY_S)

    async def _open_tunnel(self, port: int) -> tunnel.Stream:
        """Open a tunnel to a port in the container."""
        reader, writer = await asyncio.open_connection(
            LOOPBACK, self._tunnel_port, limit=REPORT_BYTES_MAX
        )
        writer.write(f"{self._token} {port}\n".encode())
        return reader, writer

    async def _forward(
        self, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        with closing(writer), suppress(OSError):  # the container is stopping
            # asyncio sets TCP_NODELAY itself only on sockets created with IPPROTO_TCP.
            writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await tunnel.join((reader, writer), await self._open_tunnel(port))

    async def _apply_report(self, line: bytes) -> None:
        """Copy the reported files if they have changed, and listen on the reported ports."""
        if run_dir.is_lock_deleted():
            return  # the files must not come back
        report = json.loads(line)
        if report["files"] != self._files:
            self._copy_files(report["files"])
        # The API and Ingress ports stay open even while nothing in the container listens on them.
        desired_ports = [*ports.reserved_ports(self._spec), *report["ports"]]
        for port in self._servers.keys() - desired_ports:
            self._servers.pop(port).close()
        for port in desired_ports:
            if port not in self._servers:
                listener = ports.listen(port, previous=self._host_ports.get(port, port))
                self._host_ports[port] = listener.getsockname()[1]
                self._servers[port] = await asyncio.start_server(
                    partial(self._forward, port), sock=listener, backlog=tunnel.BACKLOG
                )
        ports.save(self._directory, {port: self._host_ports[port] for port in self._servers})

    def _copy_files(self, files: dict[str, str]) -> None:
        """Write the container's files to the host's data directory, and update the kubeconfig."""
        # The cluster's spec, cluster.json, is copied to the subdirectory MIRROR, from which
        # `mirrored` loads it.
        old_spec = data_dirs.mirrored(self._directory)
        for name in tunnel.FILES:
            path = self._directory / (
                f"{data_dirs.MIRROR}/{name}" if name == "cluster.json" else name
            )
            path.parent.mkdir(exist_ok=True, mode=0o700)
            if name in files:
                replace_file(path, files[name].encode())
            else:
                path.unlink(missing_ok=True)
        spec = data_dirs.mirrored(self._directory)
        self._spec = spec
        if spec is not None:
            has_same_endpoint = (
                old_spec is not None
                and old_spec.api_port == spec.api_port
                and old_spec.context == spec.context
            )
            if has_same_endpoint:
                kubeconfig.renew(spec)
            else:
                kubeconfig.write(spec)
        self._files = files


if __name__ == "__main__":
    raise_descriptor_limit(tunnel.DESCRIPTORS)
    try:
        run_dir.lock(Path(sys.argv[1], "run"))
        token = os.environ[tunnel.TOKEN_VARIABLE]
        asyncio.run(Forwarder(Path(sys.argv[1]), int(sys.argv[2]), token).run())
    except* (OSError, ClusterError) as errors:
        sys.exit(str(errors.exceptions[0]) or "no response")
