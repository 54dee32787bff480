"""Derives the processes of a cluster from its spec: their names, flags and addresses. Pure.

The supervisor starts what `processes` returns. A listener is a name for one port of a process, such
as store-1-peer; `spec.ports` has the port that was allocated for it.
"""

from collections.abc import Iterator
from pathlib import Path

from pybernetes.contracts import metrics_targets
from pybernetes.contracts.metrics_targets import Target
from pybernetes.primitives.dataclass import dataclass

from . import node_networks, node_timeouts
from .pki.layout import SIGNING_KEY, STORE_CA_DIRECTORY, STORE_CLIENT, STORE_PROBE
from .setting_types import Service
from .settings import LOOPBACK, SETTINGS, flag_of, non_default_values
from .spec import ClusterSpec

METRICS_SUFFIX = "-metrics"
"""The suffix of a store member's listener for metrics and health checks: plain HTTP, no data."""

COMPONENTS = {
    "kube-scheduler": "scheduler",
    "kube-controller-manager": "controller",
    "kube-proxy": "proxy",
}
"""Process names, by the upstream component name under which monitoring finds their Service."""

SIMULATED = "simulated"
"""The process of all simulated nodes."""

AUTOSCALER = "autoscaler"
NETWORK = "network"
"""The process that holds a rootless cluster's namespaces. It is not a service."""
ROOTLESS_NETWORK_FLAG = "--rootless-network"
"""The flag of the services that use the NETWORK process."""

HANDOVER_SOCKET = "proxy.sock"
"""The socket in the run directory over which a proxy hands its listeners to its successor."""

MACHINE = "machine"
"""The agent on each machine of a multi-machine cluster."""


@dataclass(frozen=True, slots=True)
class Process:
    """One process: its program, its flags, and its health check address."""

    name: str
    program: str
    flags: tuple[str, ...]
    health: str
    """Address of its gRPC health service; empty if it has none."""
    authority: str = ""
    """The subdirectory of pki/ with the CA that it trusts."""
    after: str = ""
    """A process that must be ready before this one first starts."""


def listeners(spec: ClusterSpec) -> list[str]:
    """Return the names of all listeners that need an allocated port."""
    names = []
    for number in _one_to(spec.stores):
        store = f"store-{number}"
        names += [store, f"{store}-peer", store + METRICS_SUFFIX]
    if not spec.worker:
        names += ["apiserver-grpc", "scheduler", "controller"]
        if spec.machine:
            names.append(MACHINE)
    if not spec.is_loopback_only:
        names.append("proxy")
    names += [f"node-{number}" for number in _one_to(spec.node_slots)]
    if spec.has_simulated:
        names.append(SIMULATED)
    if spec.has_autoscaler:
        names.append(AUTOSCALER)
    return names


def host_of(spec: ClusterSpec, listener: str) -> str:
    """Return the IP address of a listener, other than a node's."""
    is_external = spec.machine and (listener == MACHINE or listener.endswith("-peer"))
    return spec.api_address if is_external else LOOPBACK


def processes(spec: ClusterSpec) -> list[Process]:
    """Return every process on this machine, in dependency order."""
    planned = []
    if not (spec.worker or spec.fenced_by):
        planned += _control_plane(spec)
    if spec.machine:
        flags = _only_if(spec.fenced_by, "--fenced=true")
        planned.append(Process(MACHINE, "pybernetes-machine", flags, health=""))
    if not spec.is_loopback_only:
        planned.append(_proxy(spec))
    planned += [node_process(spec, number) for number in spec.node_numbers]
    if spec.has_simulated:
        planned.append(_simulated_nodes(spec))
    if spec.has_autoscaler:
        planned.append(_autoscaler(spec))
    return planned


def _flags_from_settings(spec: ClusterSpec, service: Service) -> list[str]:
    """Return a flag for each non-default setting that is declared as `passed_to` this service."""
    return [
        f"{flag_of(name)}={value}"
        for name, value in non_default_values(spec).items()
        if service in SETTINGS[name].passed_to
    ]


def _only_if(condition: object, flag: str) -> tuple[str, ...]:
    return (flag,) if condition else ()


def _autoscaler(spec: ClusterSpec) -> Process:
    return _client_process(
        spec,
        AUTOSCALER,
        f"--min-nodes={spec.nodes}",
        f"--delay-s={spec.scale_down_delay_s}",
        f"--threshold={spec.scale_down_threshold}",
        *_scheduler_config_flags(spec),
    )


def _control_plane(spec: ClusterSpec) -> list[Process]:
    controller = _client_process(
        spec,
        "controller",
        *node_timeouts.controller_flags(spec),
        f"--cluster-ca={spec.pki / 'ca.crt'}",
        f"--cluster-signing-cert={spec.pki / 'ca.crt'}",
        f"--cluster-signing-key={spec.pki / 'ca.key'}",
        *spec.unless_patched(f"--cluster-signing-duration-s={spec.certificate_lifetime_s}"),
        *_flags_from_settings(spec, Service.CONTROLLER),
        f"--load-balancer-cidr={spec.load_balancer_range}",
    )
    scheduler = _client_process(spec, "scheduler", *_scheduler_config_flags(spec))
    return [*_stores(spec), _apiserver(spec), scheduler, controller]


def _proxy(spec: ClusterSpec) -> Process:
    return _client_process(
        spec,
        "proxy",
        *proxy_flags(spec),
        *_network_flags(spec),
        *node_networks.flags(spec),
        f"--node-faults={spec.faults}",
        f"--load-balancer-cidr={spec.load_balancer_range}",
        f"--reserved-addresses={spec.api_address}:{spec.api_port}",
        f"--reserved-addresses={spec.gateway_ip}:{spec.api_port}",
        *(
            f"--reserved-addresses={_address(spec, listener)}"
            for listener in listeners(spec)
            if host_of(spec, listener) != LOOPBACK
        ),
        *_ingress_flags(spec),
        f"--dns-address={spec.dns_address}",
        f"--cluster-domain={spec.cluster_domain}",
        *_flags_from_settings(spec, Service.PROXY),
    )


def _apiserver_flag_value(spec: ClusterSpec) -> str:
    """Return a file that lists all API servers, or else the only address."""
    return f"file:{spec.api_servers_file}" if spec.machine else _address(spec, "apiserver-grpc")


def node_flags(spec: ClusterSpec, number: int) -> tuple[str, ...]:
    """Return the node agent flags that are also needed for cleanup."""
    return (
        f"--node-name={spec.node_name(number)}",
        f"--data-dir={spec.data_dir / 'nodes' / f'node-{number}'}",
        f"--bridge={spec.bridge}",
        f"--runtime={spec.runtime}",
        f"--cri-socket={spec.cri_socket}",
        f"--images={spec.images}",
        f"--image-dir={spec.image_store}",
        f"--node-ip={spec.node_ip(number)}",
        f"--pod-cidr={spec.node_cidr(number)}",
        f"--cluster-cidr={spec.pod_cidr}",
        *_only_if(not spec.privileged, "--rootless=always"),
        *node_networks.flags(spec),
    )


def proxy_flags(spec: ClusterSpec) -> tuple[str, ...]:
    """Return the proxy flags that are also needed for cleanup."""
    return (
        f"--service-cidr={spec.host_service_cidr}",
        *_only_if(spec.has_private_cluster_ips, f"--private-service-cidr={spec.service_cidr}"),
        f"--cluster-cidr={spec.pod_cidr}",
        f"--data-dir={spec.data_dir / 'proxy'}",
        f"--handover-socket={spec.run / HANDOVER_SOCKET}",
        *_only_if(spec.api_address.startswith("127."), f"--local-bridge={spec.bridge}"),
    )


def _ingress_flags(spec: ClusterSpec) -> Iterator[str]:
    mode = "off" if spec.worker else spec.ingress
    if mode != "auto":
        yield f"--ingress={mode}"
    if spec.machine and mode != "off":
        yield f"--ingress-address={spec.api_address}"


def uses_network(process: Process) -> bool:
    """Return whether a service needs the process NETWORK."""
    return any(flag.startswith(f"{ROOTLESS_NETWORK_FLAG}=") for flag in process.flags)


def _network_flags(spec: ClusterSpec) -> tuple[str, ...]:
    return (f"{ROOTLESS_NETWORK_FLAG}={spec.run}",) if spec.has_rootless_network else ()


def _one_to(number: int) -> range:
    return range(1, number + 1)


def _address(spec: ClusterSpec, listener: str) -> str:
    return f"{host_of(spec, listener)}:{spec.ports[listener]}"


def _tls_files(pki: Path, certificate: str) -> tuple[Path, ...]:
    return pki / "ca.crt", pki / f"{certificate}.crt", pki / f"{certificate}.key"


def _tls_flags(prefix: str, files: tuple[Path, ...]) -> tuple[str, ...]:
    """Return --PREFIX-ca, --PREFIX-cert and --PREFIX-key; nothing if `files` is empty."""
    names = ("ca", "cert", "key")
    return tuple(f"--{prefix}-{name}={file}" for name, file in zip(names, files, strict=False))


def _own_tls_flags(pki: Path, certificate: str) -> tuple[str, ...]:
    return _tls_flags("tls", _tls_files(pki, certificate))


def grpc_access(spec: ClusterSpec) -> dict[str, str]:
    """Return the API server's gRPC address, and the files of the administrator's credentials."""
    return {
        "address": f"{spec.api_address}:{spec.api_port}",
        "ca": str(spec.pki / "ca.crt"),
        "cert": str(spec.pki / "admin.crt"),
        "key": str(spec.pki / "admin.key"),
    }


def store_environment(spec: ClusterSpec) -> dict[str, str]:
    """Return the variables with which etcdctl and `pybernetes-store snapshot` reach the store."""
    names = ("ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY")
    files = map(str, store_tls_files(spec, STORE_PROBE))
    variables = dict(zip(names, files, strict=False), ETCDCTL_ENDPOINTS=store_endpoints(spec))
    if not spec.etcd_servers:
        variables["STORE_MEMBERS"] = _initial_cluster_text(spec)
    return variables


def store_endpoints(spec: ClusterSpec) -> str:
    """Return the external etcd's URLs or the local members' addresses, comma-separated."""
    return spec.etcd_servers or ",".join(_address(spec, f"store-{i}") for i in _one_to(spec.stores))


def store_metrics_addresses(spec: ClusterSpec) -> dict[str, str]:
    """Return where this machine's store members serve /metrics over plain HTTP, by process.

    There are none if the user has set PYBERNETES_STORE_METRICS_LISTEN.
    """
    by_process = {f"store-{i}": f"store-{i}{METRICS_SUFFIX}" for i in _one_to(spec.stores)}
    return {
        process: _address(spec, listener)
        for process, listener in by_process.items()
        if listener in spec.ports
    }


def scrape_targets(spec: ClusterSpec) -> list[Target]:
    """Return this machine's metrics endpoints, except the kubelets'; the API server's is first."""

    def target(job: str, process: str, path: str = "/metrics") -> Target:
        instance = spec.machine or process
        return Target(job, instance, "https", _address(spec, process), path)

    if spec.worker:
        return [target("kube-proxy", "proxy")]
    stores = store_metrics_addresses(spec).items()
    api = f"{spec.api_address}:{spec.api_port}"
    return [
        Target("apiserver", spec.machine or "apiserver", "https", api),
        *(target(job, process) for job, process in COMPONENTS.items() if process in spec.ports),
        target("kube-state-metrics", "controller", "/metrics/state"),
        *(Target("etcd", spec.machine or name, "http", address) for name, address in stores),
    ]


def _metrics_targets_flag(spec: ClusterSpec) -> str:
    return f"--metrics-targets={metrics_targets.format(scrape_targets(spec))}"


def store_tls_files(spec: ClusterSpec, client: str) -> tuple[Path, ...]:
    """Return a store client's CA, certificate and key; none for an etcd without TLS."""
    if not spec.etcd_servers:
        return _tls_files(spec.pki / STORE_CA_DIRECTORY, client)
    return _tls_files(spec.etcd_pki, "client") if spec.etcd_servers.startswith("https:") else ()


def member_name(spec: ClusterSpec, number: int) -> str:
    """Return the name of the store member whose process is store-NUMBER."""
    return spec.store_member or f"store-{number}"


def initial_cluster(spec: ClusterSpec) -> dict[str, str]:
    """Return the peer addresses of the members that the store starts with, by name."""
    members = {
        member_name(spec, number): _address(spec, f"store-{number}-peer")
        for number in _one_to(spec.stores)
    }
    for peer in filter(None, spec.store_peers.split(",")):
        name, _, address = peer.partition("=")
        members[name] = address
    return members


def _initial_cluster_text(spec: ClusterSpec) -> str:
    return ",".join(f"{name}={peer}" for name, peer in initial_cluster(spec).items())


def _stores(spec: ClusterSpec) -> Iterator[Process]:
    metrics = store_metrics_addresses(spec)
    for number in _one_to(spec.stores):
        name = f"store-{number}"
        flags = (
            f"--name={member_name(spec, number)}",
            f"--listen={_address(spec, name)}",
            f"--peer-listen={_address(spec, name + '-peer')}",
            *_only_if(name in metrics, f"--metrics-listen={metrics.get(name)}"),
            f"--initial-cluster={_initial_cluster_text(spec)}",
            *_only_if(spec.store_peers, "--initial-cluster-state=existing"),
            *_flags_from_settings(spec, Service.STORE),
            f"--data-dir={spec.data_dir / name}",
            *_own_tls_flags(spec.pki / STORE_CA_DIRECTORY, name),
        )
        yield Process(
            name,
            "pybernetes-store",
            flags,
            health=_address(spec, name),
            authority=STORE_CA_DIRECTORY,
        )


def _apiserver(spec: ClusterSpec) -> Process:
    components = [
        f"{component}={_address(spec, process)}"
        for component, process in COMPONENTS.items()
        if process in spec.ports
    ]
    endpoint = spec.api_endpoint
    workers = spec.apiserver_workers
    issuer = f"https://kubernetes.default.svc.{spec.cluster_domain}"
    flags = (
        f"--listen={spec.api_address}:{spec.api_port}",
        f"--grpc-listen={_address(spec, 'apiserver-grpc')}",
        *_only_if(workers or spec.is_large, f"--workers={workers}"),
        f"--etcd-servers={store_endpoints(spec)}",
        *_only_if(spec.etcd_servers, "--external-etcd=true"),
        f"--service-cidr={spec.service_cidrs}",
        *_only_if(spec.has_private_cluster_ips, "--rootless=true"),
        f"--load-balancer-cidr={spec.load_balancer_range}",
        *_only_if(endpoint != spec.api_address, f"--extra-listen={endpoint}:{spec.api_port}"),
        f"--advertise-address={endpoint}",
        f"--advertise-port={spec.api_port}",
        *_only_if(spec.machine, "--endpoint-reconciler-type=lease"),
        # a kind config has the roles and other labels of its nodes
        *_only_if(not spec.kind_nodes, f"--control-plane-node={spec.node_name(1)}"),
        *node_timeouts.apiserver_flags(spec),
        f"--node-faults={spec.faults}",
        f"--component-endpoints={','.join(components)}",
        _metrics_targets_flag(spec),
        f"--service-account-key={spec.pki / SIGNING_KEY}",
        # kind does not serve resource metrics, and its config may replace the default issuer
        *_only_if(spec.kind_nodes, "--resource-metrics-discovery=false"),
        *_only_if(not spec.kind_nodes, f"--service-account-issuer={issuer}"),
        *_flags_from_settings(spec, Service.APISERVER),
        *_release_flags(spec),
        *_own_tls_flags(spec.pki, "apiserver"),
        *_tls_flags("etcd", store_tls_files(spec, STORE_CLIENT)),
    )
    health = _address(spec, "apiserver-grpc")
    return Process("apiserver", "pybernetes-apiserver", flags, health=health)


def _scheduler_config_flags(spec: ClusterSpec) -> tuple[str, ...]:
    return (f"--config={spec.scheduler_config}",) if spec.scheduler_config else ()


def _release_flags(spec: ClusterSpec) -> Iterator[str]:
    return (f"--{name}={value}" for name, value in spec.release_settings.items())


def _client_process(spec: ClusterSpec, name: str, *own_flags: str) -> Process:
    """Return the process of a service that uses the API server: common flags plus `own_flags`."""
    # Machines may share a host name and a loopback port, so leader election needs another identity.
    is_replica = spec.machine and name in ("scheduler", "controller")
    flags = (
        f"--listen={_address(spec, name)}",
        f"--apiserver={_apiserver_flag_value(spec)}",
        *own_flags,
        *_release_flags(spec),
        *_only_if(is_replica, f"--identity={spec.machine}_{spec.api_address}"),
        *_own_tls_flags(spec.pki, name),
    )
    return Process(name, f"pybernetes-{name}", flags, health=_address(spec, name))


def node_process(spec: ClusterSpec, number: int) -> Process:
    """Return the agent of the node with this number."""
    name = f"node-{number}"
    listen = f"{spec.node_ip(number)}:{spec.ports[name]}"
    relays_metrics = spec.machine and number == 1
    metrics_flags = [_metrics_targets_flag(spec)] if relays_metrics else []
    flags = (
        *node_flags(spec, number),
        *_network_flags(spec),
        f"--node-faults={spec.faults}",
        f"--service-cidr={spec.service_cidr}",
        f"--dns-address={spec.dns_address}",
        f"--cluster-domain={spec.cluster_domain}",
        f"--apiserver={_apiserver_flag_value(spec)}",
        f"--listen={listen}",
        *node_timeouts.node_agent_flags(spec),
        *_flags_from_settings(spec, Service.NODE_AGENT),
        "--own-root=true",
        *_only_if(spec.mounts, f"--extra-mounts={spec.mounts}"),
        *_only_if(spec.api_address != LOOPBACK, f"--external-ip={spec.api_address}"),
        *metrics_flags,
        *_release_flags(spec),
        *_own_tls_flags(spec.pki, name),
    )
    is_kind_node = number <= len(spec.kind_nodes)
    program = "pybernetes-kind-node" if is_kind_node else "pybernetes-nodeagent"
    # The node waits for the machine agent, which checks that this machine is still a member. A
    # machine that was removed while it was off must not act as its replacement's node.
    return Process(name, program, flags, health=listen, after=MACHINE if spec.machine else "")


def _simulated_nodes(spec: ClusterSpec) -> Process:
    flags = (
        *_only_if(spec.simulated_nodes is not None, f"--nodes={spec.simulated_nodes}"),
        *_only_if(spec.simulated_config, f"--config={spec.simulated_config}"),
        f"--listen={_address(spec, SIMULATED)}",
        f"--node-faults={spec.faults}",
        f"--apiserver={_address(spec, 'apiserver-grpc')}",
        *_release_flags(spec),
        *_own_tls_flags(spec.pki, SIMULATED),
    )
    return Process(SIMULATED, "pybernetes-simulated-nodes", flags, health=_address(spec, SIMULATED))
