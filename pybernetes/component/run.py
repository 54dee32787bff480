"""The lifecycle of every service process: startup, running and shutdown."""

import asyncio
import gc
import os
import signal
import ssl
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, suppress

import uvloop

from pybernetes import logs, own_process
from pybernetes.linux import activation, unused_memory
from pybernetes.linux.descriptors import raise_descriptor_limit
from pybernetes.primitives.dataclass import dataclass
from pybernetes.tasks import leaves, until_tick_s
from pybernetes.transport.event_loop import EventLoop

from . import config as configuration
from . import crashes, log_queue

DRAIN_GRACE_S = 5.0
"""Grace period for calls in flight after a stop signal."""
DESCRIPTORS = 65_536
"""The soft RLIMIT_NOFILE, usually 1,024, is raised to this and no further: pods inherit it."""
HEARTBEAT_S = 1.0
"""Interval of heartbeats to the supervisor, which restarts a service that sends none."""
BUGS = (AssertionError, AttributeError, LookupError, NameError, RuntimeError, TypeError)
"""Errors that indicate a bug, and so get a traceback even during startup.

Any other error during startup is blamed on the settings or the host, and gets only one line.
"""


class RestartRequested(Exception):
    """Ends a service of an in-process cluster, where it cannot kill itself, to be started anew."""


async def _no_drain() -> None:
    """The default drain, which does nothing."""


@dataclass(frozen=True, slots=True)
class Service:
    """The runner's handle on a started service."""

    drain: Callable[[], Awaitable[None]] = _no_drain
    """Stops accepting requests and finishes those in flight."""
    drain_s: float = DRAIN_GRACE_S
    """The timeout of `drain`."""
    once: bool = False
    """Exit right after the start, without waiting for a stop signal."""


GC_THRESHOLDS = (50_000, 20, 100)
"""The garbage collector's thresholds after startup, far above Python's defaults."""

type Start[C] = Callable[[C, asyncio.TaskGroup, AsyncExitStack], Awaitable[Service]]
"""Starts a service, given its settings, the group for its tasks and the stack for its clean-up."""


class _Stopped(Exception):
    """Raised inside the task group to cancel the remaining tasks."""


async def serve[C](
    start: Start[C], config: C, stop: asyncio.Event, *, drain_s: float | None = None
) -> None:
    """Run a service until `stop`. A crash in any of its tasks is a crash of the process."""
    try:
        async with AsyncExitStack() as resources, asyncio.TaskGroup() as tasks:
            service = await start(config, tasks, resources)
            if not service.once:
                await stop.wait()
            drain_timeout_s = service.drain_s if drain_s is None else drain_s
            with suppress(TimeoutError):
                async with asyncio.timeout(drain_timeout_s):
                    await service.drain()
            raise _Stopped
    except* _Stopped:
        pass


def run[C](
    program: str, config_class: type[C], start: Start[C], argv: Sequence[str] | None = None
) -> int:
    """Parse settings, serve until SIGTERM or SIGINT, return the exit code.

    0: clean shutdown; 1: crashed; 2: bad settings.
    """
    try:
        settings = configuration.parse(
            config_class, program, sys.argv[1:] if argv is None else argv, os.environ
        )
    except configuration.ConfigError as error:
        sys.stderr.write(f"{program}: {error}\n")
        return 2
    return run_with(program, settings, start)


def run_with[C](program: str, settings: C, start: Start[C]) -> int:
    """Like `run`, with settings that are already parsed."""
    with log_queue.standard_streams():
        code = _run_to_end(program, settings, start)
        if code != 0:  # the supervisor takes the reason for the exit from the log's last line
            log_queue.drain(sys.stderr, log_queue.CRASH_WAIT_S)
    return code


def _run_to_end[C](program: str, settings: C, start: Start[C]) -> int:
    own_process.configure_grpcio_for_service()
    raise_descriptor_limit(DESCRIPTORS)
    logs.configure(program)
    log = logs.get_logger("run")
    log.info("starting", pid=os.getpid(), **configuration.describe(settings))

    started = asyncio.Event()
    stop = asyncio.Event()

    async def start_unless_stopped(
        settings: C, tasks: asyncio.TaskGroup, resources: AsyncExitStack
    ) -> Service:
        abort_task = tasks.create_task(_fail_start_after_stop(stop), name="abort-start")
        service = await _with_gc_tuning(start)(settings, tasks, resources)
        abort_task.cancel()
        started.set()
        return service

    async def main() -> None:
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, stop.set)
        _send_heartbeats(loop)
        await serve(start_unless_stopped, settings, stop)

    try:
        uvloop.run(main(), loop_factory=EventLoop)
    except Exception as error:
        causes = leaves(error)
        unexpected = [cause for cause in causes if not isinstance(cause, crashes.Fatal)]
        has_bug = any(isinstance(cause, BUGS) for cause in unexpected)
        if has_bug or (unexpected and started.is_set()):
            log.exception("crashed")
            crashes.report(program, error)
        for cause in causes:
            sys.stderr.write(f"{program}: {_describe(cause)}\n")
        return 1
    log.info("stopped")
    return 0


async def _fail_start_after_stop(stop: asyncio.Event) -> None:
    """Fail a start that outlasts a stop signal, as when it waits for an unreachable server."""
    await stop.wait()
    await asyncio.sleep(DRAIN_GRACE_S)
    raise InterruptedError("stopped before the start was complete")


def _send_heartbeats(loop: asyncio.AbstractEventLoop) -> None:
    """Tell the supervisor that the event loop is alive, now and at each multiple of HEARTBEAT_S."""
    activation.notify(activation.ALIVE)
    loop.call_later(until_tick_s(HEARTBEAT_S), _send_heartbeats, loop)


def _with_gc_tuning[C](start: Start[C]) -> Start[C]:
    """Wrap `start` to freeze startup objects and raise the GC thresholds; cycles are rare."""

    async def start_and_tune(
        config: C, tasks: asyncio.TaskGroup, resources: AsyncExitStack
    ) -> Service:
        service = await start(config, tasks, resources)
        # Collect only the young generations. A full collection would also empty Python's free
        # lists, and so write to memory pages that this forked process still shares with its parent.
        gc.collect(1)
        gc.freeze()
        gc.set_threshold(*GC_THRESHOLDS)
        tasks.create_task(unused_memory.release_periodically(), name="unused-memory")
        return service

    return start_and_tune


def _describe(error: BaseException) -> str:
    """Describe an error in one line, because the supervisor reports the last line of a log."""
    text = " ".join(map(str.strip, str(error).splitlines()))
    hint = "; check the CA, certificate and key files" if isinstance(error, ssl.SSLError) else ""
    return f"{type(error).__name__}: {text}{hint}"
