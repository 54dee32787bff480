"""Settings of pybernetes-apiserver.

Through its base class, `Config` also has the flags for authentication, authorization, encryption,
auditing and flow control.
"""

import ipaddress
import sys
from collections.abc import Mapping
from pathlib import Path

from pybernetes.component.config import check_address, checking, option
from pybernetes.contracts import waits
from pybernetes.contracts.metrics_targets import parse as parse_targets
from pybernetes.machinery import durations, releases
from pybernetes.primitives.dataclass import dataclass

from .core.rules import ips
from .core.service_endpoints import Endpoint, endpoints_of
from .settings import worker_count
from .settings.admission_plugins import enabled_plugins
from .settings.options import FlowControlOptions

PORT = 6443
PORT_MAX = 65535
_UNLIMITED_LIFETIME_S = 1 << 32
TOKEN_LIFETIME_MIN_S = 10
"""The lowest --service-account-max-token-expiration.

Differs: Kubernetes requires at least an hour, which is too long for testing renewal.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Config(FlowControlOptions):
    """The Kubernetes API server (kube-apiserver), over REST and gRPC."""

    listen: str = option(
        "127.0.0.1:6443", "address for REST clients such as kubectl; also serves gRPC"
    )
    strict: bool = option(
        True, "treat another spelling of an opaque JSON value as a change, as Kubernetes does"
    )
    node_faults: Path | None = option(None, "directory with the faults of `pybernetes node`")
    extra_listen: str = option(
        "", "second address like --listen, for pods that cannot reach that one"
    )
    bind_address: str = option(
        "", "IP address to listen on (one IP family only); overrides the host of --listen"
    )
    secure_port: int | None = option(
        None, "port to listen on; overrides the port of --listen and the default --advertise-port"
    )
    grpc_listen: str = option(
        "127.0.0.1:6444", "gRPC address for the other components; may equal --listen"
    )
    workers: int = option(
        1,
        "processes that serve the same addresses, each with its own watch caches; 0 means half of"
        f" the CPUs, at most {worker_count.AUTOMATIC_MAX}",
        minimum=0,
        maximum=worker_count.WORKERS_MAX,
    )
    etcd_servers: tuple[str, ...] = option(
        ("127.0.0.1:2379",), "store or etcd members, as host:port or URL"
    )
    etcd_ca: Path | None = option(
        None, "CA certificate that verifies the store (PEM)", alias="--etcd-cafile"
    )
    etcd_cert: Path | None = option(
        None, "client certificate for the store (PEM)", alias="--etcd-certfile"
    )
    etcd_key: Path | None = option(
        None, "private key for --etcd-cert (PEM)", alias="--etcd-keyfile"
    )
    external_etcd: bool = option(
        False, "--etcd-servers is not the built-in store, so call it through h2 on either transport"
    )
    tls_ca: Path | None = option(
        None, "CA certificate that verifies clients and node agents (PEM)", alias="--client-ca-file"
    )
    tls_cert: Path | None = option(None, "serving certificate (PEM)", alias="--tls-cert-file")
    tls_key: Path | None = option(
        None, "private key for --tls-cert (PEM)", alias="--tls-private-key-file"
    )
    token_file: Path | None = option(
        None,
        'static bearer tokens, a CSV file of token,user,uid,"group1,group2"',
        alias="--token-auth-file",
    )
    enable_admission_plugins: tuple[str, ...] = option(
        (), "admission plugins to enable besides the defaults"
    )
    disable_admission_plugins: tuple[str, ...] = option((), "admission plugins to disable")
    admission_control_config_file: Path | None = option(
        None, "AdmissionConfiguration file for PodSecurity and other plugins"
    )
    service_account_key: Path | None = option(
        None,
        "private key that signs service account tokens (PEM); further keys in the file only"
        " verify. If unset, a restart invalidates all tokens",
        alias="--service-account-signing-key-file",
    )
    service_account_issuer: str = option(
        "https://kubernetes.default.svc.cluster.local",
        "issuer and default audience of service account tokens",
    )
    service_account_max_token_expiration: str = option(
        "", "maximum lifetime of a service account token, such as 24h; empty means no limit"
    )
    service_account_jwks_uri: str = option(
        "", "JWKS URI in the OIDC discovery document; if empty, derived from the issuer"
    )
    service_cidr: str = option(
        "10.96.0.0/16",
        "IP range for the cluster IPs of Services, or one of each IP family, separated by a comma",
        alias="--service-cluster-ip-range",
    )
    rootless: bool = option(
        False, "allow endpoints in 127/8 outside 127.0.0.0/24, as a --service-cidr in 127/8 does"
    )
    load_balancer_cidr: str = option(
        "", "range that is not chosen for cluster IPs before 1.33, which has no IPAddress objects"
    )
    node_port_range: str = option(
        "30000-32767",
        "port range for NodePort Services, as FIRST-LAST or FIRST+OFFSET",
        alias="--service-node-port-range",
    )
    advertise_address: str = option(
        "127.0.0.1", "endpoint IP of the `kubernetes` Service; empty means no endpoint"
    )
    endpoint_reconciler_type: str = option(
        "master-count",
        "endpoints of the `kubernetes` Service: master-count (this server only), lease (all live"
        " servers; use it when several share a store) or none",
    )
    control_plane_node: str = option(
        "", "Node that gets the label node-role.kubernetes.io/control-plane when it registers"
    )
    default_toleration_s: int = option(
        waits.TOLERATION_S,
        "default tolerationSeconds for the not-ready and unreachable node taints",
        minimum=0,
    )
    controlled_pod_toleration_s: int | None = option(
        None,
        "--default-toleration-s for pods that have a controller; if unset, the same value",
        minimum=0,
    )
    advertise_port: int = option(
        PORT, "endpoint port of the `kubernetes` Service", minimum=0, maximum=65535
    )
    component_endpoints: tuple[str, ...] = option(
        (), "components to publish as Services for monitoring, as NAME=ADDRESS:PORT"
    )
    metrics_targets: tuple[str, ...] = option(
        (), "this machine's components, for /metrics/targets, as JOB/INSTANCE=URL"
    )
    addons: bool = option(
        True, "serve the VPA and metrics.k8s.io APIs, and create a default StorageClass"
    )
    resource_metrics_discovery: bool = option(
        True, "list the built-in metrics.k8s.io API in discovery, which `kubectl top` needs"
    )
    emulated_version: str = option(
        "",
        f"Kubernetes release whose API to serve, {releases.SUPPORTED} or latest; empty means"
        f" {releases.DEFAULT.name}",
    )
    feature_gates: tuple[str, ...] = option((), "feature gates, as NAME=true or NAME=false")
    compaction_interval_s: float = option(
        300.0,
        "maximum seconds between compactions of the store's history; 0 disables them",
        minimum=0,
    )
    etcd_compaction_interval: str = option(
        "", "overrides --compaction-interval-s with a duration, such as 5m"
    )

    @property
    def token_lifetime_max_s(self) -> int:
        """The longest lifetime of a service account token. Raises ValueError."""
        text = self.service_account_max_token_expiration
        return durations.parse(text) // 1_000_000_000 if text else _UNLIMITED_LIFETIME_S

    def __post_init__(self) -> None:
        """Translate kube-apiserver's flags, then validate. Raises ValueError."""
        for name, value in _overridden_fields(self).items():
            object.__setattr__(self, name, value)
        with checking("--service-cidr", self.service_cidr):
            if len(set(self.ip_families)) < len(self.ip_families):
                raise ValueError("must have at most one range of each IP family")
            if any(ipaddress.ip_network(cidr).num_addresses == 1 for cidr in self.service_cidrs):
                raise ValueError("a range has no room for Services")
        if self.load_balancer_cidr:
            with checking("--load-balancer-cidr", self.load_balancer_cidr):
                ipaddress.ip_network(self.load_balancer_cidr)
        if self.advertise_address:
            with checking("--advertise-address", self.advertise_address):
                ipaddress.ip_address(self.advertise_address)
        with checking("--endpoint-reconciler-type", self.endpoint_reconciler_type):
            if self.endpoint_reconciler_type not in ("master-count", "lease", "none"):
                raise ValueError('supported values: "master-count", "lease", "none"')
            if self.endpoint_reconciler_type == "lease" and not self.advertise_address:
                raise ValueError("requires --advertise-address")
        with checking("--workers", self.workers):
            if self.workers > 1 and sys.platform != "linux":
                raise ValueError("several workers require Linux")
            if self.workers > 1 and not (self.tls_cert and self.service_account_key):
                raise ValueError("several workers require --tls-cert and --service-account-key")
        # The following settings are parsed only for the errors that they raise.
        enabled_plugins(self.enable_admission_plugins, self.disable_admission_plugins)
        releases.parse(self.emulated_version, self.feature_gates)
        _check_advertised_address(self)
        endpoints_of(self.component_endpoints)
        parse_targets(self.metrics_targets)
        if not self.etcd_servers:
            raise ValueError("--etcd-servers: Required value")
        lifetime = self.service_account_max_token_expiration
        with checking("--service-account-max-token-expiration", lifetime):
            if self.token_lifetime_max_s < TOKEN_LIFETIME_MIN_S:
                raise ValueError(f"must be at least {TOKEN_LIFETIME_MIN_S}s")
        uri = self.service_account_jwks_uri
        if uri and not uri.startswith("https://"):
            raise ValueError(f"--service-account-jwks-uri: requires https scheme, got {uri}")
        with checking("--node-port-range", self.node_port_range):
            first, last = self.node_ports
            if not 0 < first <= last <= PORT_MAX:
                raise ValueError("must be an ascending range of ports from 1 to 65535")

    @property
    def release(self) -> releases.Release:
        """The emulated release. Raises ValueError."""
        return releases.parse(self.emulated_version, self.feature_gates)

    @property
    def service_cidrs(self) -> tuple[str, ...]:
        """The Service ranges in canonical form, the primary one first. Raises ValueError."""
        texts = self.service_cidr.split(",")
        return tuple(str(ipaddress.ip_network(text.strip())) for text in texts)

    @property
    def ip_families(self) -> tuple[str, ...]:
        """The families of `service_cidrs`."""
        return tuple("IPv6" if ":" in cidr else "IPv4" for cidr in self.service_cidrs)

    @property
    def components(self) -> Mapping[str, Endpoint]:
        """The endpoints of the other components. Raises ValueError."""
        return endpoints_of(self.component_endpoints)

    @property
    def rest_addresses(self) -> tuple[str, ...]:
        """The addresses on which REST is served."""
        return (self.listen, self.extra_listen) if self.extra_listen else (self.listen,)

    @property
    def compacts(self) -> bool:
        """Whether this server compacts the store's history."""
        return bool(self.compaction_interval_s)

    @property
    def shares_port(self) -> bool:
        """Whether gRPC shares the REST port."""
        return self.grpc_listen == self.listen

    @property
    def node_ports(self) -> tuple[int, int]:
        """First and last node port. Raises ValueError."""
        first, has_offset, offset = self.node_port_range.partition("+")
        if has_offset:
            return int(first), int(first) + int(offset)
        first, has_last, last = first.partition("-")
        return int(first), int(last if has_last else first)


def _check_advertised_address(config: Config) -> None:
    """Refuse an address that no endpoint may have. Differs: loopback is allowed."""
    address = config.advertise_address
    is_published = config.endpoint_reconciler_type != "none"
    if not address or not is_published:
        return
    is_before_1_37 = config.release.predates("1.37")
    if is_before_1_37:
        return
    if not ipaddress.ip_address(address).is_loopback:
        # Raise the first error.
        for cause in ips.reachable("--advertise-address", address):
            raise ValueError(f"{cause.field}: {cause.message}")


def _overridden_fields(config: Config) -> dict[str, object]:
    """Return the fields that other flags override, such as `listen` by --secure-port.

    Most of those flags exist for compatibility with kube-apiserver. Raises ValueError.
    """
    overrides: dict[str, object] = {"workers": config.workers or worker_count.automatic()}
    host, _, port = config.listen.rpartition(":")
    if config.bind_address:
        with checking("--bind-address", config.bind_address):
            address = ipaddress.ip_address(config.bind_address)
        host = f"[{address}]" if address.version == 6 else str(address)
        overrides["listen"] = f"{host}:{port}"
    if config.secure_port is not None:
        with checking("--secure-port", config.secure_port):
            if not 0 < config.secure_port <= PORT_MAX:
                raise ValueError("must be 1 to 65535")
        overrides["listen"] = f"{host}:{config.secure_port}"
        if config.advertise_port == PORT:
            overrides["advertise_port"] = config.secure_port
    if config.etcd_compaction_interval:
        with checking("--etcd-compaction-interval", config.etcd_compaction_interval):
            if (interval_ns := durations.parse(config.etcd_compaction_interval)) < 0:
                raise ValueError("must not be negative")
        overrides["compaction_interval_s"] = interval_ns / 1e9
    overrides["etcd_servers"] = tuple(
        _without_scheme(server, config) for server in config.etcd_servers
    )
    return overrides


def _without_scheme(server: str, config: Config) -> str:
    """Return an etcd server as host:port. Raises ValueError if its URL contradicts --etcd-ca."""
    scheme, _, address = server.partition("://")
    with checking("--etcd-servers", server):
        if scheme == "https" and config.etcd_ca is None:
            raise ValueError("https requires --etcd-ca, --etcd-cert and --etcd-key")
        if scheme == "http" and config.etcd_ca is not None:
            raise ValueError("http cannot be used with --etcd-ca")
    address = address.rstrip("/") if scheme in ("http", "https") else server
    check_address(address, "--etcd-servers")
    return address
