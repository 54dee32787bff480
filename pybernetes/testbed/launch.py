"""Prepares one copy of an operator under test.

The operator gets credentials, a serving certificate and a fault proxy. The cluster's webhook
configurations are changed to call it. `pyb.operator` and the explorer both use this.

`deploy` stands for the manifests that the operator's project ships. With it, the operator also gets
the arguments, variables and files of its container there. If the host allows it, it then runs in a
`sandbox`.
"""

import os
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from pybernetes.client.connection import Connection
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.ports import reserved_port
from pybernetes.linux.temporary import temporary_directory
from pybernetes.machinery.names import PORT_MAX
from pybernetes.primitives.dataclass import dataclass

from . import accounts
from .core.client_configs import ServicePort
from .core.faults import Faults
from .core.requests import RequestLog
from .operator import QUIET_S, Command, Operator, check_command
from .proxy.server import FaultProxy
from .webhooks import Redirection, certificate

if TYPE_CHECKING:
    from .core.deployments import Deploy
    from .sandbox import Sandbox

CERTIFICATE_SUBDIR = "k8s-webhook-server/serving-certs"
"""Where controller-runtime looks for its serving certificate, below $TMPDIR."""


@dataclass(frozen=True, slots=True)
class Settings:
    """How an operator is run; see `pyb.operator`. Raises ValueError."""

    deploy: "Deploy | None" = None
    service_account: str = ""
    env: Mapping[str, str] | None = None
    cwd: Path | None = None
    webhook_service: str = ""
    webhook_port: int = 0
    host_network: bool = False

    def __post_init__(self) -> None:
        if self.deploy and self.webhook_service:
            raise ValueError("webhook_service: not with deploy, which finds the webhooks itself")
        if self.host_network and not self.deploy:
            raise ValueError("host_network: needs deploy; without it, the host's network is used")
        if self.webhook_port and not (self.has_webhooks and 0 < self.webhook_port <= PORT_MAX):
            raise ValueError(
                f"webhook_port: {self.webhook_port}: must be a port, and needs webhook_service, or"
                " deploy with webhooks"
            )

    @property
    def has_webhooks(self) -> bool:
        """Whether the API server is to call the operator."""
        return bool(self.webhook_service or (self.deploy and self.deploy.webhooks))

    @property
    def is_exclusive(self) -> bool:
        """Whether only one copy can run at a time, because it has fixed ports on the host."""
        if self.deploy is None:
            return bool(self.webhook_port)
        from .sandbox import can_isolate

        return self.host_network or not can_isolate()


@asynccontextmanager
async def launch(
    command: Command,
    settings: Settings,
    connection: Connection,
    *,
    kubeconfig: Path,
    ca_dir: Path | None,
    namespace: str,
    faults: Faults | None = None,
    log: RequestLog | None = None,
    quiet_s: float = QUIET_S,
) -> AsyncIterator[Operator]:
    """Yield an operator that has not started yet, and kill it afterwards. Raises ValueError.

    `connection` and `kubeconfig` are the administrator's. The caller must already have installed
    `settings.deploy`. The webhooks stay redirected until `Operator.webhooks.restore` is called.
    """
    check_command(command)
    deploy = settings.deploy
    account = settings.service_account
    client = connection.client
    if deploy and not account:
        account = f"{deploy.pod.metadata.namespace}/{deploy.pod.spec.service_account_name}"
    async with AsyncExitStack() as stack:
        directory = stack.enter_context(temporary_directory(prefix="pybernetes-run-"))
        credentials = await accounts.of_operator(
            kubeconfig, directory, ca_dir, client, account, namespace
        )
        proxy = await stack.enter_async_context(FaultProxy(credentials, faults=faults, log=log))
        certificate_dir = directory / "tmp" / CERTIFICATE_SUBDIR
        _write_files({certificate_dir / name: content for name, content in certificate().items()})
        env = {"TMPDIR": str(directory / "tmp")}
        sandbox = None
        # Choose the `ports` on which the operator serves webhooks. With `deploy`, the manifests
        # give one for each webhook Service. With `webhook_service`, there is a single free port.
        # `webhook_port` overrides both.
        declared_ports = deploy.ports if deploy else {}
        port_by_service = {
            service: settings.webhook_port or port for service, port in declared_ports.items()
        }
        ports = sorted(set(port_by_service.values()))
        if settings.webhook_service:
            ports = [settings.webhook_port or stack.enter_context(reserved_port())]
        if ports:
            env |= {"WEBHOOK_PORT": str(ports[0]), "WEBHOOK_CERT_DIR": str(certificate_dir)}
        if deploy:
            command, variables, sandbox = await _emulate_container(
                command, settings, client, proxy, directory
            )
            env |= variables
        if sandbox:
            stack.push_async_callback(sandbox.aclose)
        env |= settings.env or {}
        if deploy and env.get("ENABLE_WEBHOOKS") == "false":  # kubebuilder's switch
            ports = []
        operator = Operator(
            command, proxy, env=env, cwd=settings.cwd, quiet_s=quiet_s, sandbox=sandbox, ports=ports
        )
        if ports:
            operator.webhooks = Redirection(client)
            await _redirect_webhooks(operator.webhooks, settings, sandbox, ports, port_by_service)
        yield await stack.enter_async_context(operator)


async def _redirect_webhooks(
    webhooks: Redirection,
    settings: Settings,
    sandbox: "Sandbox | None",
    ports: Sequence[int],
    port_by_service: Mapping[ServicePort, int],
) -> None:
    """Make the API server call the operator's `ports`. After a failure, undo what was done."""
    async with AsyncExitStack() as on_failure:
        on_failure.push_async_callback(webhooks.restore)
        if settings.deploy:
            on_host = {port: sandbox.publish(port) if sandbox else port for port in ports}
            routes = {service: on_host[port] for service, port in port_by_service.items()}
            await webhooks.add(settings.deploy.webhooks, routes)
        else:
            await webhooks.redirect(settings.webhook_service, ports[0])
        on_failure.pop_all()


async def _emulate_container(
    command: Command, settings: Settings, client: ObjectsClient, proxy: FaultProxy, directory: Path
) -> tuple[Command, Mapping[str, str], "Sandbox | None"]:
    """Write the container's files; return the whole command, its variables, and its sandbox."""
    from .core import containers  # only `deploy` needs these
    from .deploy import inputs_of
    from .sandbox import Sandbox, can_isolate, host_path

    assert settings.deploy is not None
    inputs = await inputs_of(settings.deploy, client, settings.env or {})
    sandbox = None
    host_paths = {path: host_path(directory, path) for path in inputs.files}
    _write_files({host_paths[path]: content for path, content in inputs.files.items()})
    if can_isolate():
        ports = [port.container_port for port in settings.deploy.container.ports]
        ports += (*settings.deploy.ports.values(), settings.webhook_port)
        sandbox = Sandbox(directory, proxy.kubeconfig, ports, host_network=settings.host_network)
    else:
        # The files cannot be mounted, so arguments and variables must name their host paths.
        inputs = containers.outside_a_pod(
            inputs, {path: str(on_host) for path, on_host in host_paths.items()}
        )
    command = containers.command_with([os.fspath(word) for word in command], inputs.arguments)
    return command, {**inputs.env, **(sandbox.variables if sandbox else {})}, sandbox


def _write_files(files: Mapping[Path, bytes | None]) -> None:
    """Write files with their parent directories. None in place of content creates a directory."""
    for path, content in files.items():
        (path if content is None else path.parent).mkdir(parents=True, exist_ok=True)
        if content is not None:
            path.write_bytes(content)
