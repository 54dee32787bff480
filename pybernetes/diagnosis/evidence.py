"""Collects diagnostic evidence beyond API objects: container logs and component reports.

All reads use the caller's credentials.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import datetime
from itertools import groupby
from pathlib import Path
from typing import Final, NamedTuple

import grpc

from pybernetes.api.core_v1 import Pod
from pybernetes.client.calls import api_error
from pybernetes.client.kubeconfig import Access
from pybernetes.client.rest import Rest, path_of
from pybernetes.component import fault_directory
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.formats.terminal import strip_escapes
from pybernetes.machinery import errors
from pybernetes.rpc.controllers.v1_pb2 import ListControllersRequest
from pybernetes.rpc.controllers.v1_pb2_grpc import ControllersStub
from pybernetes.rpc.routes.v1_pb2 import ListRoutesRequest
from pybernetes.rpc.routes.v1_pb2_grpc import RoutesStub

from .core import shared_ports, tracer
from .core.findings import Finding, LogRequest
from .core.snapshot import ListenerReport, Snapshot, SyncError

LOG_LINES: Final = 10
LOG_LINE_CHARS_MAX: Final = 500
LOG_BYTES_MAX: Final = 256 << 10
LOGS_MAX: Final = 20
"""The maximum number of findings, worst first, for which logs are fetched."""
TIMEOUT_S: Final = 3.0
"""The timeout for one log or report, so that a frozen component cannot block the diagnosis."""
FORBIDDEN: Final = "forbidden"

Addresses = Mapping[str, str]
"""The `host:port` of `scheduler`, `controller` and `proxy`; empty if they are not known."""


class Gap(NamedTuple):
    """A resource or report that could not be read, and was therefore not checked."""

    what: str
    """A resource such as `nodes` or `pods/log`, or a component."""
    reason: str

    @classmethod
    def of(cls, subject: str, error: errors.ApiError) -> Gap:
        """Return the gap for an API error."""
        return cls(subject, FORBIDDEN if isinstance(error, errors.Forbidden) else error.message)


async def with_logs(rest: Rest, findings: Sequence[Finding]) -> tuple[list[Finding], list[Gap]]:
    """Return the findings with the last lines of the logs that they request, and any gaps."""
    requests = list(dict.fromkeys(finding.wants_log for finding in findings if finding.wants_log))
    logs: dict[LogRequest, tuple[str, ...]] = {}
    gaps: set[Gap] = set()
    if len(requests) > LOGS_MAX:
        gaps.add(Gap("pods/log", f"only the first {LOGS_MAX} logs are read"))

    async def read(request: LogRequest) -> None:
        try:
            logs[request] = await log_tail(rest, request)
        except errors.ApiError as error:
            gaps.add(Gap.of("pods/log", error))

    async with asyncio.TaskGroup() as tasks:
        for request in requests[:LOGS_MAX]:
            tasks.create_task(read(request))
    completed = []
    for finding in findings:
        log = logs.get(finding.wants_log, ()) if finding.wants_log else ()
        completed.append(with_log(finding, log))
    return completed, sorted(gaps)


def with_log(finding: Finding, log: Sequence[str]) -> Finding:
    """Return a finding with its log attached, and with a hint if the log shows a known cause.

    The known causes are a limit of the ptrace-based tracer, which runs containers where user
    namespaces are forbidden, and a port conflict between hostNetwork pods.
    """
    return shared_ports.with_hint(tracer.with_log(finding, log))


async def log_tail(rest: Rest, request: LogRequest) -> tuple[str, ...]:
    """Return the end of a log, with long lines cut and repeats collapsed. Raises ApiError."""
    query = {
        "container": request.container,
        "previous": str(request.previous).lower(),
        "tailLines": str(LOG_LINES),
        "limitBytes": str(LOG_BYTES_MAX),
    }
    if request.sealed:  # the encrypted log of a deleted pod, which the API server decrypts
        query = {"sealed": request.sealed}
    path = path_of(Pod.resource, request.namespace, request.pod, "log")
    body = (await rest.request("GET", path, query, timeout_s=TIMEOUT_S)).body
    raw_lines = body.splitlines()[-LOG_LINES:]
    lines = (strip_escapes(raw.decode(errors="replace")) for raw in raw_lines)
    return tuple(_format_line(line, len([*repeats])) for line, repeats in groupby(lines))


def _format_line(line: str, count: int) -> str:
    truncated = line if len(line) <= LOG_LINE_CHARS_MAX else f"{line[:LOG_LINE_CHARS_MAX]}..."
    return truncated if count == 1 else f"{truncated} [{count} times]"


def read_faults(snapshot: Snapshot, directory: Path | None) -> list[Gap]:
    """Add the active node faults to a snapshot. Return a gap if their record is unreadable."""
    try:
        snapshot.faults = fault_directory.read(directory)
    except (OSError, ValueError) as error:
        return [Gap("node faults", str(error))]
    return []


async def read_reports(
    snapshot: Snapshot, access: Access, addresses: Addresses, namespace: str = ""
) -> list[Gap]:
    """Put the controllers' errors and the proxy's listeners into a snapshot. Return any gaps."""
    gaps = []

    async def read_controller(channel: grpc.aio.Channel) -> None:
        snapshot.sync_errors = await _read_sync_errors(channel)

    async def read_proxy(channel: grpc.aio.Channel) -> None:
        snapshot.listeners = await _read_listeners(channel, namespace)

    async def read(name: str, call: Callable[[grpc.aio.Channel], Awaitable[None]]) -> None:
        try:
            await call_component(name, access, addresses, call)
        except errors.ApiError as error:
            gaps.append(Gap.of(name, error))

    snapshot.sync_errors = ()
    snapshot.listeners = {}
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(read("controller", read_controller))
        # Skip the proxy if the cluster is known to have none, as on macOS. If no address at all is
        # known, try anyway, so that the failure is recorded as a gap.
        if "proxy" in addresses or not addresses:
            tasks.create_task(read("proxy", read_proxy))
    return sorted(gaps)


async def call_component[T](
    component: str,
    access: Access,
    addresses: Addresses,
    call: Callable[[grpc.aio.Channel], Awaitable[T]],
) -> T:
    """Call a component, which authorizes the caller's certificate itself. Raises ApiError."""
    if component not in addresses:
        raise errors.Unavailable("only available on a control-plane machine of the cluster")
    if not isinstance(access.tls, TlsFiles):
        raise errors.Unauthorized("needs a client certificate, not a token")
    try:
        async with dial(addresses[component], access.tls) as channel:
            return await call(channel)
    except grpc.aio.AioRpcError as error:
        raise api_error(error) from None


async def _read_sync_errors(channel: grpc.aio.Channel) -> list[SyncError]:
    reply = await ControllersStub(channel).List(ListControllersRequest(), timeout=TIMEOUT_S)
    failing = [
        (controller.name, controller.last_error)
        for controller in reply.controllers
        if controller.failing
    ]
    return [
        SyncError(name, error.key, error.message, datetime.fromisoformat(error.time))
        for name, error in failing
        if error.time
    ]


async def _read_listeners(
    channel: grpc.aio.Channel, namespace: str
) -> dict[str, list[ListenerReport]]:
    """Return the proxy's listeners by Service. Its RPC calls each of them a route."""
    listeners: dict[str, list[ListenerReport]] = {}
    request = ListRoutesRequest(namespace=namespace)
    while True:
        reply = await RoutesStub(channel).List(request, timeout=TIMEOUT_S)
        for route in reply.routes:
            unhealthy = tuple(backend.address for backend in route.backends if not backend.healthy)
            report = ListenerReport(
                port_name=route.port_name,
                address=route.address,
                backend_count=route.backend_count,
                healthy_backend_count=route.healthy_backend_count,
                unhealthy_backends=unhealthy,
                error=route.error,
            )
            listeners.setdefault(route.service, []).append(report)
        if not reply.next_page_token:
            return listeners
        request.page_token = reply.next_page_token
