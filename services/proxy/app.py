"""The composition root of the proxy."""

import asyncio
import random
from contextlib import AsyncExitStack, ExitStack
from ipaddress import IPv4Address, IPv4Network

from pybernetes.api.core_v1 import Service as KubeService
from pybernetes.client.callers import Callers
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock, cluster_clock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.progress import Progress, serve_progress
from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.rpc.status_server import StatusServer
from pybernetes.component.run import Service
from pybernetes.component.tls import tls_files
from pybernetes.linux import high_ports
from pybernetes.linux.rootless_network import RootlessNetwork
from pybernetes.logs import get_logger

from .config import (
    Config,
    cluster_networks,
    has_host_bridge,
    reserved_fronts,
    with_kubeconfig,
    with_rootless_network,
)
from .core.balancer import Load
from .core.compiler import Compiler
from .core.outliers import Outliers
from .core.zone import Zone
from .dns.server import configure_dns
from .firewall.client_addresses import ClientAddresses
from .firewall.pod_network import Firewall
from .lifecycle import Lifecycle
from .metrics import ProxyMetrics
from .network import anyip, routing_rules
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
from .servicer import RoutesServicer
from .sync.follower import Follower
from .sync.service_warnings import ServiceWarnings
from .sync.syncs import Syncs
from .tasks import Writers

FIELD_MANAGER = "kube-proxy"

log = get_logger("app")


async def start(config: Config, tasks: asyncio.TaskGroup, resources: AsyncExitStack) -> Service:
    """Start the proxy: the Services of its last table first, then its own listener."""
    config = with_kubeconfig(config, resources.enter_context(ExitStack()))
    config, rootless = with_rootless_network(config)
    tls = tls_files(config.tls_ca, config.tls_cert, config.tls_key)
    rpc = RpcServer(config.listen, tls)
    progress = Progress()
    clock = SystemClock()
    writers = Writers(tasks)
    serve_progress(progress, rpc)
    channel = dial(config.apiserver, tls)
    resources.push_async_callback(channel.close, None)
    client = ObjectsClient(channel, field_manager=FIELD_MANAGER, progress=progress)
    syncs = Syncs(clock)
    load = Load()
    outliers = Outliers()
    bound = Bound()
    predecessor = Predecessor.find(bound)
    engine = _engine(config, rootless, load, outliers, bound, resources)
    informers = Informers(client, tasks, managed_fields=False, release=config.release)
    events = EventRecorder(client, component=FIELD_MANAGER, clock=cluster_clock(), ids=SystemIds())
    warnings = ServiceWarnings(events, informers.of(KubeService))
    networks = cluster_networks(config)
    rules = PortRules(networks.services) if has_host_bridge(config) else None
    proxy = Proxy(config, client, informers, events, tasks, writers, engine, load, outliers)
    routes = Trigger(proxy)
    unbound = routes.yielding(warnings.unbound)
    listeners = Listeners(engine, load, outliers, random.SystemRandom(), unbound, rules)
    resources.callback(listeners.stop)
    zone = Zone(config.cluster_domain, config.dns_address or "127.0.0.1")
    compiler = Compiler(reserved_fronts(config), networks)
    follower = Follower(
        informers, compiler, zone, listeners, warnings.refused, config.data_dir, progress, syncs
    )
    policies = Policies(config, client, informers, events, engine.network, listeners)
    if predecessor is None:
        follower.restore()  # before the first await: clients are refused until this has run
    tasks.create_task(engine.run(), name="engine")

    metrics = ProxyMetrics(syncs, engine, client, config.apiserver, clock, routes.metrics)
    RoutesServicer(client, listeners, load, outliers).add_to(rpc)
    status = StatusServer(rpc, tls, Callers(client, clock).admit, metrics.collect, tasks, clock)
    await status.start(is_serving=False)
    dns = None
    if config.dns_address:
        dns = configure_dns(config, zone, engine.network, informers, events, tasks)
    firewall = Firewall(config)
    lifecycle = Lifecycle(proxy, follower, listeners, routes, dns, rpc, status)
    if predecessor is None:
        lifecycle.serve_dns()
    if rules is not None:
        service_networks = ServiceNetworks(networks, firewall, rules)
        service_networks.restore()  # before the firewall writes its table
        writers.start(service_networks.run(follower.synced, informers, events), "service-networks")
        writers.start(routing_rules.maintain(networks.pods, rules), "routing-rules")
    writers.start(firewall.run(), "firewall")
    await _configure_host(proxy)

    if config.kubeconfig is not None and tls is not None:
        from .renewal import renew  # only on a joined machine

        writers.start(renew(config.kubeconfig, tls, client, clock), "renewal")
    tasks.create_task(events.run(), name="events")
    writers.start(follower.save(), "save")
    writers.start(policies.run(follower.synced), "policies")
    listeners.on_release = routes.released
    tasks.create_task(lifecycle.run(predecessor, firewall.opened), name="lifecycle")
    informers.start()
    return Service(lifecycle.drain)


def _engine(
    config: Config,
    rootless: RootlessNetwork | None,
    load: Load,
    outliers: Outliers,
    bound: Bound,
    resources: AsyncExitStack,
) -> Engine:
    if rootless is None:
        pods = IPv4Network(config.cluster_cidr)

        def is_host(address: str) -> bool:  # a node's source address is preserved, like a pod's
            return IPv4Address(address) not in pods and is_local_address(address)

        clients = ClientAddresses(pods, is_host) if has_host_bridge(config) else None
        host = Network(clients, bound)
        if ports := high_ports.of(config.rootless_network):
            host = HighPorts(ports, IPv4Network(config.service_cidr), bound)
        if anyip.is_needed(config.service_cidr):
            from .relay.steering import attached  # only as root

            host.steering = resources.enter_context(attached(IPv4Network(config.service_cidr)))
        return Engine(load, outliers, network=host)
    from .relay.rootless import BothNetworks  # most proxies have one network

    network = BothNetworks(rootless, bound)
    engine = Engine(load, outliers, network=network)
    network.relay_egress(engine, outliers, config.dns_address, config.dns_port)
    return engine


async def _configure_host(proxy: Proxy) -> None:
    """Set up routes; without permission, log an error and continue."""
    config = proxy.config
    if anyip.is_needed(config.service_cidr):
        remote_machines = Machines(
            config, proxy.informers, proxy.events, proxy.engine.network.clients
        )
        proxy.writers.start(remote_machines.run(), "machines")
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
