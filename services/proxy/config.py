"""Settings of pybernetes-proxy."""

import ipaddress
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path

from pybernetes.component.config import ConfigError, checking, option, overlaid
from pybernetes.component.options import ComponentOptions
from pybernetes.contracts import ingress_ports
from pybernetes.linux.high_ports import on_loopback
from pybernetes.linux.rootless_network import RootlessNetwork
from pybernetes.primitives.dataclass import dataclass
from pybernetes.transport import targets

from .core.service_routes import Networks
from .core.table import PROTOCOLS, Front

INTERFACE_NAME_BYTES_MAX = 15


@dataclass(frozen=True, slots=True, kw_only=True)
class Config(ComponentOptions):
    """The Service proxy (kube-proxy) and cluster DNS."""

    listen: str = option("127.0.0.1:10256", "address for /metrics and /healthz (HTTPS) and gRPC")
    strict: bool = option(True, "use Kubernetes' sync period and DNS TTL, not shorter ones")
    kubeconfig: Path | None = option(
        None,
        "kubeconfig of a joined node; provides the API server, credentials and network settings",
    )
    cluster_cidr: str = option("10.244.0.0/16", "IP range of all pods")
    service_cidr: str = option(
        "10.96.0.0/16", "IP range of Services; within 127.0.0.0/8 when rootless"
    )
    private_service_cidr: str = option(
        "",
        "IP range of a rootless cluster's private ClusterIPs, such as 10.96.0.0/16; "
        "--service-cidr must then be its loopback form, 127.96.0.0/16, where the proxy listens",
    )
    load_balancer_cidr: str = option(
        "", "IP range of load balancers; this machine takes all its addresses as its own"
    )
    reserved_addresses: tuple[str, ...] = option(
        (), "comma-separated ip:port addresses that no Service may take, such as the API server's"
    )
    dns_address: str = option("10.96.0.10", "IP address of cluster DNS; empty disables DNS")
    dns_port: int = option(
        53, "UDP and TCP port of cluster DNS; 0 picks a free port", minimum=0, maximum=65535
    )
    cluster_domain: str = option("cluster.local", "DNS domain of the cluster")
    resolv_conf: Path = option(
        Path("/etc/resolv.conf"), "resolv.conf with the upstream DNS servers"
    )
    data_dir: Path | None = option(None, "directory that keeps the routing table across restarts")
    local_bridge: str = option(
        "", "pod bridge of a single-machine cluster; if unset, its other machines may reach pods"
    )
    no_masquerade: tuple[str, ...] = option(
        (), "comma-separated CIDRs that see pod IPs as the source, instead of this machine's"
    )
    vxlan_port: int = option(
        8472, "UDP port of VXLAN; the same on all machines", minimum=1, maximum=65535
    )
    ingress: str = option(
        "auto",
        "Ingress and Gateway API controller: auto, off, or the Ingress ports on 127.0.0.1, such as"
        " 8080,8443",
    )
    ingress_address: str = option(
        "", "this machine's IP, if several serve Ingresses and Gateways; they listen there too"
    )
    rootless_network: Path | None = option(
        None, "run directory of a rootless cluster whose pods get their own network"
    )
    node_networks: Path | None = option(
        None, "directory of the nodes' own network namespaces; if unset, nodes use the host's"
    )
    gateway_ip: str = option("", "with --node-networks, the host's IP on the pod bridge")
    node_faults: Path | None = option(None, "directory with the faults of `pybernetes node`")
    handover_socket: Path | None = option(
        None, "Unix socket on which the supervisor asks for the listeners during an upgrade"
    )
    handover_drain_s: float = option(
        300.0, "how long open connections are served after that", minimum=0
    )
    cleanup: bool = option(
        False, "remove the proxy's routes, firewall rules and saved table, then exit"
    )

    def __post_init__(self) -> None:
        """Raise ValueError for invalid addresses and ranges."""
        ComponentOptions.__post_init__(self)
        with checking("--service-cidr", self.service_cidr):
            ipaddress.IPv4Network(self.service_cidr)
        if self.private_service_cidr:
            with checking("--private-service-cidr", self.private_service_cidr):
                ipaddress.IPv4Network(self.private_service_cidr)
                if on_loopback(self.private_service_cidr) != self.service_cidr:
                    raise ValueError("--service-cidr must be the same range within 127.0.0.0/8")
        with checking("--cluster-cidr", self.cluster_cidr):
            ipaddress.IPv4Network(self.cluster_cidr)
        if self.load_balancer_cidr:
            with checking("--load-balancer-cidr", self.load_balancer_cidr):
                ipaddress.IPv4Network(self.load_balancer_cidr)
        for address in self.reserved_addresses:
            with checking("--reserved-addresses", address):
                _parse_front(address)
        for cidr in self.no_masquerade:
            with checking("--no-masquerade", cidr):
                ipaddress.IPv4Network(cidr)
        with checking("--ingress", self.ingress):
            fixed_ports = ingress_ports.parse(self.ingress)  # empty for "auto" and "off"
            if fixed_ports and self.kubeconfig is not None:
                raise ValueError("the proxy of a joined machine serves no Ingresses")
        if self.ingress_address:
            with checking("--ingress-address", self.ingress_address):
                ipaddress.IPv4Address(self.ingress_address)
                if not serves_ingress(self):
                    raise ValueError("this proxy serves no Ingresses")
        if len(self.local_bridge.encode()) > INTERFACE_NAME_BYTES_MAX:
            raise ValueError(f"--local-bridge: {self.local_bridge!r} is not an interface name")
        if bool(self.node_networks) != bool(self.gateway_ip):
            raise ValueError("--node-networks and --gateway-ip need each other")
        if self.gateway_ip:
            with checking("--gateway-ip", self.gateway_ip):
                ipaddress.IPv4Address(self.gateway_ip)
        if self.dns_address:
            with checking("--dns-address", self.dns_address):
                ipaddress.IPv4Address(self.dns_address)


def cluster_networks(config: Config) -> Networks:
    """Return the cluster's address ranges."""
    services = ipaddress.IPv4Network(config.private_service_cidr or config.service_cidr)
    pods = ipaddress.IPv4Network(config.cluster_cidr)
    load_balancers = ipaddress.IPv4Network(config.load_balancer_cidr or services)
    separate_range = None if load_balancers.subnet_of(services) else load_balancers
    is_rootless = ipaddress.IPv4Network(config.service_cidr).is_loopback
    return Networks(
        services=services,
        pods=pods,
        load_balancers=separate_range,
        is_rootless=is_rootless,
        gateway_ip=config.gateway_ip,
    )


def reserved_fronts(config: Config) -> list[Front]:
    """Return the addresses of cluster DNS and the API server, which no Service may use."""
    fronts = [Front(config.dns_address, config.dns_port, protocol) for protocol in PROTOCOLS]
    for address in targets.Targets(config.apiserver).in_order():
        with suppress(ValueError):  # skip host names
            fronts.append(_parse_front(address))
    return [*fronts, *map(_parse_front, config.reserved_addresses)]


def _parse_front(text: str) -> Front:
    address, _, port = text.rpartition(":")
    return Front(str(ipaddress.IPv4Address(address)), int(port))


def has_host_bridge(config: Config) -> bool:
    """Return whether pods are on a bridge in the host's namespace, as in a root cluster."""
    networks = (config.cluster_cidr, config.service_cidr)
    return not any(ipaddress.IPv4Network(cidr).is_loopback for cidr in networks)


def serves_ingress(config: Config) -> bool:
    """Return whether this proxy serves Ingresses.

    The proxy of a joined machine does not, because it may not read the Ingresses' Secrets.
    """
    return config.ingress != "off" and config.kubeconfig is None


def protected_networks(config: Config) -> list[ipaddress.IPv4Network]:
    """Return the networks that need firewall rules; the kernel itself protects 127/8."""
    networks = map(ipaddress.IPv4Network, (config.cluster_cidr, config.service_cidr))
    if config.rootless_network or not (config.local_bridge or has_host_bridge(config)):
        return []
    return [network for network in networks if not network.is_loopback]


def with_rootless_network(config: Config) -> tuple[Config, RootlessNetwork | None]:
    """Find the pods' own network of a rootless cluster.

    Returns the config with that network's range as `cluster_cidr`, and the network. Without such a
    network, returns the config and None; rootless nodes then have no networks of their own either.
    """
    services = config.private_service_cidr or config.service_cidr
    network = RootlessNetwork.find(config.rootless_network, config.cluster_cidr, services)
    if network:
        config = replace(config, cluster_cidr=str(network.pods))
    elif not has_host_bridge(config):
        config = replace(config, node_networks=None, gateway_ip="")
    return config, network


def with_node_settings(config: Config) -> Config:
    """Replace default settings with the node flags in the kubeconfig. Raises ConfigError."""
    if config.kubeconfig is None:
        return config
    from pybernetes.client import kubeconfig as kubeconfigs  # lazy: most proxies have no kubeconfig

    try:
        settings = dict(kubeconfigs.node_settings(config.kubeconfig))
    except kubeconfigs.KubeconfigError as error:
        raise ConfigError(f"--kubeconfig: {error}") from error
    settings.pop("listen", None)  # the node agent's address
    return overlaid(config, "pybernetes-proxy", settings)


def with_kubeconfig(config: Config, resources: ExitStack) -> Config:
    """Overlay the kubeconfig's API server, credentials and settings. Raises ConfigError.

    Embedded certificates are written to temporary files that exist until `resources` is closed.
    """
    if config.kubeconfig is None:
        return config
    from pybernetes.client import kubeconfig as kubeconfigs
    from pybernetes.linux.temporary import temporary_directory

    scratch = resources.enter_context(temporary_directory(prefix="pybernetes-proxy-"))
    try:
        access = kubeconfigs.load(scratch, config.kubeconfig, context=kubeconfigs.PROXY)
    except kubeconfigs.KubeconfigError as error:
        raise ConfigError(f"--kubeconfig: {error}") from error
    files = access.tls  # None without TLS; a lone Path is a CA without a client certificate
    if files is None or isinstance(files, Path):
        requirement = "https" if files is None else "a client certificate"
        raise ConfigError(f"--kubeconfig: {config.kubeconfig}: the proxy needs {requirement}")
    return replace(
        with_node_settings(config),
        apiserver=access.target,
        tls_ca=files.ca,
        tls_cert=files.cert,
        tls_key=files.key,
    )
