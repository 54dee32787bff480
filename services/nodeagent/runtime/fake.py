"""A container runtime that runs nothing and keeps its containers in memory, for tests.

The containers are stored in a `World`, which stands for the host. A test can imitate a restart of
the node agent by giving the same World to a new runtime.
"""

import asyncio
import socket
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import field, replace
from pathlib import Path

from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.component.clock import Clock
from pybernetes.primitives.dataclass import dataclass

from ..config import Config
from ..core.pods.observed import (
    START_ERROR,
    START_ERROR_CODE,
    ContainerRun,
    Handler,
    Image,
    Limits,
    Observed,
    Phase,
    Sandbox,
)
from ..core.resources.storage import Storage
from ..core.simulated.boots import has_rebooted, with_boot, without_earlier_boots
from ..host import machine
from . import localhost
from .protocol import (
    KEPT_RUNS,
    ContainerConfig,
    ContainerRuntime,
    EmitEvent,
    LogLine,
    OnChange,
    SandboxConfig,
    StartError,
    discard_event,
    exit_reason,
)
from .pulling import reference_of
from .refusals import refuse_root

SIGKILL_EXIT_CODE = 137
SIGTERM_EXIT_CODE = 143


@dataclass(frozen=True, slots=True)
class Program:
    """The behaviour of a fake container."""

    lasts_s: float | None = None
    """The run time in seconds; None runs until stopped."""
    exit_code: int = 0
    output: bytes = b""
    exits_on_sigterm: bool = True
    stops_s: float = 0
    """The time from SIGTERM until it exits."""
    fails: str = ""
    """If set, the container fails to start with this message."""


def _run_forever(_config: ContainerConfig) -> Program:
    return Program()


@dataclass(slots=True)
class _Run:
    """The state of one fake container run."""

    state: ContainerRun
    program: Program
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    timer: asyncio.TimerHandle | None = None


@dataclass(slots=True)
class _Pod:
    config: SandboxConfig
    sandbox: Sandbox | None = None
    runs: dict[str, list[_Run]] = field(default_factory=dict)


class World:
    """A fake host; `program_of` returns each container's behaviour."""

    def __init__(self, program_of: Callable[[ContainerConfig], Program] = _run_forever) -> None:
        self.program_of = program_of
        self.pods: dict[str, _Pod] = {}
        self.on_change: OnChange = lambda _uid: None
        """Tells the current node agent that the pod with this UID has changed."""


class FakeRuntime(ContainerRuntime):
    """A runtime without containers."""

    name = "fake"
    version = "1"
    handlers = (Handler(), Handler("fake"))

    def __init__(self, config: Config, clock: Clock, world: World | None = None) -> None:
        self._config = config
        self._clock = clock
        self._world = world or World()
        self._boot = machine.last_reboot(config.data_dir)

    async def start(self, on_change: OnChange) -> None:
        self._world.on_change = on_change

    async def run_events(self) -> None:
        """Block forever; exits are reported by timer callbacks."""
        await asyncio.get_running_loop().create_future()

    async def close(self) -> None:
        self._world.on_change = lambda _uid: None

    async def pods(self) -> set[str]:
        return set(self._world.pods)

    async def inspect(self, uid: str) -> Observed:
        pod = self._world.pods.get(uid)
        if pod is None:
            return Observed()
        return Observed(
            sandbox=pod.sandbox,
            runs={name: tuple(run.state for run in runs) for name, runs in pod.runs.items()},
        )

    async def create_sandbox(self, config: SandboxConfig) -> None:
        pod = self._world.pods.setdefault(config.uid, _Pod(config))
        if pod.sandbox is not None:
            return
        # The time tells the agent that the earlier runs were in another sandbox.
        pod.sandbox = Sandbox(config.ip, created_at=self._clock.now() if pod.runs else None)

    async def start_container(
        self, uid: str, config: ContainerConfig, emit: EmitEvent = discard_event
    ) -> None:
        pod = self._world.pods.get(uid)
        if pod is None or pod.sandbox is None:
            raise StartError("CreateContainerError", "the pod sandbox no longer exists")
        # The results are not needed: the calls raise the StartErrors that a real runtime would.
        reference_of(config.image)  # for an invalid image name
        refuse_root(pod.config, config, image_user=None)  # for a violation of runAsNonRoot
        if config.target:  # an ephemeral container joins its target's PID namespace
            self._require_running(uid, config.target)
        program = self._world.program_of(config)
        run = _Run(
            ContainerRun(
                name=config.name,
                attempt=config.attempt,
                id=with_boot(f"fake://{uid}/{config.name}/{config.attempt}", self._boot),
                image=config.image,
                spec_image=config.image,
                image_id=config.image,
                phase=Phase.RUNNING,
                started_at=self._clock.now(),
                limits=config.limits,
            ),
            program,
        )
        runs = pod.runs.setdefault(config.name, [])
        runs.append(run)
        del runs[:-KEPT_RUNS]  # keep only the newest runs
        if program.fails:
            self._end_run(uid, run, START_ERROR_CODE)
            run.state = replace(run.state, reason=START_ERROR, message=program.fails)
            raise StartError("RunContainerError", program.fails)
        if program.lasts_s == 0:
            self._end_run(uid, run, program.exit_code)
        elif program.lasts_s is not None:
            loop = asyncio.get_running_loop()
            run.timer = loop.call_later(program.lasts_s, self._end_run, uid, run, program.exit_code)

    async def stop_container(self, uid: str, name: str, grace_s: float) -> None:
        run = self._find_running(uid, name)
        if run is None:
            return
        exits_in_time = run.program.exits_on_sigterm and run.program.stops_s < grace_s
        wait_s = run.program.stops_s if exits_in_time else grace_s
        if wait_s:
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await run.ended.wait()
        self._end_run(uid, run, SIGTERM_EXIT_CODE if exits_in_time else SIGKILL_EXIT_CODE)

    def exit(self, uid: str, name: str, code: int) -> None:
        """Make a running container exit."""
        if run := self._find_running(uid, name):
            self._end_run(uid, run, code)

    def set_program(self, uid: str, name: str, program: Program) -> None:
        """Change the output of a running container, and how it stops."""
        if run := self._find_running(uid, name):
            run.program = program

    def notify(self, uid: str) -> None:
        """Request a sync of a pod."""
        self._world.on_change(uid)

    def restore(self, meta: ObjectMeta, observed: Observed) -> None:
        """Recreate a pod that an earlier process ran. If the node has rebooted, its runs end."""
        if has_rebooted(observed, self._boot):
            observed = replace(observed, sandbox=None)
        observed = without_earlier_boots(observed, self._boot, self._clock.now())
        config = SandboxConfig(
            uid=meta.uid, name=meta.name, namespace=meta.namespace, hostname="", ip=""
        )
        pod = _Pod(config, observed.sandbox)
        self._world.pods[meta.uid] = pod
        for name, states in observed.runs.items():
            pod.runs[name] = [_Run(state, Program()) for state in states]
            for run in pod.runs[name]:
                if run.state.phase is Phase.EXITED:
                    run.ended.set()

    async def resize_container(self, uid: str, name: str, limits: Limits) -> None:
        run = self._require_running(uid, name)
        run.state = replace(run.state, limits=limits)
        self._world.on_change(uid)

    async def release_network(self, uid: str) -> None:
        if (pod := self._world.pods.get(uid)) is not None:
            pod.sandbox = None

    async def remove_sandbox(self, uid: str) -> None:
        pod = self._world.pods.get(uid)
        if pod is not None:
            for name in list(pod.runs):
                await self.stop_container(uid, name, grace_s=0)
        self._world.pods.pop(uid, None)

    async def storage(self, uid: str) -> Mapping[str, Storage]:
        return {}

    async def images(self) -> list[Image]:
        """Return no images; every image counts as present."""
        return []

    async def remove_image(self, id: str) -> None:
        """Do nothing."""

    async def image_layers(
        self, uid: str, config: ContainerConfig, emit: EmitEvent = discard_event
    ) -> Sequence[Path]:
        reference_of(config.image)  # raises StartError for an invalid image name
        return ()

    async def logs(
        self, uid: str, name: str, attempt: int, *, follow: bool, tail: int | None = None
    ) -> AsyncGenerator[LogLine]:
        pod = self._world.pods.get(uid)
        if pod is None:
            return
        for run in pod.runs.get(name, ()):
            if run.state.attempt == attempt:
                stamp = run.state.started_at.strftime("%Y-%m-%dT%H:%M:%S.%f000Z")
                lines = run.program.output.splitlines(keepends=True)
                if tail is not None:
                    lines = lines[max(0, len(lines) - tail) :]
                for line in lines:
                    yield LogLine(stamp, "stdout", line)
                if follow:
                    await run.ended.wait()

    async def exec(
        self, uid: str, name: str, command: Sequence[str], *, tty: bool, stdin: bool
    ) -> FakeExec:
        """Start a fake command that echoes its arguments and its input."""
        self._require_running(uid, name)
        return FakeExec(command, stdin=stdin)

    async def attach(self, uid: str, name: str, *, stdin: bool) -> FakeExec:
        """Start a fake attach session that echoes the container's name and its input."""
        self._require_running(uid, name)
        return FakeExec([name], stdin=stdin)

    async def dial(self, uid: str, port: int) -> socket.socket:
        """Connect to a port on the host's loopback address."""
        if uid not in self._world.pods:
            raise ConnectionRefusedError("the pod sandbox no longer exists")
        return await localhost.dial_first(("127.0.0.1",), port)

    def _find_running(self, uid: str, name: str) -> _Run | None:
        pod = self._world.pods.get(uid)
        runs = pod.runs.get(name) if pod else None
        return runs[-1] if runs and runs[-1].state.phase is Phase.RUNNING else None

    def _require_running(self, uid: str, name: str) -> _Run:
        if (run := self._find_running(uid, name)) is None:
            raise StartError("ContainerNotRunning", f"container {name} is not running")
        return run

    def _end_run(self, uid: str, run: _Run, code: int) -> None:
        if run.ended.is_set():
            return
        if run.timer is not None:
            run.timer.cancel()
        run.state = replace(
            run.state,
            phase=Phase.EXITED,
            finished_at=self._clock.now(),
            exit_code=code,
            reason=exit_reason(code),
        )
        run.ended.set()
        self._world.on_change(uid)


class FakeExec:
    """A fake command that prints its arguments and then echoes its input until EOF."""

    def __init__(self, command: Sequence[str], *, stdin: bool) -> None:
        self._input: asyncio.Queue[bytes | None] = asyncio.Queue(maxsize=64)  # None is EOF
        self._first_line = " ".join(command).encode() + b"\n"
        self._has_input = stdin

    async def write(self, data: bytes) -> None:
        await self._input.put(data)

    async def close_stdin(self) -> None:
        await self._input.put(None)

    def resize(self, width: int, height: int) -> None:
        """Do nothing: there is no terminal."""

    async def output(self) -> AsyncGenerator[tuple[str, bytes]]:
        yield "stdout", self._first_line
        while self._has_input and (data := await self._input.get()) is not None:
            yield "stdout", data

    async def wait(self) -> int:
        return 0

    async def close(self) -> None:
        """Do nothing."""
