"""Creates the parts of the proxy, connects them and starts their tasks.

Changes flow from the informers through `Follower`, which builds the routing table, to `Listeners`,
which opens the sockets. `Engine` relays their connections.
"""

import asyncio
import random
from contextlib import AbstractAsyncContextManager, AsyncExitStack, ExitStack, closing
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from pybernetes.api.core_v1 import Service as KubeService
from pybernetes.client.callers import Callers
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.service_channel import dial_api_server
from pybernetes.component import fault_directory, fault_enforcer
from pybernetes.component.clock import SystemClock, cluster_clock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.progress import Progress, serve_progress
from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.rpc.status_server import StatusServer
from pybernetes.component.run import Service
from pybernetes.component.tls import tls_files
from pybernetes.contracts import waits
from pybernetes.contracts.dns_names import outside_dns_address
from pybernetes.linux import high_ports
from pybernetes.linux.rootless_network import RootlessNetwork
from pybernetes.logs import get_logger
from pybernetes.machinery.host_restrictions import NO_RAW_SOCKETS_MARKER

from .config import (
    Config,
    cluster_networks,
    has_host_bridge,
    reserved_fronts,
    with_kubeconfig,
    with_rootless_network,
)
from .core.compiler import Compiler
from .core.service_routes import Networks
from .core.table import PROTOCOLS, Front
from .core.zone import Zone
from .dns.server import DnsServer, configure_dns, outside_dns
from .faults.parts import Parts
from .faults.trigger import Faults
from .firewall.client_addresses import ClientAddresses
from .firewall.pod_network import Firewall
from .lifecycle import Lifecycle
from .metrics import ProxyMetrics
from .network import anyip, claims, routing_rules
from .network.machines import Machines
from .network.port_rules import PortRules
from .network.service_networks import ServiceNetworks
from .policy.trigger import Policies
from .relay.bound import Bound
from .relay.engine import Engine
from .relay.handover import Predecessor
from .relay.listeners import Listeners
from .relay.sockets import HighPorts, Network, is_local_address
from .routes.trigger import Trigger
from .routes.wiring import Proxy
from .saved_files import SavedFiles
from .servicer import RoutesServicer
from .sync.failure_events import FailureEvents
from .sync.follower import Follower
from .sync.service_warnings import ServiceWarnings
from .sync.syncs import Syncs
from .tasks import Writers

if TYPE_CHECKING:
    from .relay.rootless import BothNetworks

FIELD_MANAGER = "kube-proxy"

log = get_logger("app")


class _Routing(NamedTuple):
    """The parts that turn API objects into listening sockets and DNS records."""

    faults: Faults
    follower: Follower
    listeners: Listeners
    zone: Zone
    http_routes: Trigger
    networks: Networks
    port_rules: PortRules | None


async def start(config: Config, tasks: asyncio.TaskGroup, resources: AsyncExitStack) -> Service:
    """Start the proxy. The Services of its saved routing table are served before anything else."""
    config = with_kubeconfig(config, resources.enter_context(ExitStack()))
    config, rootless = with_rootless_network(config)
    claims.add(config)
    tls = tls_files(config.tls_ca, config.tls_cert, config.tls_key)
    rpc = RpcServer(config.listen, tls)
    progress = Progress()
    clock = SystemClock()
    serve_progress(progress, rpc)
    channel = dial_api_server(config.apiserver, tls)
    resources.push_async_callback(channel.close, None)
    client = ObjectsClient(channel, field_manager=FIELD_MANAGER, progress=progress)

    syncs = Syncs(clock)
    bound = Bound()
    predecessor = Predecessor.find(bound)
    both_networks = None if rootless is None else _create_both_networks(rootless, bound)
    network = both_networks or _create_host_network(config, bound, resources)
    _open_pod_network(network, config, rootless, resources)
    proxy = _create_shared_parts(config, client, tasks, network)
    if predecessor is not None:
        proxy.engine.share_listeners(True)
    routing = _create_routing(proxy, syncs, resources)
    follower = routing.follower
    listeners = routing.listeners
    http_routes = routing.http_routes
    dns = _create_dns_servers(proxy, routing.zone)
    if both_networks is not None:
        both_networks.relay_egress(proxy.engine, listeners, config)
    policies = _create_policies(proxy, listeners)
    if predecessor is None:
        follower.restore()  # before the first await: clients are refused until this has run
    await resources.enter_async_context(_serving_faults(proxy, routing.faults))
    tasks.create_task(proxy.engine.run(), name="engine")

    metrics = ProxyMetrics(
        syncs, proxy.engine, client, config.apiserver, clock, gateway=http_routes.metrics
    )
    RoutesServicer(client, listeners, proxy.engine).add_to(rpc)
    status = StatusServer(rpc, tls, Callers(client, clock).admit, metrics.collect, tasks, clock)
    await status.start(is_serving=False)
    tasks.create_task(client.watches.report(rpc.health), name="stale-watches")

    firewall = Firewall(config)
    lifecycle = Lifecycle(proxy, follower, listeners, http_routes, dns=dns, rpc=rpc, status=status)
    if predecessor is None:
        lifecycle.serve_dns()
    _start_firewall(proxy, routing, firewall)
    _start_machines(proxy, firewall)
    await _route_cluster_ips(config)

    if config.kubeconfig is not None and tls is not None:
        from .renewal import renew  # only a machine that has joined a cluster renews certificates

        proxy.writers.start(renew(config.kubeconfig, tls, client, clock), "renewal")
    tasks.create_task(proxy.events.run(), name="events")
    proxy.writers.start(follower.save(), "save")
    proxy.writers.start(proxy.files.run(), "files")
    proxy.writers.start(policies.run(follower.synced), "policies")
    listeners.on_release = http_routes.on_port_released
    tasks.create_task(lifecycle.run(predecessor, firewall.opened), name="lifecycle")
    proxy.informers.start()
    return Service(lifecycle.drain)


def _create_shared_parts(
    config: Config,
    client: ObjectsClient,
    tasks: asyncio.TaskGroup,
    network: Network,
) -> Proxy:
    """Create what most other parts need: the relay engine, informers and the event recorder."""
    engine = Engine(network=network)
    informers = Informers(client, tasks, managed_fields=False, release=config.release)
    events = EventRecorder(client, component=FIELD_MANAGER, clock=cluster_clock(), ids=SystemIds())
    return Proxy(
        config=config,
        client=client,
        informers=informers,
        events=events,
        tasks=tasks,
        writers=Writers(tasks),
        files=SavedFiles(),
        engine=engine,
    )


def _create_routing(proxy: Proxy, syncs: Syncs, resources: AsyncExitStack) -> _Routing:
    config = proxy.config
    progress = proxy.client.progress
    warnings = ServiceWarnings(proxy.events, proxy.informers.of(KubeService))
    networks = cluster_networks(config)
    port_rules = PortRules(networks.services) if has_host_bridge(config) else None
    http_routes = Trigger(proxy)
    on_bind_error = http_routes.with_port_yielding(warnings.report_bind_error)
    rng = random.SystemRandom()
    failure_events = FailureEvents(proxy.events, proxy.informers, progress)
    proxy.tasks.create_task(failure_events.run(), name="failure-events")
    proxy.engine.report_failure = failure_events.record
    listeners = Listeners(proxy.engine, rng, on_bind_error, port_rules)
    resources.callback(listeners.stop)
    durations = waits.of(strict=config.strict)
    zone = Zone(config.cluster_domain, config.dns_address or "127.0.0.1", durations.dns_ttl_s)
    compiler = Compiler(reserved_fronts(config), networks)
    faults = _create_faults(proxy, listeners, compiler, http_routes)
    follower = Follower(
        proxy.informers,
        compiler,
        zone,
        faults.apply_routes,
        refused=warnings.report_refusal,
        data_dir=config.data_dir,
        progress=progress,
        syncs=syncs,
        sync_period_s=durations.service_sync_period_s,
        is_local=proxy.engine.network.is_local,
    )
    if (nodes := proxy.engine.network.nodes) is not None:
        nodes.refresh()  # before the saved table is served
        proxy.writers.start(nodes.run(listeners.move_to_node_networks), "node-networks")
    return _Routing(
        faults=faults,
        follower=follower,
        listeners=listeners,
        zone=zone,
        http_routes=http_routes,
        networks=networks,
        port_rules=port_rules,
    )


def _create_dns_servers(proxy: Proxy, zone: Zone) -> list[DnsServer]:
    """Create cluster DNS and the stand-in for the host's resolvers."""
    config = proxy.config
    if not config.dns_address:
        return []
    network = proxy.engine.network
    cluster_dns = configure_dns(
        config,
        zone,
        network,
        informers=proxy.informers,
        events=proxy.events,
        tasks=proxy.tasks,
        files=proxy.files,
    )
    return [cluster_dns, outside_dns(config, network, proxy.tasks)]


def _create_policies(proxy: Proxy, listeners: Listeners) -> Policies:
    return Policies(
        proxy.config,
        proxy.client,
        proxy.informers,
        proxy.events,
        network=proxy.engine.network,
        listeners=listeners,
        files=proxy.files,
    )


def _create_faults(
    proxy: Proxy,
    listeners: Listeners,
    compiler: Compiler,
    http_routes: Trigger,
) -> Faults:
    config = proxy.config
    outside_dns_fronts = []
    if config.dns_address:
        address = outside_dns_address(compiler.networks.services)
        outside_dns_fronts = [Front(address, config.dns_port, protocol) for protocol in PROTOCOLS]
    parts = Parts(
        config=config,
        engine=proxy.engine,
        listeners=listeners,
        compiler=compiler,
        outside_servers=lambda: [*http_routes.fronts(), *outside_dns_fronts],
    )
    return Faults(parts)


def _serving_faults(proxy: Proxy, faults: Faults) -> AbstractAsyncContextManager[None]:
    """Return the context in which the proxy enforces node faults."""
    config = proxy.config
    proxy.writers.start(faults.run(), "faults")
    proxy.tasks.create_task(faults.follow_record(), name="faults-while-draining")
    return fault_enforcer.serving(config.node_faults, fault_directory.PROXY, faults, proxy.tasks)


def _start_firewall(proxy: Proxy, routing: _Routing, firewall: Firewall) -> None:
    """Start the tasks that maintain the firewall and, with a host bridge, the routing rules."""
    port_rules = routing.port_rules
    if port_rules is not None:
        service_networks = ServiceNetworks(routing.networks, firewall, port_rules)
        service_networks.restore()  # before the firewall writes its table
        proxy.writers.start(
            service_networks.run(routing.follower.synced, proxy.informers, proxy.events),
            "service-networks",
        )
        proxy.writers.start(
            routing_rules.maintain(routing.networks.pods, port_rules), "routing-rules"
        )
    proxy.writers.start(firewall.run(), "firewall")


def _create_both_networks(rootless: RootlessNetwork, bound: Bound) -> "BothNetworks":
    from .relay.rootless import BothNetworks  # most proxies have one network

    return BothNetworks(rootless, bound)


def _open_pod_network(
    network: Network, config: Config, rootless: RootlessNetwork | None, resources: AsyncExitStack
) -> None:
    """Give `network` the nodes' own networks and the wire, where the cluster has them."""
    if config.node_networks is not None:
        from .relay.node_networks import NodeSockets  # not every cluster has them

        network.nodes = NodeSockets(config.node_networks, IPv4Address(config.gateway_ip), rootless)
    if rootless is not None or has_host_bridge(config):
        try:
            network.wire = resources.enter_context(closing(network.open_wire()))
        except OSError as error:
            log.warning(
                "Services accept connections before their pods do, and hide silent peers",
                error=str(error),
                hint="avoiding this needs CAP_NET_RAW, CAP_NET_ADMIN and socket filters",
            )
        if config.data_dir is not None:
            _mark_wire(config.data_dir, is_missing=network.wire is None)


def _mark_wire(data_dir: Path, *, is_missing: bool) -> None:
    """Tell `pybernetes up` and `doctor` whether the relay lacks its raw sockets."""
    marker = data_dir / NO_RAW_SOCKETS_MARKER
    try:
        if is_missing:
            data_dir.mkdir(parents=True, exist_ok=True)
            marker.touch()
        else:
            marker.unlink(missing_ok=True)
    except OSError as error:
        log.warning("cannot update a marker file", path=str(marker), error=str(error))


def _create_host_network(config: Config, bound: Bound, resources: AsyncExitStack) -> Network:
    pods = IPv4Network(config.cluster_cidr)
    services = IPv4Network(config.service_cidr)

    def is_host(address: str) -> bool:
        # A node's IP lies in the pod network, and is preserved as a source like a pod's.
        return IPv4Address(address) not in pods and is_local_address(address)

    client_addresses = ClientAddresses(pods, is_host) if has_host_bridge(config) else None
    network = Network(client_addresses, bound)
    # Some clusters replace the ports that they cannot bind with higher ones.
    if port_mapping := high_ports.of(config.rootless_network):
        network = HighPorts(port_mapping, services, bound)
    # Steered listeners occupy none of the host's ports.
    if anyip.is_needed(config.service_cidr):
        from .relay.steering import attached  # only as root

        network.steering = resources.enter_context(attached(services))
    return network


def _start_machines(proxy: Proxy, firewall: Firewall) -> None:
    """Start the task that maintains the routes to other machines."""
    config = proxy.config
    if anyip.is_needed(config.service_cidr):
        remote_machines = Machines(
            config, proxy.informers, proxy.events, proxy.engine.network.clients, firewall
        )
        remote_machines.restore()  # before the firewall's task first runs
        proxy.writers.start(remote_machines.run(), "machines")


async def _route_cluster_ips(config: Config) -> None:
    service_cidr = config.service_cidr
    try:
        await asyncio.to_thread(anyip.install, service_cidr)
    except PermissionError as error:
        log.error(
            "cannot add a route for cluster IPs; they are unreachable without one",
            service_cidr=service_cidr,
            error=str(error),
            hint="run as root, or use a service CIDR in 127.0.0.0/8",
        )
