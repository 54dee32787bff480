"""Syncs the informer caches to the routing table and listeners, and to the DNS zone.

Level-triggered: a change marks its Service, or the nodes, as dirty. A sync reads only the dirty
objects from the caches, so its cost does not depend on the size of the cluster.

The work has three stages:

1. The informers' handlers mark objects as dirty.
2. `sync` reads those into an `Update`, and applies it.
3. `save` writes the changed entries to disk. After a restart, `restore` serves them before the API
   server has answered.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping
from ipaddress import IPv4Network
from pathlib import Path

import msgspec

from pybernetes.api.core_v1 import Node, Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.informer import Informer, Informers
from pybernetes.client.kinds import key_of
from pybernetes.component.rpc.progress import Progress
from pybernetes.linux.files import read_host_text
from pybernetes.linux.rootless_network import relocate_subnet
from pybernetes.logs import get_logger
from pybernetes.machinery import well_known
from pybernetes.rules import host_ports

from ..core import host_address
from ..core.compiler import Compiler, Key
from ..core.host_ports import NodeClaims
from ..core.machines import external_ip, node_ip, nodes_with_valid_ip
from ..core.nodes import NOT_SIMULATED, NodeInfo
from ..core.table import LOOPBACK, Front, Refusal, Route
from ..core.zone import Zone
from ..relay.sockets import is_local_address
from . import snapshot
from .snapshot import Entry, Observed, Update
from .syncs import Syncs

PAUSE_MIN_S = 0.02
"""Minimum pause between syncs."""

PAUSE_FACTOR = 4
"""The pause is at least this multiple of the last sync's duration: at most 20 % of loop time."""

RULES_DELAY_S = 0.05
"""About the time that kube-proxy needs to write its rules."""

SAVE_PAUSE_MIN_S = 0.1
SAVE_PAUSE_FACTOR = 50
"""The pause between table writes, as a multiple of the last write's duration."""
SAVE_RETRY_S = 2.0
"""The pause after a failed write; also the maximum pause."""

HOSTS_FILE = Path("/etc/hosts")

BY_SERVICE = "proxy-service"
"""Index of EndpointSlices by namespace/name of their Service."""

ApplyRoutes = Callable[[Mapping[Front, Route | None]], None]
"""Serves the changes of the routing table; None removes a route."""

Refused = Callable[[Refusal], None]
"""Reports a route that a Service or pod has requested, but that cannot be served."""

IsLocal = Callable[[str], bool]
"""Returns whether a node's IP is on this machine."""

log = get_logger("follower")


class Follower:
    """Keeps the listeners and DNS in sync with the API server's last known state."""

    name = "table"
    """Identifies this object in `Progress`, the registry of the process's pending work."""

    def __init__(
        self,
        informers: Informers,
        compiler: Compiler,
        zone: Zone,
        apply_routes: ApplyRoutes,
        refused: Refused,
        data_dir: Path | None,
        progress: Progress,
        syncs: Syncs,
        *,
        sync_period_s: float = 0,
        is_local: IsLocal = is_local_address,
    ) -> None:
        """`sync_period_s` is kube-proxy's minSyncPeriod: the pause after a change of routes.

        With 0, routes change at once. DNS never lags.
        """
        self.synced = asyncio.Event()
        """Set once a table built from fully synced informers is being served."""
        self._apply_routes = apply_routes
        self._services: Informer[Service] = informers.of(Service)
        self._slices: Informer[EndpointSlice] = informers.of(EndpointSlice)
        # Simulated nodes receive no traffic.
        self._nodes: Informer[Node] = informers.of(Node, label_selector=NOT_SIMULATED)
        self._compiler = compiler
        self._zone = zone
        self._host_address_override = _read_host_address() or compiler.networks.gateway_ip
        self._is_local = is_local
        self._report_refusal = refused
        self._data_dir = data_dir
        self._served_entries: dict[Key, Entry] = {}
        self._served_nodes = Observed()
        """The node state in use. `save` detects a new one by its identity."""
        self._synced_claims: list[NodeClaims] = []
        """This machine's host ports at the last node sync, served or rejected."""
        self._dirty_services: set[Key] = set()
        self._are_nodes_dirty = True
        self._unsaved_entries: dict[Key, Entry] = {}
        self._sync_period_s = sync_period_s
        self._lagging_entries: dict[Key, Entry] = {}
        """The entries that are in DNS, but not yet in the routing table."""
        self._is_lagging = asyncio.Event()
        self._changed = asyncio.Event()
        self._save_needed = asyncio.Event()
        self._sync_metrics = syncs
        self._slices.add_index(
            BY_SERVICE, lambda endpoint_slice: map("/".join, _service_keys_of(endpoint_slice))
        )
        self._services.add_handler(self._service_changed)
        self._slices.add_handler(self._slice_changed)
        self._nodes.add_handler(self._node_changed)
        self._progress = progress
        progress.add(self)

    def left(self) -> Iterator[str]:
        """Tell `Progress` about pending work: yield a description if a change is not served yet."""
        if self._changed.is_set() or self._is_lagging.is_set() or not self.synced.is_set():
            yield "of services and their endpoints"

    def restore(self) -> None:
        """Serve the saved table, if there is one. Blocks, as nothing is more urgent at startup."""
        saved = None if self._data_dir is None else snapshot.load(self._data_dir)
        if saved is not None:
            self._serve(saved)
            self._dirty_services.update(self._served_entries)  # some may have been deleted since
            log.info("serving the last known table", services=len(self._served_entries))

    async def run(self) -> None:
        """Sync on every change, until cancelled."""
        loop = asyncio.get_running_loop()
        for informer in (self._services, self._slices, self._nodes):
            await informer.synced.wait()
        self._changed.set()
        async with asyncio.TaskGroup() as tasks:
            if self._sync_period_s:
                tasks.create_task(self._route_lagging_entries())
            while True:
                await self._changed.wait()
                started_s = loop.time()
                self.sync()
                await asyncio.sleep(max(PAUSE_MIN_S, PAUSE_FACTOR * (loop.time() - started_s)))

    async def _route_lagging_entries(self) -> None:
        """Kubernetes: `BoundedFrequencyRunner`."""
        while True:
            await self._is_lagging.wait()
            entries = list(self._lagging_entries.values())
            self._lagging_entries.clear()
            await asyncio.sleep(RULES_DELAY_S)
            self._route(entries)
            if not self._lagging_entries:
                self._is_lagging.clear()
                self._progress.moved()
            await asyncio.sleep(self._sync_period_s)

    def sync(self) -> None:
        """Apply the changes in the informer caches."""
        self._changed.clear()
        self._sync_metrics.begin()
        update = self._observe()
        self._serve(update)
        self._sync_metrics.end()
        self.synced.set()
        self._progress.moved()
        if self._data_dir is not None:
            self._unsaved_entries.update((entry.key, entry) for entry in update.entries)
            self._save_needed.set()

    async def save(self) -> None:
        """Persist the served table until cancelled; does nothing without a data directory."""
        if self._data_dir is None:
            return
        loop = asyncio.get_running_loop()
        last_error = ""
        writer = snapshot.Writer(self._data_dir)
        saved_nodes = self._served_nodes
        while True:
            await self._save_needed.wait()
            self._save_needed.clear()
            started_s = loop.time()
            nodes = self._served_nodes
            changed_nodes = None if nodes is saved_nodes else nodes
            update = Update(tuple(self._unsaved_entries.values()), changed_nodes)
            self._unsaved_entries = {}
            saved_nodes = nodes
            try:
                if writer.can_append:
                    await asyncio.to_thread(writer.append, update)
                else:  # the file is new or too large, or a failed write may have damaged it
                    await asyncio.to_thread(
                        writer.rewrite, list(self._served_entries.values()), nodes
                    )
            except OSError as error:
                if str(error) != last_error:
                    log.warning("cannot save the table, will retry", error=str(error))
                last_error = str(error)
                pause_s = SAVE_RETRY_S
                self._save_needed.set()
            else:
                last_error = ""
                pause_s = SAVE_PAUSE_FACTOR * (loop.time() - started_s)
            await asyncio.sleep(min(max(SAVE_PAUSE_MIN_S, pause_s), SAVE_RETRY_S))

    def _service_changed(self, old: Service | None, new: Service | None) -> None:
        self._sync_metrics.record_change(self._sync_metrics.services)
        self._dirty_services.update(
            key_of(service) for service in (old, new) if service is not None
        )
        self._changed.set()

    def _slice_changed(self, old: EndpointSlice | None, new: EndpointSlice | None) -> None:
        self._sync_metrics.record_slice_change(old, new)
        self._dirty_services.update(_service_keys_of(old), _service_keys_of(new))
        self._changed.set()

    def _node_changed(self, old: Node | None, new: Node | None) -> None:
        """Ignore heartbeats: only a node's addresses, zone and host ports matter."""
        if (
            old is None
            or new is None
            or _routing_fields(old) != _routing_fields(new)
            or self._has_new_claims(new)
        ):
            self._are_nodes_dirty = True
            self._changed.set()

    def _has_new_claims(self, node: Node) -> bool:
        """Return whether a node has host ports on this machine that the last sync did not see.

        `pybernetes up` can add a node's address to this machine without any change to the Node.
        """
        return any(
            claims not in self._synced_claims for claims in local_claims([node], self._is_local)
        )

    def _observe(self) -> Update:
        """Read the dirty objects from the caches, and mark them as clean."""
        dirty = self._dirty_services
        self._dirty_services = set()
        are_nodes_dirty = self._are_nodes_dirty
        self._are_nodes_dirty = False
        nodes = None
        if are_nodes_dirty:
            self._synced_claims = list(local_claims(self._nodes.list(), self._is_local))
            nodes = _observe_nodes(self._nodes.list(), self._compiler.networks.pods, self._is_local)
        return Update(tuple(map(self._read_entry, dirty)), nodes)

    def _read_entry(self, key: Key) -> Entry:
        slices = sorted(self._slices.by_index(BY_SERVICE, "/".join(key)), key=key_of)
        return Entry(key, self._services.get(*key), tuple(slices))

    def _serve(self, update: Update) -> None:
        """Apply an update to the routing table, the DNS zone and the listeners."""
        if (observed := update.nodes) is not None:
            self._served_nodes = observed
            infos = observed.nodes
            pods = self._compiler.networks.pods
            if self._compiler.networks.is_rootless:
                infos = {name: _in_pod_network(info, pods) for name, info in infos.items()}
            self._compiler.update_nodes(infos, observed.host_ports, observed.machine)
            # DNS resolves host.docker.internal to this address.
            host_ip = self._host_address_override or host_address.of_nodes(
                infos.values(), observed.machine, pods
            )
            self._zone.update_nodes({name: info.address for name, info in infos.items()}, host_ip)
        for entry in update.entries:
            if entry.service is None and not entry.slices:
                self._served_entries.pop(entry.key, None)
            else:
                self._served_entries[entry.key] = entry
        self._zone.update((entry.key, entry.service, entry.slices) for entry in update.entries)
        if self._sync_period_s and self.synced.is_set() and update.entries:
            self._lagging_entries.update((entry.key, entry) for entry in update.entries)
            self._is_lagging.set()
            self._route(())  # the changes of nodes and host ports
        else:
            self._route(update.entries)

    def _route(self, entries: Iterable[Entry]) -> None:
        """Put entries into the routing table, and apply all its changes to the listeners."""
        for entry in entries:
            self._compiler.update(entry.key, entry.service, entry.slices)
        changes = self._compiler.table.commit()
        self._apply_routes(changes.routes)
        for refusal in changes.refusals:
            self._report_refusal(refusal)


def _read_host_address() -> str:
    """Return the address of host.docker.internal in /etc/hosts, or ""."""
    try:
        return host_address.in_hosts_file(read_host_text(HOSTS_FILE))
    except OSError as error:
        log.warning("cannot read the hosts file", error=str(error))
        return ""


def _service_keys_of(endpoint_slice: EndpointSlice | None) -> list[Key]:
    """Return the key of a slice's Service as a list, which is empty if there is none."""
    if endpoint_slice is None:
        return []
    name = endpoint_slice.metadata.labels.get(well_known.SERVICE_NAME)
    return [(endpoint_slice.metadata.namespace, name)] if name else []


def _observe_nodes(nodes: list[Node], pods: IPv4Network, is_local: IsLocal) -> Observed:
    infos = {node.metadata.name: _node_info(node) for node in nodes}
    return Observed(
        nodes={name: info for name, info in infos.items() if info.address},
        host_ports=tuple(local_claims(nodes_with_valid_ip(nodes, pods), is_local)),
        machine=machine_ips(nodes),
    )


def _node_info(node: Node) -> NodeInfo:
    return NodeInfo(
        address=node_ip(node),
        pod_cidr=node.spec.pod_cidr,
        zone=node.metadata.labels.get(well_known.ZONE, ""),
        external_ip=external_ip(node),
        agent_port=node.status.daemon_endpoints.kubelet_endpoint.port,
    )


def _in_pod_network(info: NodeInfo, pods: IPv4Network) -> NodeInfo:
    """Move a rootless node's pod CIDR into the cluster's current pod range.

    That range can change while the cluster is down, but a Node's podCIDR cannot.
    """
    # A rootless node has a loopback address, and a CIDR with a dot is IPv4.
    if info.address.startswith("127.") and "." in info.pod_cidr:
        return msgspec.structs.replace(info, pod_cidr=relocate_subnet(info.pod_cidr, pods))
    return info


def node_addresses(nodes: Iterable[Node]) -> dict[str, str]:
    """Return the InternalIP (IPv4) of each node that has one."""
    return {node.metadata.name: ip for node in nodes if (ip := node_ip(node))}


def machine_ips(nodes: Iterable[Node]) -> tuple[str, ...]:
    """Return the IPs that serve node ports here: loopback, and the local ExternalIPs of nodes."""
    external_ips = sorted({external_ip(node) for node in nodes} - {""})
    return (LOOPBACK, *(ip for ip in external_ips if is_local_address(ip)))


def local_claims(
    nodes: Iterable[Node], is_local: IsLocal = is_local_address
) -> Iterator[NodeClaims]:
    """Yield the host ports of this machine's nodes, the oldest node's first."""
    claiming = [node for node in nodes if host_ports.ANNOTATION in node.metadata.annotations]
    addresses = node_addresses(claiming)
    for node in sorted(claiming, key=_creation_order):
        address = addresses.get(node.metadata.name)
        if address is not None and is_local(address):
            text = node.metadata.annotations[host_ports.ANNOTATION]
            yield NodeClaims(address, host_ports.decode(text))


def _routing_fields(node: Node) -> object:
    return _node_info(node), node.metadata.annotations.get(host_ports.ANNOTATION)


def _creation_order(node: Node) -> tuple[str, str]:
    created = node.metadata.creation_timestamp
    return created.isoformat() if created is not None else "", node.metadata.name
