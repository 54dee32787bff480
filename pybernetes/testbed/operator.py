"""An operator under test: a program behind a fault proxy, which can be killed and awaited.

    async with launch(["./manager"], settings, connection, ...) as operator:
        await operator.start()
        await settle([operator], components.settle, timeout_s=60)

An operator is idle when, for `quiet_s`, it has made no request, has none in flight and no watch
event waiting, and its threads have slept. Leader election does not count. Only the samples in which
every thread sleeps count towards `quiet_s`, so a loaded machine makes the wait longer, not wrong.
"""

import asyncio
import math
import os
import re
import shlex
import signal
import socket
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import nullcontext, suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

from pybernetes.client.connection import Connection
from pybernetes.cluster.settings import LOOPBACK
from pybernetes.formats.terminal import strip_escapes
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json

from .core.requests import Request
from .process import ON_THE_HOST, Process

if TYPE_CHECKING:
    from .proxy.server import FaultProxy
    from .sandbox import Sandbox
    from .webhooks import Redirection

QUIET_S = 0.3
"""The default time without activity after which an operator is idle.

It is longer than the usual short timers: client-go polls its caches every 0.1 s, and its default
rate limit leaves 0.2 s between requests.
"""
FIRST_WATCH_S = 2.0
"""How long a new process may sleep before its first watch; it may be one that never watches."""
SAMPLE_S = 0.025
"""The shortest interval at which the operator's threads are sampled."""
SAMPLES = 12
"""A quiet time has about this many samples, unless it is very short or long."""
BUSY_TICKS = 4
"""An operator that uses this much CPU time per QUIET_S, in hundredths of a second, is working.

Less than that is taken for the background activity of its language runtime.
"""
CONNECT_S = 60.0
STOP_S = 5.0
"""The time between SIGTERM and SIGKILL."""
LAST_ROUND_S = 5.0
"""The minimum timeout that `settle` gives the cluster in each round.

Otherwise a busy operator could use up the time, and the error would blame the cluster.
"""
OUTPUT_BYTES_MAX = 1 << 20
LINES_SHOWN = 40
LINE_CHARS_MAX = 500
REQUESTS_SHOWN = 10

Command = Sequence[str | os.PathLike[str]]


class OperatorError(AssertionError):
    """An operator cannot start, exits, never connects or never becomes idle."""


class OperatorExited(OperatorError):
    """An operator exited, although it was not killed or stopped."""


class Operator:
    """Runs an operator's command with the KUBECONFIG of a fault proxy.

    Leaving `async with` kills the operator. If a fault kills it, it is not restarted.

    The operator gets this process's environment plus `env`. As in a pod, `$(NAME)` in a value of
    `env` or in the command is replaced by that variable. `ports` are the ports on which the
    operator serves webhooks. A `sandbox` gives it mount and network namespaces of its own.
    """

    def __init__(
        self,
        command: Command,
        proxy: "FaultProxy",
        *,
        env: Mapping[str, str] | None = None,
        cwd: Path | None = None,
        quiet_s: float = QUIET_S,
        sandbox: "Sandbox | None" = None,
        ports: Sequence[int] = (),
    ) -> None:
        check_command(command)
        if "KUBECONFIG" in (env or {}):
            raise ValueError("env: must not set KUBECONFIG; the operator gets one of its own")
        if not 0 < quiet_s < math.inf:
            raise ValueError(f"quiet_s: must be a positive number, not {quiet_s!r}")
        self.proxy = proxy
        self.quiet_s = quiet_s
        self.webhooks: Redirection | None = None
        """The webhooks that have been redirected to the operator, if any."""
        self.notes: Sequence[str] = ()
        """Further lines for `report`, which the caller may set."""
        self._sandbox = sandbox
        self._ports = ports
        self._env = {"PYTHONUNBUFFERED": "1", **os.environ, "KUBECONFIG": str(proxy.kubeconfig)}
        for name in ("KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"):
            self._env.pop(name, None)  # in a pod, clients would prefer that pod's cluster
        for name, value in (env or {}).items():
            self._env[name] = _expand_variables(str(value), self._env)
        self.command = [_expand_variables(os.fspath(word), self._env) for word in command]
        self._cwd = cwd
        self._process: Process | None = None
        self._should_run = False
        self._started_at = 0.0
        self._is_starting = False
        """True from `start` until `_wait_for_first_watch` has finished for that process."""
        self._output = bytearray()
        proxy.on_kill = self._send_sigkill

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, error_type: object, *_: object) -> None:
        await self.kill(writes_s=0 if error_type is asyncio.CancelledError else STOP_S)

    @property
    def is_running(self) -> bool:
        """Whether it has been started, and has not exited or been killed or stopped since."""
        return self._should_run and self.exit_code is None

    @property
    def exit_code(self) -> int | None:
        """The exit code of the latest process, negative for a signal; None until it has ended."""
        return self._process.exit_code if self._process else None

    @property
    def pid(self) -> int:
        """The ID of the latest process; 0 before the first start."""
        return self._process.pid if self._process else 0

    @property
    def output(self) -> str:
        """The last megabyte of standard output and standard error, of all its runs, as text."""
        return strip_escapes(self._output.decode(errors="replace"))

    async def start(self, timeout_s: float = CONNECT_S, *, admin: Connection | None = None) -> None:
        """Start a process, and wait for its first request and its ports. Raises OperatorError.

        With `admin`, the leadership of earlier processes is released first.
        """
        if self.is_running:
            raise ValueError("the operator is already running")
        if self._process is not None:
            await self.kill()
            self._append_output(f"--- restarted after it {self._describe_exit()} ---\n".encode())
        if admin is not None:
            await self.release_leadership(admin)
        closed_ports = list(self._ports)
        self._started_at = time.monotonic()
        self._is_starting = True
        try:
            with self._sandbox.reaper() if self._sandbox else nullcontext(ON_THE_HOST) as reaper:
                process = Process(self.command, self._env, self._cwd, self._append_output, reaper)
            self._process = process
            self._should_run = True
            await process.started()
        except OSError as error:
            self._should_run = False
            raise OperatorError(f"cannot run {shlex.join(self.command)}: {error}") from None
        try:
            async with asyncio.timeout(timeout_s):
                await first_of(self._wait_until_ready(closed_ports), process.ended(timeout_s=None))
        except TimeoutError:
            problem = "made no request (it must use the kubeconfig that $KUBECONFIG names)"
            if self.proxy.is_connected.is_set() and closed_ports:
                problem = f"does not listen on {LOOPBACK}:{closed_ports[0]}, its $WEBHOOK_PORT"
            await self.kill()
            raise OperatorError(
                f"after {timeout_s:g} s, the operator {problem}\n{self.report()}"
            ) from None
        self.check()

    async def _wait_until_ready(self, ports: list[int]) -> None:
        """Wait for the operator's first request, and for all its ports to be open.

        Each is removed from `ports` once it is open, so that the caller can name one that is not.
        """
        await self.proxy.is_connected.wait()
        is_open = self._sandbox.is_listening if self._sandbox else partial(is_listening, LOOPBACK)
        while ports:
            if await is_open(ports[0]):
                del ports[0]
            else:
                await asyncio.sleep(SAMPLE_S)  # poll, since nothing signals that a port has opened

    async def release_leadership(self, admin: Connection) -> None:
        """Free the leader election Leases and kopf peerings that it has written.

        A new process would otherwise wait until the claim of its dead predecessor has expired.
        """
        log = self.proxy.log
        env = self._env
        # These are the names by which the operator may identify itself as a Lease's holder.
        holder_names = (socket.gethostname(), env.get("HOSTNAME", ""), env.get("POD_NAME", ""))
        claims = [claim for claim in log.claims.values() if claim.is_heartbeat]
        for claim in claims:
            with suppress(errors.NotFound, LookupError):
                resource = await admin.resources.resolve(f"{claim.resource}.{claim.group}")
                patch: Json = {"status": None}  # a kopf peering lists its peers there
                if resource.plural == "leases":
                    lease = await admin.client.get_raw(resource, claim.name, claim.namespace)
                    if not log.is_leader_election(lease, holder_names):
                        continue
                    patch = {"spec": {"holderIdentity": None}}
                await admin.client.patch_raw(resource, claim.name, patch, claim.namespace)

    def _send_sigkill(self) -> None:
        """Send SIGKILL without waiting.

        The proxy calls this for a fault that kills the operator.
        """
        self._should_run = False
        if self._process is not None:
            self._process.kill()

    async def kill(self, writes_s: float = STOP_S) -> None:
        """Kill it and its descendants with SIGKILL, if it is running, and wait for their end.

        Its writes in flight may still be stored, and get `writes_s` for that.
        """
        self._send_sigkill()
        if self._process is not None:
            self.proxy.disconnect()
            await self._process.ended()
            with suppress(TimeoutError):
                async with asyncio.timeout(writes_s):
                    await self.proxy.idle(SAMPLE_S)

    async def stop(self, grace_s: float = STOP_S) -> None:
        """Send SIGTERM, and kill it if it has not exited after `grace_s`."""
        try:
            if self._process is not None and self.is_running:
                self._should_run = False
                self._process.terminate()
                with suppress(TimeoutError):
                    await self._process.ended(grace_s)
        finally:
            await self.kill()

    async def ended(self) -> None:
        """Wait until its latest process, if there is one, has ended."""
        if self._process is not None:
            await self._process.ended(timeout_s=None)

    def check(self) -> None:
        """Raise OperatorExited if it has exited by itself."""
        if self._should_run and self.exit_code is not None:
            when = "" if self.proxy.is_connected.is_set() else " before its first request"
            raise OperatorExited(f"the operator {self._describe_exit()}{when}\n{self.report()}")

    async def idle(self) -> None:
        """Wait, without a deadline, until it is idle or down. Raises OperatorExited."""
        while not await self.stays_idle():
            pass

    async def stays_idle(self) -> bool:
        """Wait until it is idle or down; return False as soon as it has made a request."""
        requests_before = self.proxy.log.total
        await self._wait_for_first_watch()
        slept_s = 0.0
        ticks_before = None
        busy_ticks = BUSY_TICKS * max(1, self.quiet_s / QUIET_S)
        # Aim at SAMPLES samples per quiet time, at intervals between SAMPLE_S and QUIET_S.
        sample_s = min(max(SAMPLE_S, self.quiet_s / SAMPLES), QUIET_S)
        while slept_s < self.quiet_s:
            has_work, ticks = await self._sample(sample_s)
            if _has_worked(self, requests_before):
                return False
            if not self.is_running:
                break
            # Threads can work between two samples, which shows only in their CPU time.
            if ticks_before is None or abs(ticks - ticks_before) >= busy_ticks:
                slept_s = 0.0
                ticks_before = ticks
            elif not has_work:
                slept_s += sample_s
        return True

    async def _wait_for_first_watch(self) -> None:
        """Give a new process the time to open a watch, so that a slow start does not look idle."""
        slept_s = 0.0
        while self._is_starting and slept_s < FIRST_WATCH_S and not self._has_watched():
            has_work, _ = await self._sample()
            if not has_work:
                slept_s += SAMPLE_S
        self._is_starting = False

    async def _sample(self, after_s: float = SAMPLE_S) -> tuple[bool, int]:
        """Wait for `after_s` without requests; return whether a thread has work, and CPU ticks."""
        await self.proxy.idle(after_s)
        self.check()
        return self._process.activity() if self._process and self.is_running else (False, 0)

    def _has_watched(self) -> bool:
        requests = self.requests_since(self._started_at)
        return not self.is_running or any(request.verb == "watch" for request in requests)

    def requests_since(self, since: float) -> list[Request]:
        """Return the latest requests that arrived after a time of `time.monotonic`."""
        return [request for request in self.proxy.log.requests if request.time >= since]

    def _append_output(self, chunk: bytes) -> None:
        self._output += chunk
        del self._output[:-OUTPUT_BYTES_MAX]

    def _describe_exit(self) -> str:
        code = self.exit_code or 0
        if code < 0:
            return f"was ended by signal {-code} ({signal.strsignal(-code)})"
        return f"exited with code {code}"

    def report(self) -> str:
        """Return its command and state, the refused requests, and the end of its output."""
        state = "is running" if self.exit_code is None else self._describe_exit()
        parts = [f"Operator `{shlex.join(self.command)}` {state}.", *self.notes]
        if refused := [request for request in self.proxy.requests if request.code >= 400]:
            parts += ["Refused requests:", _format_request_counts(refused)]
        lines = self.output.splitlines()
        if len(lines) > LINES_SHOWN:
            parts.append(f"Its output, without the first {len(lines) - LINES_SHOWN} lines:")
        else:
            parts.append("Its output:" if lines else "It printed nothing.")
        return "\n".join(parts + [f"  {line[:LINE_CHARS_MAX]}" for line in lines[-LINES_SHOWN:]])

    def why_busy(self, since: float) -> str:
        """Return what has kept it from becoming idle since a time of `time.monotonic`."""
        requests = [request for request in self.requests_since(since) if not request.is_heartbeat]
        if requests:
            return f"It keeps making requests:\n{_format_request_counts(requests)}"
        return "It keeps using the CPU, receiving watch events, or waiting for a response."


def check_command(command: Command) -> None:
    """Raise ValueError unless a command is a list of words."""
    if isinstance(command, str | os.PathLike) or not command:
        raise ValueError(f"command: must be a list of a program and its arguments: {command!r}")


def _expand_variables(text: str, env: Mapping[str, str]) -> str:
    """Replace each `$(NAME)` that `env` defines."""
    return re.sub(r"\$\((?P<name>\w+)\)", lambda match: env.get(match["name"], match.group()), text)


async def is_listening(host: str, port: int) -> bool:
    """Return whether a TCP connection is accepted."""
    try:
        _, connection = await asyncio.open_connection(host, port)
    except OSError:
        return False
    connection.close()
    return True


async def first_of(*waits: Coroutine[Any, Any, object]) -> None:
    """Wait until one of the coroutines has ended, and cancel the others."""
    tasks = [asyncio.ensure_future(wait) for wait in waits]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
    done.pop().result()


def _format_request_counts(requests: Sequence[Request]) -> str:
    """Return the most frequent requests, one per line; a 404 is often routine, and comes last."""
    counts = Counter(map(str, requests))
    not_found = {str(request) for request in requests if request.code == errors.NotFound.http_code}
    ranked = sorted(counts, key=lambda text: (text in not_found, -counts[text]))
    lines = [f"  {counts[text]} x {text}" for text in ranked[:REQUESTS_SHOWN]]
    if len(counts) > REQUESTS_SHOWN:
        lines.append(f"  and {len(counts) - REQUESTS_SHOWN} others")
    return "\n".join(lines)


async def settle(
    operators: Sequence[Operator],
    settle_cluster: Callable[[float], Awaitable[None]],
    timeout_s: float,
) -> None:
    """Wait until a cluster and its operators are idle together. Raises OperatorError.

    `settle_cluster` gets the remaining time, and raises its own error.
    """
    if not operators:
        return await settle_cluster(timeout_s)
    deadline = time.monotonic() + timeout_s
    blamed_operators = operators  # later only the one that was awaited last
    while (left_s := deadline - time.monotonic()) > 0:
        request_totals = [operator.proxy.log.total for operator in operators]
        least_s = min(timeout_s, LAST_ROUND_S)
        await settle_cluster(max(round(left_s, 1), least_s))
        with suppress(TimeoutError):
            async with asyncio.timeout(deadline - time.monotonic()):
                for operator in operators:
                    blamed_operators = [operator]
                    if not await operator.stays_idle():
                        break
                else:
                    # All are idle. A request since this round began may have given the cluster new
                    # work.
                    if not any(map(_has_worked, operators, request_totals)):
                        return None
    since = deadline - timeout_s / 2  # the report covers the second half of the wait
    reasons = "\n".join(
        f"{operator.why_busy(since)}\n{operator.report()}" for operator in blamed_operators
    )
    raise OperatorError(f"the operator is not idle after {timeout_s:g} s. {reasons}")


def _has_worked(operator: Operator, total_before: int) -> bool:
    """Return whether the operator has made a request, other than for leader election.

    Only the requests after the first `total_before` count.
    """
    log = operator.proxy.log
    latest = islice(reversed(log.requests), max(0, log.total - total_before))
    return not all(request.is_heartbeat for request in latest)
