"""The first worker's pool of other workers, and the distribution of connections to them.

The first worker starts and supervises the others, accepts all connections, and also serves its own
share. It has three things in common with each of the other workers:

- a *control* socket, for heartbeats and for the questions of `storage/coordination.py`;
- an *inbox* socket for each listening address, through which it passes accepted connections;
- an eventfd on which the worker counts closed connections, which tells how many are still open.
"""

import asyncio
import os
import pickle
import signal
import socket
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import TextIO

from pybernetes import own_process
from pybernetes.component import code_version, crashes
from pybernetes.component.supervision import CHECK_INTERVAL_S, Supervised
from pybernetes.linux import activation
from pybernetes.linux.pids import thread_states
from pybernetes.primitives.dataclass import dataclass
from pybernetes.transport import listener

from ..config import Config
from ..storage.cache import Caches
from ..storage.coordination import CoordinatedWorker
from . import sockets
from .sockets import CHUNK_BYTES, CountedConnection, log
from .upgrades import may_start_workers


@dataclass(frozen=True, slots=True)
class Setup:
    """What a new worker reads from its standard input: settings and inherited descriptors."""

    number: int
    config: Config
    control: int
    closed: int
    """The eventfd that counts closed connections."""
    inboxes: Mapping[str, int]
    """The inbox socket of each listening address."""
    crash_links: Sequence[Path]


class _Load:
    """The number of connections that a worker has open."""

    def __init__(self) -> None:
        self.closed_eventfd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        """An eventfd that counts the connections that have ended since it was last read."""
        self.open_count = 0
        """Still includes the closed connections that have not been read from the eventfd."""

    def open_connections(self) -> int:
        with suppress(BlockingIOError):  # none has been closed
            self.open_count -= os.eventfd_read(self.closed_eventfd)
        return self.open_count


@dataclass(slots=True)
class _Child:
    """One process of another worker. A restart creates a new one."""

    process: asyncio.subprocess.Process
    control: socket.socket
    inboxes: Mapping[str, socket.socket]
    load: _Load
    has_started: asyncio.Event
    health: Supervised
    """Tracks the worker's heartbeats and restart backoff, across all its processes."""
    state: str = ""
    """Its last report of SERVING or NOT_SERVING."""

    def record_state(self, state: str) -> None:
        """Record a state that the worker reported; each report is also a heartbeat."""
        self.health.heartbeat()
        if state in (activation.SERVING, activation.NOT_SERVING):
            self.state = state
        if state == activation.SERVING:
            self.health.has_served = True
            self.has_started.set()

    def send_signals(self, *signals: int) -> None:
        with suppress(ProcessLookupError):  # it has already exited
            for signal_number in signals:
                self.process.send_signal(signal_number)

    async def kill_if_hung(self) -> None:
        while not self.health.is_hung:
            await asyncio.sleep(CHECK_INTERVAL_S)
            is_late = self.health.silent_checks or self.health.is_paused
            # The states of its threads matter only if heartbeats are missing.
            self.health.check(thread_states(self.process.pid) if is_late else set())
        log.error("killing a worker that hangs", pid=self.process.pid)
        self.send_signals(signal.SIGKILL)


class FirstWorker(CoordinatedWorker):
    """Worker 1, which runs workers 2 to N as child processes."""

    def __init__(self, config: Config, caches: Caches, tasks: asyncio.TaskGroup) -> None:
        own_number = 1
        super().__init__(caches, own_number, self._gather_answers)
        if config.grpc_listen.startswith("unix:"):  # only this worker serves a Unix socket
            config = replace(config, grpc_listen=config.listen)
        self._config = config
        self._load = _Load()
        self._children: dict[int, _Child] = {}
        self._started_events = {number: asyncio.Event() for number in range(2, config.workers + 1)}
        self._stopping = asyncio.Event()
        self._restart_loops = [
            tasks.create_task(self._keep_running(number), name=f"worker-{number}")
            for number in self._started_events
        ]
        listener.distributor.set(self._distribute)  # listeners call it for each new connection

    async def others_started(self) -> None:
        for has_started in self._started_events.values():
            await has_started.wait()

    async def stop_others(self) -> None:
        self._stopping.set()
        for child in self._children.values():
            # SIGCONT lets a stopped process handle the SIGTERM.
            child.send_signals(signal.SIGTERM, signal.SIGCONT)
        await asyncio.wait(self._restart_loops)

    def _serving_children(self) -> list[_Child]:
        serving = (child for child in self._children.values() if child.state == activation.SERVING)
        return [child for child in serving if not child.health.is_unresponsive]

    def _distribute(self, address: str, connection: socket.socket) -> socket.socket | None:
        """Give a connection to the worker that has the fewest open ones.

        Return the socket to serve if that is this worker, and otherwise None.
        """
        child = min(
            self._serving_children(), key=lambda child: child.load.open_connections(), default=None
        )
        if child is not None and child.load.open_connections() <= self._load.open_connections():
            try:
                # The byte has no meaning; it only carries the descriptor.
                socket.send_fds(child.inboxes[address], [b"c"], [connection.fileno()])
            except OSError as error:  # it has just died, or its backlog is full
                log.debug("a worker refused a connection", why=str(error))
            else:
                child.load.open_count += 1
                connection.close()
                return None
        self._load.open_count += 1
        return CountedConnection(connection.detach(), self._load.closed_eventfd)

    async def _gather_answers(self, question: bytes) -> bytes:
        """Ask all serving workers, this one included, and concatenate their answers."""
        async with asyncio.TaskGroup() as tasks:
            others = [
                tasks.create_task(sockets.ask(child.control, question))
                for child in self._serving_children()
            ]
            own = await self.answer(question)
        return own + b"".join(task.result() for task in others)

    async def _keep_running(self, number: int) -> None:
        """Run a worker, and restart it with backoff, unless Pybernetes was upgraded meanwhile.

        A worker that fails in the API server's own startup stops the API server.
        """
        health = Supervised()
        has_started = self._started_events[number]
        while not self._stopping.is_set():
            health.started_s = time.monotonic()
            exit_code = await self._run_once(number, health)
            health.back_off(time.monotonic(), was_killed=exit_code == -signal.SIGKILL)
            if self._stopping.is_set():
                return
            has_failed = exit_code > 0  # a negative code is the signal that killed it
            if has_failed and not has_started.is_set():
                raise crashes.Fatal(f"worker {number} could not start; its error is in the log")
            log.info(
                "worker exited", worker=number, code=exit_code, delay_s=round(health.delay_s, 1)
            )
            with suppress(TimeoutError):
                async with asyncio.timeout(health.delay_s):
                    await self._stopping.wait()
            if not await asyncio.to_thread(may_start_workers):
                has_started.set()  # the API server serves without it
                return

    async def _run_once(self, number: int, health: Supervised) -> int:
        """Run a worker once; return its exit code."""
        with ExitStack() as closing:
            try:
                child = self._children[number] = await self._spawn(number, health, closing)
            except OSError as error:  # out of memory, processes or descriptors
                log.error("cannot start a worker", worker=number, why=str(error))
                return 1
            closing.callback(child.send_signals, signal.SIGKILL)
            closing.callback(self._children.pop, number)
            return await self._supervise(child)

    async def _supervise(self, child: _Child) -> int:
        """Serve a worker until it exits; return its exit code."""
        if self._stopping.is_set():  # `stop_others` ran while this worker was being spawned
            child.send_signals(signal.SIGTERM)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(_copy_lines(child.process.stdout, sys.stdout))
            tasks.create_task(_copy_lines(child.process.stderr, sys.stderr))
            checking = tasks.create_task(child.kill_if_hung())
            # Answer the worker's questions and record its states, until it closes the socket.
            await sockets.listen(child.control, self._gather_answers, child.record_state)
            exit_code = await child.process.wait()
            checking.cancel()
        return exit_code

    async def _spawn(self, number: int, health: Supervised, closing: ExitStack) -> _Child:
        """Start a worker's process. `closing` closes our ends of its sockets."""
        config = self._config
        load = _Load()
        pipe = asyncio.subprocess.PIPE
        closing.callback(os.close, load.closed_eventfd)
        with ExitStack() as child_ends:
            our_sockets = {}
            child_descriptors = {}
            for name in {"control", *config.rest_addresses, config.grpc_listen}:
                our_end, child_end = sockets.pair()
                our_sockets[name] = closing.enter_context(our_end)
                child_descriptors[name] = child_ends.enter_context(child_end).fileno()
            process = await asyncio.create_subprocess_exec(
                *own_process.command(__package__),
                str(number),
                code_version.running(),
                pass_fds=(load.closed_eventfd, *child_descriptors.values()),
                stdin=pipe,
                stdout=pipe,
                stderr=pipe,
            )
        assert process.stdin is not None
        child_control = child_descriptors.pop("control")
        setup = Setup(
            number=number,
            config=config,
            control=child_control,
            closed=load.closed_eventfd,
            inboxes=child_descriptors,
            crash_links=crashes.links,
        )
        process.stdin.write(pickle.dumps(setup))
        process.stdin.close()
        control = our_sockets.pop("control")
        return _Child(
            process=process,
            control=control,
            inboxes=our_sockets,
            load=load,
            has_started=self._started_events[number],
            health=health,
        )


async def _copy_lines(source: asyncio.StreamReader | None, target: TextIO) -> None:
    """Copy a worker's output in whole lines, so that the lines of workers are not mixed up.

    This also leaves only one process that writes and rotates the log.
    """
    if source is None:
        return
    pending = bytearray()
    while chunk := await source.read(CHUNK_BYTES):
        lines, newline, rest = chunk.rpartition(b"\n")
        if newline:
            with suppress(OSError):  # a full disk must not crash a service, and cannot be logged
                target.write((pending + lines + newline).decode(errors="replace"))
                target.flush()
            pending.clear()
        pending += rest
