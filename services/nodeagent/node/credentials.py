"""The node's TLS credentials: given certificates, or ones requested from the cluster.

Most nodes are given theirs; `joining` is loaded by the others only.
"""

import socket
import ssl
from collections import Counter
from dataclasses import field, replace
from pathlib import Path

import grpc

from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import Clock
from pybernetes.component.config import ConfigError, overlaid
from pybernetes.component.tls import TlsFiles, tls_files
from pybernetes.machinery import node_agents
from pybernetes.machinery.dataclass import dataclass
from pybernetes.transport.ca_bundles import certificates_in
from pybernetes.transport.subjects import names_of

from ..config import Config


@dataclass(frozen=True, slots=True)
class Credentials:
    """What a node shows, and to whom."""

    apiserver: str
    client: TlsFiles | None
    """For the API server; None: plain text."""
    serving: TlsFiles | None
    """For those who call the node."""
    directory: Path | None = None
    """Where those are that it asks for itself; None: it was given them."""
    renew_errors: Counter[str] = field(default_factory=Counter, compare=False)
    """Failed attempts to get a certificate, by its `Purpose.file_name`."""

    def annotations(self) -> dict[str, str]:
        """Return the Node annotation that names a joined node's own copy of the CA."""
        if self.directory is None or self.client is None:
            return {}
        first = certificates_in(self.client.ca.read_bytes())[0].decode()
        return {node_agents.CA: names_of(ssl.PEM_cert_to_DER_cert(first)).common_name}

    def applied(self, config: Config) -> Config:
        """Return settings that name these."""
        if self.directory is None or self.serving is None:
            return config
        files = self.serving
        return replace(
            config,
            apiserver=self.apiserver,
            external_ip=config.external_ip or address_towards(self.apiserver),
            tls_ca=files.ca,
            tls_cert=files.cert,
            tls_key=files.key,
        )


def with_cluster_settings(config: Config) -> Config:
    """Return settings with those that the cluster has for its nodes, by its kubeconfig.

    What was given otherwise is kept. A node without a name has its machine's. Raises ConfigError.
    """
    own = config.data_dir / "kubeconfig"
    source = own if own.exists() else config.bootstrap_kubeconfig
    if source is None or config.tls_cert is not None:
        return config
    from pybernetes.client import kubeconfig

    try:
        told = kubeconfig.node_settings(source)
    except kubeconfig.KubeconfigError as error:
        raise ConfigError(f"--bootstrap-kubeconfig: {error}") from error
    usual = {"node-name": socket.gethostname().lower()}
    return overlaid(config, "pybernetes-nodeagent", usual | dict(told))


async def credentials_of(config: Config, clock: Clock) -> Credentials:
    """Return the node's credentials; a newcomer joins first, however long that takes.

    Raises ConfigError when it cannot.
    """
    given = tls_files(config.tls_ca, config.tls_cert, config.tls_key)
    own = config.data_dir.absolute() / "kubeconfig"
    if given is not None or not (config.bootstrap_kubeconfig or own.exists()):
        return Credentials(config.apiserver, given, given)
    from .joining import joined

    return await joined(config, clock, own)


async def renewing(
    credentials: Credentials,
    config: Config,
    client: ObjectsClient,
    channel: grpc.aio.Channel,
    clock: Clock,
) -> None:
    """Get the next certificates before those that there are end; no connection breaks.

    Returns at once where the node was given its certificates.
    """
    if credentials.directory is not None:
        from .joining import renew

        await renew(credentials, config, client, channel, clock)


def address_towards(target: str) -> str:
    """Return this machine's address on the way to `host:port`; empty if that is here, too."""
    host, _, port = target.rpartition(":")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((host, int(port)))  # sends nothing
        except OSError:
            return ""
        own: str = probe.getsockname()[0]
    return "" if own == host or own.startswith("127.") else own
