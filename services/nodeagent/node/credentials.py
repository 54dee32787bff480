"""The node's TLS credentials: provided by flags, or requested from the cluster.

Most nodes get theirs by flags. The others "join" by TLS bootstrapping, and only they import the
module `joining`.
"""

import socket
import ssl
from collections import Counter
from dataclasses import field, replace
from pathlib import Path

import grpc

from pybernetes.client import kubeconfig
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import Clock
from pybernetes.component.config import ConfigError, overlaid
from pybernetes.component.tls import TlsFiles, tls_files
from pybernetes.contracts import node_agents
from pybernetes.formats.certificates import certificates_in
from pybernetes.formats.x509 import names_of
from pybernetes.primitives.dataclass import dataclass

from ..config import Config


@dataclass(frozen=True, slots=True)
class Credentials:
    """The node's client and serving certificates, and the API server's address."""

    apiserver: str
    client: TlsFiles | None
    """The client certificate for the API server; None disables TLS."""
    serving: TlsFiles | None
    """The serving certificate for the kubelet API."""
    directory: Path | None = None
    """The directory of bootstrapped certificates; None if flags provided them."""
    renew_errors: Counter[str] = field(default_factory=Counter, compare=False)
    """The number of failed attempts to get a certificate, by the certificate's file name."""

    def annotations(self) -> dict[str, str]:
        """Return a Node annotation with the common name of the CA that a joined node trusts.

        The result is empty for a node whose credentials came from flags.
        """
        if self.directory is None or self.client is None:
            return {}
        first = certificates_in(self.client.ca.read_bytes())[0].decode()
        return {node_agents.CA: names_of(ssl.PEM_cert_to_DER_cert(first)).common_name}

    def apply_to(self, config: Config) -> Config:
        """Return the config updated to use these credentials."""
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
    """Merge the cluster's node settings from the kubeconfig into the config.

    Explicit flags take precedence. The node name defaults to the hostname. Raises ConfigError.
    """
    kubeconfig_path = config.data_dir / "kubeconfig"
    source = kubeconfig_path if kubeconfig_path.exists() else config.bootstrap_kubeconfig
    if source is None or config.tls_cert is not None:
        return config
    try:
        settings = kubeconfig.node_settings(source)
    except kubeconfig.KubeconfigError as error:
        raise ConfigError(f"--bootstrap-kubeconfig: {error}") from error
    defaults = {"node-name": socket.gethostname().lower()}
    return overlaid(config, "pybernetes-nodeagent", defaults | dict(settings))


async def credentials_of(config: Config, clock: Clock) -> Credentials:
    """Return the node's credentials; a new node first waits for TLS bootstrapping.

    Raises ConfigError if that fails.
    """
    provided = tls_files(config.tls_ca, config.tls_cert, config.tls_key)
    kubeconfig_path = config.data_dir.absolute() / "kubeconfig"
    should_join = provided is None and (config.bootstrap_kubeconfig or kubeconfig_path.exists())
    if not should_join:
        return Credentials(config.apiserver, client=provided, serving=provided)
    from .joining import bootstrap_credentials

    apiserver, client, serving, directory = await bootstrap_credentials(
        config, clock, kubeconfig_path
    )
    return Credentials(apiserver, client=client, serving=serving, directory=directory)


async def renew_certs(
    credentials: Credentials,
    config: Config,
    client: ObjectsClient,
    channel: grpc.aio.Channel,
    clock: Clock,
) -> None:
    """Rotate the certificates before they expire, without dropping connections.

    Returns immediately if flags provided the certificates.
    """
    if credentials.directory is not None:
        from .joining import renew

        await renew(credentials.directory, credentials.renew_errors, config, client, channel, clock)


def address_towards(target: str) -> str:
    """Return the local source address for `host:port`; empty if the target is local."""
    host, _, port = target.rpartition(":")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((host, int(port)))  # sends nothing
        except OSError:
            return ""
        source: str = probe.getsockname()[0]
    return "" if source == host or source.startswith("127.") else source
