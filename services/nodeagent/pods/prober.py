"""Runs exec, HTTP, TCP and gRPC probes, once (`Prober`) or periodically (`probe_loop`).

Probes go through the `Freezer`, so that they do not fail while a pod is frozen. Source: kubelet,
pkg/kubelet/prober.
"""

import asyncio
import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from time import perf_counter

from pybernetes.api.core_v1 import Container, HTTPGetAction, Pod, Probe, TCPSocketAction
from pybernetes.component import timers
from pybernetes.contracts import waits
from pybernetes.logs import get_logger
from pybernetes.machinery.releases import DEFAULT, Release

from ..boundaries import contain_errors, raise_if_exhausted
from ..core.pods.environment import ConfigError, probe_command
from ..core.pods.probes import Kind, Verdict, probes_of
from ..runtime import connections
from ..runtime.protocol import ContainerRuntime, StartError
from ..volumes.freezer import Freezer
from . import grpc_probe, http_probe
from .counts import Counts, probe_labels
from .ticker import Ticker

OUTPUT_BYTES_MAX = 10 << 10

log = get_logger("prober")


Result = tuple[bool, str]
"""Whether the probe succeeded, and its output."""


class UnknownPort(Exception):
    """A probe or hook names a port that its container does not declare."""


class Prober:
    """Runs probe and hook actions against this node's containers."""

    def __init__(
        self,
        runtime: ContainerRuntime,
        release: Release = DEFAULT,
        freezer: Freezer | None = None,
        first_probe_max_s: float = waits.KUBERNETES.first_probe_max_s,
    ) -> None:
        self.first_probe_max_s = first_probe_max_s
        """How long after its initial delay a readiness or startup probe gets an early attempt."""
        self.release = release
        self.freezer = freezer or Freezer(runtime)
        self._runtime = runtime
        self.socket_for = runtime.socket_for
        """Returns a socket that can reach a given host, or None if any socket can."""
        self.counts = Counts()  # for the node's metrics

    def known_verdicts(self, container: Container) -> dict[Kind, Verdict]:
        """Return the verdicts that a container has without being probed: none, on a real node."""
        return {}

    async def perform(
        self, uid: str, container: Container, probe: Probe, ip: str, timeout_s: float
    ) -> Result:
        """Probe once; a timeout is a failure. Raises if the node could not run the probe.

        Kubernetes: `runProbe`.
        """
        try:
            async with asyncio.timeout(timeout_s):
                if probe.exec is not None:
                    command = probe_command(container, probe.exec.command)
                    return await self.run(uid, container.name, command)
                if probe.http_get is not None:
                    return await self._probe_http(container, probe.http_get, ip)
                if probe.tcp_socket is not None:
                    return await self._probe_tcp(container, probe.tcp_socket, ip)
                if probe.grpc is not None:
                    error_text = await grpc_probe.check(self.socket_for, probe.grpc, ip)
                    return not error_text, error_text
        except ConfigError as error:
            return False, str(error)
        except TimeoutError:
            return False, _timeout_message(container, probe, ip, timeout_s)
        return False, f"missing probe handler for {container.name}"

    async def run(self, uid: str, name: str, command: Sequence[str]) -> Result:
        """Run a command to completion in the container `name` of the pod `uid`."""
        try:
            # Wait until the pod is not frozen, and keep it so while the process starts.
            async with self.freezer.changing(uid):
                session = await self._runtime.exec(uid, name, command, tty=False, stdin=False)
        except StartError as error:
            if error.reason != "ContainerNotRunning":
                raise
            return False, str(error)
        try:
            output = b""
            async for _, data in session.output():
                output = (output + data)[:OUTPUT_BYTES_MAX]
            return await session.wait() == 0, output.decode(errors="replace")
        finally:
            await session.close()

    async def get(
        self, action: HTTPGetAction, ip: str, port: int, user_agent: str
    ) -> http_probe.Response:
        """Send the request of a probe or hook. Raises ProbeError."""
        return await http_probe.get(self.socket_for, action, ip, port, user_agent)

    async def _probe_http(self, container: Container, action: HTTPGetAction, ip: str) -> Result:
        port = port_number(container, action.port)
        try:
            user_agent = f"kube-probe/{self.release.name}"
            response = await self.get(action, ip, port, user_agent)
        except http_probe.ProbeError as error:
            return False, str(error)
        if response.status in http_probe.UNFOLLOWED_REDIRECT:
            body = response.body.decode(errors="replace")
            return True, f"Probe terminated redirects, Response body: {body}"
        if response.status in http_probe.SUCCESS:
            return True, ""
        return False, f"HTTP probe failed with statuscode: {response.status}"

    async def _probe_tcp(self, container: Container, action: TCPSocketAction, ip: str) -> Result:
        host = action.host or ip
        port = port_number(container, action.port)
        try:
            _, writer = await connections.open_connection(self.socket_for, host, port)
        except ConnectionRefusedError:
            return False, f"dial tcp {host}:{port}: connect: connection refused"
        except OSError as error:
            raise_if_exhausted(error)  # a node without descriptors or memory is not the pod's fault
            return False, f"dial tcp {host}:{port}: {(error.strerror or str(error)).lower()}"
        except ValueError:  # a malformed name
            return False, f"dial tcp {host}:{port}: no such host"
        writer.close()
        return True, ""


class NoProber(Prober):
    """The prober of the fake runtime: every well-formed probe and hook succeeds."""

    async def perform(
        self, uid: str, container: Container, probe: Probe, ip: str, timeout_s: float
    ) -> Result:
        return _dry_run(container, probe, ip)

    async def get(
        self, action: HTTPGetAction, ip: str, port: int, user_agent: str
    ) -> http_probe.Response:
        # The request is built only so that a malformed action raises ProbeError.
        http_probe.headers_of(action, http_probe.url_of(action, ip, port))
        return http_probe.Response(HTTPStatus.OK)

    async def run(self, uid: str, name: str, command: Sequence[str]) -> Result:
        return True, ""


class InstantProber(NoProber):
    """A fake prober that waits for neither initialDelaySeconds nor successThreshold."""

    def known_verdicts(self, container: Container) -> dict[Kind, Verdict]:
        verdicts = {}
        for kind, probe in probes_of(container).items():
            with suppress(UnknownPort):  # the probe's loop reports it
                is_well_formed, _ = _dry_run(container, probe, ip="")
                if is_well_formed:
                    verdicts[kind] = Verdict(passing=True)
        return verdicts


def _dry_run(container: Container, probe: Probe, ip: str) -> Result:
    """Prepare a probe without sending it, only to see if it is well formed. Raises UnknownPort."""
    try:
        if probe.exec is not None:
            probe_command(container, probe.exec.command)
        elif (action := probe.http_get) is not None:
            url = http_probe.url_of(action, ip, port_number(container, action.port))
            http_probe.headers_of(action, url)
        elif probe.tcp_socket is not None:
            port_number(container, probe.tcp_socket.port)
    except (ConfigError, http_probe.ProbeError) as error:
        return False, str(error)
    return True, ""


async def probe_loop(
    prober: Prober,
    pod: Pod,
    container: Container,
    kind: Kind,
    probe: Probe,
    ticker: Ticker,
    ip: str,
    initial_verdict: Verdict,
    on_result: Callable[[Kind, Verdict, str | None], None],
    warn: Callable[[str, str], None],
    early_attempt_s: float = math.inf,
) -> None:
    """Probe at each tick; pass each verdict, with a failure's output, to `on_result`.

    `warn` emits an event, given its reason and message. As in the kubelet, a probe that could not
    run counts neither as a success nor as a failure. A startup probe stops after its first success.
    `early_attempt_s` is the time of an attempt before the first tick, whose failure is ignored.
    It is infinite if there is no such attempt.

    Kubernetes: `doProbe`.
    """

    def on_error(text: str) -> None:
        warn("Unhealthy", f"{kind.value} probe errored and resulted in unknown state: {text}")

    verdict = initial_verdict
    counts = prober.counts
    labels = probe_labels(pod, container.name, kind)
    uid = pod.metadata.uid
    timeout_s = float(probe.timeout_seconds or 1)

    async def attempt(*, ignores_failure: bool) -> None:
        nonlocal verdict
        started_s = perf_counter()
        perform = partial(prober.perform, uid, container, probe, ip, timeout_s)
        success, output = await prober.freezer.undisturbed(uid, perform)
        if ignores_failure and not success:
            return
        counts.record_probe(labels, uid, perf_counter() - started_s, success=success)
        verdict = verdict.with_result(probe, success=success)
        on_result(kind, verdict, None if success else output)
        if success and output and probe.http_get is not None:
            warn("ProbeWarning", f"{kind.value} probe warning: {output}")

    try:
        if math.isfinite(early_attempt_s):
            await timers.sleep(max(0.0, early_attempt_s - timers.source().time()))
            with contain_errors("probe", pod=pod.metadata.name):
                await attempt(ignores_failure=True)
        while not (kind is Kind.STARTUP and verdict.passing):
            await ticker.wait()
            with contain_errors("probe", on_error, pod=pod.metadata.name):
                await attempt(ignores_failure=False)
    finally:
        counts.forget_probes(labels, uid)


def _timeout_message(container: Container, probe: Probe, ip: str, timeout_s: float) -> str:
    """Return the timeout message that the kubelet would report."""
    if probe.exec is not None:
        command = " ".join(probe_command(container, probe.exec.command))
        return f'command timed out: "{command}" timed out after {timeout_s:g}s'
    if probe.http_get is not None:
        url = http_probe.url_of(probe.http_get, ip, port_number(container, probe.http_get.port))
        detail = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)"
        return f'Get "{url}": {detail}'
    if probe.tcp_socket is not None:
        port = port_number(container, probe.tcp_socket.port)
        return f"dial tcp {probe.tcp_socket.host or ip}:{port}: i/o timeout"
    return f"timeout: health rpc did not complete within {timeout_s:g}s"


def port_number(container: Container, port: int | str | None) -> int:
    """Resolve a port number or a named container port. Raises UnknownPort.

    Kubernetes: `ResolveContainerPort`.
    """
    if isinstance(port, int):
        return port
    for declared in container.ports:
        if declared.name == port:
            return declared.container_port
    if port and port.isdecimal():
        return int(port)
    raise UnknownPort(f'container {container.name} has no port named "{port}"')
