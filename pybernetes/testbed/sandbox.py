"""Gives an operator under test a pod's files and its own ports, with Linux namespaces.

Each process of the operator is started by the script isolated_reaper.py (the "reaper"), which gives
it new mount and network namespaces. That network has only a loopback interface. To get in and out,
the reaper creates sockets there, and passes them to this process over a Unix socket (the channel):

- Outwards: at its start, it sends one listener for each port of the API server. Their connections
  are relayed to the fault proxy.
- Inwards: for each byte that it receives, it sends an unconnected socket, with which this process
  connects to one of the operator's ports, such as that of a webhook.
"""

import asyncio
import base64
import os
import socket
import subprocess
import sys
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, partial
from pathlib import Path
from typing import Any

from pybernetes.cluster.settings import LOOPBACK
from pybernetes.component import yaml_text
from pybernetes.linux.temporary import temporary_directory
from pybernetes.services.nodeagent.runtime.localhost import connect_or_close
from pybernetes.transport.pipes import SocketPipe, relay

from .process import PYTHON, START_S, Reaper

SERVICE_ACCOUNT_DIR = "/var/run/secrets/kubernetes.io/serviceaccount"
HOSTS_FILE = "/etc/hosts"
API_PORT = 443
API_HOST = "kubernetes.default.svc"
"""Some clients, such as kopf's, use this name and not $KUBERNETES_SERVICE_HOST."""
SCRIPT = str(Path(__file__).with_name("isolated_reaper.py"))

Connect = Callable[[], Awaitable[socket.socket]]


def host_path(directory: Path, path: str) -> Path:
    """Return the host path of the file that the operator sees at `path`.

    `directory` is the sandbox's directory.
    """
    return directory / "files" / os.path.realpath(os.path.join("/", path)).lstrip("/")


@cache
def can_isolate() -> bool:
    """Return whether the host allows network and mount namespaces."""
    if sys.platform != "linux":
        return False
    ours, theirs = socket.socketpair()
    with ours, theirs, temporary_directory() as directory:
        host_path(directory, SERVICE_ACCOUNT_DIR).mkdir(parents=True)
        # Port "0" requests a network namespace. Without a command, the script only sets up and
        # exits.
        command = (*PYTHON, SCRIPT, directory, str(theirs.fileno()), "0")
        trial = subprocess.run(
            command, pass_fds=[theirs.fileno()], capture_output=True, timeout=START_S, check=False
        )
    return trial.returncode == 0


class Sandbox:
    """Where the processes of one operator run, one after the other. The caller calls `aclose`."""

    def __init__(
        self, directory: Path, kubeconfig: Path, ports: Collection[int], *, host_network: bool
    ) -> None:
        """Prepare a sandbox in `directory`.

        `kubeconfig` points at the fault proxy. `ports` are the ports that the operator listens on.
        Inside the sandbox, the API server is reachable on port 443 and on the proxy's port, unless
        the operator uses that port itself.
        """
        self._directory = directory
        self._kubeconfig = kubeconfig
        self._host_network = host_network
        self._proxy_port = self._write_account_files()
        self._api_ports = {self._proxy_port, API_PORT}.difference(ports)
        self.variables = {
            "KUBERNETES_SERVICE_HOST": LOOPBACK,
            "KUBERNETES_SERVICE_PORT": str(self._proxy_port),
        }
        if not host_network:
            hosts = host_path(directory, HOSTS_FILE)
            hosts.parent.mkdir(parents=True, exist_ok=True)
            hosts.write_text(f"{LOOPBACK} localhost {socket.gethostname()} {API_HOST}\n", "utf-8")
        self._channel: socket.socket | None = None
        self._channel_lock = asyncio.Lock()
        self._proxy_relay: asyncio.Task[None] | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    def _write_account_files(self) -> int:
        """Write the ServiceAccount's files with the current token; return the proxy's port."""
        tree: Any = yaml_text.read(self._kubeconfig, strict=False)
        cluster = tree["clusters"][0]["cluster"]
        account = host_path(self._directory, SERVICE_ACCOUNT_DIR)
        account.mkdir(parents=True, exist_ok=True)
        (account / "ca.crt").write_bytes(base64.b64decode(cluster["certificate-authority-data"]))
        (account / "token").write_text(tree["users"][0]["user"]["token"], "utf-8")
        (account / "namespace").write_text(tree["contexts"][0]["context"]["namespace"], "utf-8")
        return int(cluster["server"].rpartition(":")[2])

    @contextmanager
    def reaper(self) -> Iterator[Reaper]:
        """Yield the script and the arguments with which the next process enters the sandbox."""
        self._write_account_files()
        if self._proxy_relay is not None:
            self._proxy_relay.cancel()
        ours, theirs = socket.socketpair()
        ours.setblocking(False)
        self._proxy_relay = self._spawn(self._relay_to_proxy(ours), ours)
        with theirs:
            ports = "" if self._host_network else ",".join(map(str, self._api_ports))
            arguments = (SCRIPT, str(self._directory), str(theirs.fileno()), ports)
            yield Reaper(arguments, (theirs.fileno(),))

    def publish(self, port: int) -> int:
        """Return the port of the host that leads to a port of the operator."""
        if self._host_network:
            return port
        listener = socket.create_server((LOOPBACK, 0))
        self._spawn(self._forward(listener, partial(self._connect, port)), listener)
        return int(listener.getsockname()[1])

    async def is_listening(self, port: int) -> bool:
        """Return whether the operator accepts a TCP connection."""
        with suppress(OSError), await self._connect(port):
            return True
        return False

    async def aclose(self) -> None:
        """Close all listeners and connections."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    def _spawn(self, work: Coroutine[Any, Any, None], owned: socket.socket) -> asyncio.Task[None]:
        """Run a task until `aclose`, and close the socket `owned` when it ends."""
        # Not in a TaskGroup, which would have to be left by the task that entered it.
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda _: owned.close())
        return task

    async def _relay_to_proxy(self, channel: socket.socket) -> None:
        """Receive the listeners of a new network, and relay their connections to the proxy."""
        # The reaper sends no listeners if it uses the host's network or has failed. The wait then
        # ends with a ConnectionError when the channel closes.
        with suppress(ConnectionError), ExitStack() as stack:
            listeners = [
                stack.enter_context(await _receive_socket(channel)) for _ in self._api_ports
            ]
            self._channel = channel
            to_proxy = partial(_connect_on_host, self._proxy_port)
            async with asyncio.TaskGroup() as tasks:
                for listener in listeners:
                    tasks.create_task(self._forward(listener, to_proxy))

    async def _connect(self, port: int) -> socket.socket:
        """Connect to a port of the operator, with a socket from its network."""
        if self._host_network:
            return await _connect_on_host(port)
        async with self._channel_lock:
            if self._channel is None:
                raise ConnectionRefusedError
            self._channel.send(b".")  # ask the reaper for a socket
            sock = await _receive_socket(self._channel)
        return await connect_or_close(sock, LOOPBACK, port)

    async def _forward(self, listener: socket.socket, connect: Connect) -> None:
        listener.setblocking(False)
        while True:
            client, _ = await asyncio.get_running_loop().sock_accept(listener)
            self._spawn(_relay(client, connect), client)


async def _connect_on_host(port: int) -> socket.socket:
    return await connect_or_close(socket.socket(), LOOPBACK, port)


async def _relay(client: socket.socket, connect: Connect) -> None:
    with suppress(OSError), await connect() as server:  # the client reports a closed connection
        for sock in (client, server):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await relay(SocketPipe(client), SocketPipe(server), SocketPipe.write_eof)


async def _receive_socket(channel: socket.socket) -> socket.socket:
    """Return the next socket that a reaper sends. Raises ConnectionError if it has ended."""
    loop = asyncio.get_running_loop()
    is_readable = asyncio.Event()
    descriptor = channel.fileno()
    loop.add_reader(descriptor, is_readable.set)
    try:
        await is_readable.wait()
    finally:
        loop.remove_reader(descriptor)
    _, descriptors, _, _ = socket.recv_fds(channel, bufsize=1, maxfds=1)
    if not descriptors:
        raise ConnectionResetError
    os.set_inheritable(descriptors[0], False)
    return socket.socket(fileno=descriptors[0])
