"""A container runtime under test, with node agents that restart on top of it."""

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SystemIds
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.pods.observed import Observed, Phase
from pybernetes.services.nodeagent.runtime.cri import runtime as cri
from pybernetes.services.nodeagent.runtime.cri.runtime import CriRuntime
from pybernetes.services.nodeagent.runtime.docker import runtime as docker
from pybernetes.services.nodeagent.runtime.docker.runtime import DockerRuntime
from pybernetes.services.nodeagent.runtime.fake import FakeRuntime, Program, World
from pybernetes.services.nodeagent.runtime.process import runtime as process
from pybernetes.services.nodeagent.runtime.process.runtime import ProcessRuntime
from pybernetes.services.nodeagent.runtime.protocol import (
    ContainerConfig,
    ContainerRuntime,
    LogLine,
    SandboxConfig,
)
from pybernetes.testing.ports import free_network

from . import local_containerd, one_node

_ids = SystemIds()

IMAGE = "python:3.14-slim"
WITHIN_S = 60.0
NETWORK = free_network()
LISTENER = """
import socket
server = socket.create_server(("127.0.0.1", 7000))
print("listening", flush=True)
while True:
    connection, _ = server.accept()
    connection.sendall(b"hello")
    connection.close()
"""
COUNTER = """
for number in range(10**9):
    print(number, flush=True)
"""
PROGRAMS = {
    "for-ever": (
        ["sh", "-c", "trap '' TERM; echo hello; exec sleep 1000"],
        Program(output=b"hello\n", exits_on_sigterm=False),
    ),
    "says": (["sh", "-c", "printf 'hello\\nbye'; exit 3"], Program(0.05, 3, b"hello\nbye")),
    "answers": (["sh", "-c", "while read line; do echo got $line; done"], Program()),
    "listens": (["python3", "-c", LISTENER], Program()),
    "counts": (["python3", "-c", COUNTER], Program()),
    "missing": (["/no/such/program"], Program(fails="no such program")),
}


class Bench:
    """A runtime under test, with a simulated node agent that can be restarted."""

    def __init__(
        self, kind: str, node: Config, make: Callable[[], ContainerRuntime], address: str
    ) -> None:
        self.kind = kind
        self.node = node
        self._make = make
        self.address = address
        self.uid = _ids.uid()
        self.changed = asyncio.Event()
        self.runtime = make()
        self._attempts = 0

    async def start(self) -> None:
        """Start the runtime, as a node agent does."""
        await self.runtime.start(lambda _uid: self.changed.set())

    async def wait_for_exit_event(self, act: Callable[[], Any]) -> None:
        """Run `act`, then wait until runtime events report that the pod has stopped running."""
        async with asyncio.timeout(WITHIN_S), asyncio.TaskGroup() as tasks:
            follower = tasks.create_task(self.runtime.run_events())
            await act()
            while (await self.runtime.inspect(self.uid)).running():
                self.changed.clear()
                await self.changed.wait()
            follower.cancel()

    async def restart_agent(self) -> None:
        """Replace the runtime object, as a restart of the node agent does."""
        await self.runtime.close()
        self.runtime = self._make()
        await self.start()

    async def sandbox(self, **more: Any) -> None:
        """Create the pod's sandbox; `more` are extra SandboxConfig fields."""
        await self.runtime.create_sandbox(
            SandboxConfig(
                uid=self.uid,
                name="web",
                namespace="default",
                hostname="web",
                **{"ip": self.address, **more},
            )
        )

    async def start_program(self, program: str, attempt: int = 0) -> None:
        """Start one of PROGRAMS."""
        await self.runtime.start_container(
            self.uid,
            ContainerConfig(
                name="main",
                attempt=attempt,
                image=IMAGE,
                command=PROGRAMS[program][0],
                env={"PROGRAM": program},
                stdin=program == "answers",
            ),
        )

    async def run(self, script: str, **more: Any) -> list[str]:
        """Run a shell script as the container's next attempt; return its log lines.

        `more` are extra ContainerConfig fields.
        """
        await self._start_script(script, more)
        return await self.final_logs(more.get("name", "main"))

    async def start_until_output(self, script: str, **more: Any) -> None:
        """Start a shell script and wait for its first log line."""
        await self._start_script(script, more)
        async with asyncio.timeout(WITHIN_S), aclosing(self._lines(more.get("name"))) as lines:
            await anext(lines)

    async def logs_so_far(self) -> list[str]:
        """Return the container's log lines so far."""
        lines = self.runtime.logs(self.uid, "main", self._attempts, follow=False)
        return [line.text.decode().rstrip("\n") async for line in lines]

    async def final_logs(self, name: str = "main") -> list[str]:
        """Wait until the latest container attempt exits; return its log lines."""
        async with asyncio.timeout(WITHIN_S), aclosing(self._lines(name)) as lines:
            return [line.text.decode().rstrip("\n") async for line in lines]

    def _lines(self, name: str | None) -> AsyncGenerator[LogLine]:
        return self.runtime.logs(self.uid, name or "main", self._attempts, follow=True)

    async def _start_script(self, script: str, more: dict[str, Any]) -> None:
        self._attempts += 1
        settings = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script], **more}
        config = ContainerConfig(attempt=self._attempts, **settings)
        await self.runtime.start_container(self.uid, config)

    async def command(self, script: str) -> list[str]:
        """Exec a shell script in the running container; return its output lines."""
        command = ["sh", "-c", script]
        session = await self.runtime.exec(self.uid, "main", command, tty=False, stdin=False)
        try:
            async with asyncio.timeout(WITHIN_S):
                output = b"".join([data async for _, data in session.output()])
                await session.wait()
            return output.decode().splitlines()
        finally:
            await session.close()

    async def until_ended(self) -> Observed:
        """Wait until the container has exited; return the pod's observed state."""
        async with asyncio.timeout(WITHIN_S):
            while True:
                observed = await self.runtime.inspect(self.uid)
                if (run := observed.newest("main")) is not None and run.phase is Phase.EXITED:
                    return observed
                self.changed.clear()
                await asyncio.sleep(0.02)


async def missing(kind: str) -> str:
    """Return why a runtime cannot be tested on this machine, or "" if it can."""
    if kind in ("process", "docker", "cri") and os.geteuid() != 0:
        return "needs root"
    if kind == "cri":
        return local_containerd.missing()
    if kind == "docker" and not await DockerRuntime.is_available():
        return "no Docker engine answers"
    return ""


@asynccontextmanager
async def running(
    kind: str,
    directory: Path,
    cri_socket: str = "",
    images: str = "never",
    docker_login: Path | None = None,
    *,
    strict: bool = True,
) -> AsyncIterator[Bench]:
    """Start a runtime; remove all its resources on exit.

    The kind `plain` is the rootless process runtime: the host's network, and addresses in 127/8.
    """
    settings = one_node.config(directory, NETWORK, kind)
    clock = SystemClock()
    settings = replace(
        settings, cri_socket=cri_socket, images=images, docker_login=docker_login, strict=strict
    )
    address = f"{NETWORK}.1.2"
    world = World(lambda each: PROGRAMS[each.env["PROGRAM"]][1])
    makers: dict[str, Callable[[], ContainerRuntime]] = {
        "fake": lambda: FakeRuntime(settings, clock, world),
        "process": lambda: ProcessRuntime(settings, clock),
        "plain": lambda: ProcessRuntime(settings, clock),
        "docker": lambda: DockerRuntime(settings, clock),
        "cri": lambda: CriRuntime(settings, clock),
    }
    if kind == "plain":
        settings = replace(settings, node_ip="127.77.1.1", pod_cidr="127.77.1.0/24")
        address = "127.77.1.2"
    bench = Bench(kind, settings, makers[kind], address)
    try:
        await bench.start()
        yield bench
    finally:
        await bench.runtime.remove_sandbox(bench.uid)
        await bench.runtime.close()
        if kind == "process":
            await process.cleanup(settings, clock)
        elif kind == "docker":
            await docker.cleanup(settings)
        elif kind == "cri":
            await cri.cleanup(settings, clock)
