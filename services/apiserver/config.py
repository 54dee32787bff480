"""Settings of pybernetes-apiserver."""

import ipaddress
from collections.abc import Mapping
from pathlib import Path

from pybernetes.component.config import option
from pybernetes.machinery import durations
from pybernetes.machinery.dataclass import dataclass

from .admission.selection import acting
from .core.components import Endpoint, endpoints_of
from .flow_control.options import FlowControlOptions

TOKEN_LIFETIME_MIN_S = 10
"""Differs: Kubernetes wants at least an hour, which is too long to test renewal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Config(FlowControlOptions):
    """Flags of pybernetes-apiserver. Each is also PYBERNETES_APISERVER_<NAME>."""

    listen: str = option(
        "127.0.0.1:6443", "where kubectl and client libraries speak REST, and gRPC is served, too"
    )
    grpc_listen: str = option(
        "127.0.0.1:6444",
        "where our own services speak gRPC; it may be the same as `listen`",
    )
    etcd_servers: tuple[str, ...] = option(
        ("127.0.0.1:2379",), "members of the store, host:port, comma-separated"
    )
    etcd_ca: Path | None = option(None, "authority of the store's certificates, PEM")
    etcd_cert: Path | None = option(None, "our certificate towards the store, PEM")
    etcd_key: Path | None = option(None, "its private key, PEM")
    tls_ca: Path | None = option(None, "authority of clients and node agents, PEM")
    tls_cert: Path | None = option(None, "our certificate, PEM")
    tls_key: Path | None = option(None, "its private key, PEM")
    token_file: Path | None = option(
        None, 'static bearer tokens, a CSV of token,user,uid,"group1,group2"'
    )
    enable_admission_plugins: tuple[str, ...] = option(
        (), "plugins that judge writes beside those that do by default; comma-separated"
    )
    disable_admission_plugins: tuple[str, ...] = option(
        (), "NamespaceLifecycle, ServiceAccount: what need not be true of writes; comma-separated"
    )
    admission_control_config_file: Path | None = option(
        None, "AdmissionConfiguration: how PodSecurity and other plugins are set up, YAML"
    )
    service_account_key: Path | None = option(
        None,
        "private key that signs tokens of service accounts, PEM; without it they end with us. "
        "Tokens of further keys in the file are good, too",
    )
    service_account_issuer: str = option(
        "https://kubernetes.default.svc.cluster.local",
        "who issues tokens of service accounts, and for whom they are meant by default",
    )
    service_account_max_token_expiration: str = option(
        "", "longest lifetime of a service account token, as 24h; empty: whatever is requested"
    )
    service_account_jwks_uri: str = option(
        "",
        "where others find the keys that check these tokens; by default at the issuer, which is "
        "this server's name in the cluster",
    )
    service_cidr: str = option("10.96.0.0/16", "network from which services get their addresses")
    node_port_range: str = option("30000-32767", "ports for services of type NodePort")
    advertise_address: str = option(
        "127.0.0.1", "address behind the Service `kubernetes`; empty: no such endpoint"
    )
    default_toleration_s: int = option(300, "how long pods stay on a node in trouble")
    controlled_pod_toleration_s: int | None = option(
        None, "the same for pods that have a controller (default: --default-toleration-s)"
    )
    advertise_port: int = option(6443, "port behind the Service `kubernetes`")
    component_endpoints: tuple[str, ...] = option(
        (), "NAME=ADDRESS:PORT of each component that monitoring is to find by a Service"
    )
    compaction_interval_s: float = option(
        300.0, "the store's history is dropped after this long, twice this at most; 0: never"
    )

    @property
    def token_lifetime_max_s(self) -> int:
        """The longest lifetime of a service account token. Raises ValueError."""
        text = self.service_account_max_token_expiration
        return durations.parse(text) // 1_000_000_000 if text else 1 << 32

    def __post_init__(self) -> None:
        """Refuse settings that make no sense: ValueError."""
        ipaddress.ip_network(self.service_cidr)
        acting(self.enable_admission_plugins, self.disable_admission_plugins)
        endpoints_of(self.component_endpoints)
        if not self.etcd_servers:
            raise ValueError("etcd_servers: name at least one member of the store")
        if self.token_lifetime_max_s < TOKEN_LIFETIME_MIN_S:
            raise ValueError(
                f"service_account_max_token_expiration: must be at least {TOKEN_LIFETIME_MIN_S}s"
            )
        uri = self.service_account_jwks_uri
        if uri and not uri.startswith("https://"):
            raise ValueError(f"service_account_jwks_uri: requires https scheme, got {uri}")
        first, last = self.node_ports
        if not 0 < first <= last < 1 << 16:
            raise ValueError(f"node_port_range: expected FIRST-LAST, got {self.node_port_range}")

    @property
    def components(self) -> Mapping[str, Endpoint]:
        """Where other components listen. Raises ValueError."""
        return endpoints_of(self.component_endpoints)

    @property
    def shares_port(self) -> bool:
        """Whether gRPC has no port of its own."""
        return self.grpc_listen == self.listen

    @property
    def node_ports(self) -> tuple[int, int]:
        """First and last node port. Raises ValueError."""
        first, _, last = self.node_port_range.partition("-")
        return int(first), int(last)
