"""Informers → table → listeners, and zone → DNS.

Level-triggered: a change of any cache means "look again". Looking costs a few microseconds a
service, so changes that come in bursts are taken together.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from pybernetes.api.core_v1 import Node, Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.informer import Informer, Informers
from pybernetes.component.logs import get_logger
from pybernetes.component.progress import Progress
from pybernetes.machinery import host_ports
from pybernetes.machinery.node_labels import SIMULATED

from . import snapshot
from .core.compiler import Compiler, by_service
from .core.host_ports import NodeClaims
from .core.machines import address_of, external_ip
from .core.table import LOOPBACK, Refusal
from .core.zone import Zone, ZoneCompiler
from .listeners import Listeners
from .snapshot import Observed
from .sockets import is_here
from .syncs import Syncs

PAUSE_MIN_S = 0.02
"""Between two looks."""

PAUSE_FACTOR = 4
"""And this many times as long as the last look took: at most a fifth of the loop's time."""

MACHINES = f"!{SIMULATED}"
"""Selects the nodes at which somebody may call."""

SAVE_PAUSE_MIN_S = 0.1
SAVE_PAUSE_FACTOR = 50
"""Between two writes of the table: this many times as long as the last one took."""
SAVE_RETRY_S = 2.0
"""After a write that failed; also the longest pause."""

Refused = Callable[[Refusal], None]

log = get_logger("follower")


class Follower:
    """Keeps listeners and DNS at what the API server says, or at what it said last."""

    def __init__(
        self,
        informers: Informers,
        compiler: Compiler,
        zones: ZoneCompiler,
        listeners: Listeners,
        publish: Callable[[Zone], None],
        refused: Refused,
        data_dir: Path | None,
        progress: Progress,
        syncs: Syncs,
    ) -> None:
        self.synced = asyncio.Event()
        """Set once a table made from whole lists is being served."""
        self._services: Informer[Service] = informers.of(Service)
        self._slices: Informer[EndpointSlice] = informers.of(EndpointSlice)
        self._nodes: Informer[Node] = informers.of(Node, label_selector=MACHINES)
        self._compiler = compiler
        self._zones = zones
        self._listeners = listeners
        self._publish = publish
        self._refused = refused
        self._refusals: frozenset[Refusal] = frozenset()
        self._data_dir = data_dir
        self._unsaved = Observed()
        self._changed = asyncio.Event()
        self._to_save = asyncio.Event()
        self._syncs = syncs
        self._services.add_handler(self._service_changed)
        self._slices.add_handler(self._slice_changed)
        self._nodes.add_handler(self._node_changed)
        self._progress = progress
        progress.add(self)

    name = "table"

    def left(self) -> Iterator[str]:
        """Say whether something has changed that is not served yet."""
        if self._changed.is_set() or not self.synced.is_set():
            yield "of services and their endpoints"

    def restore(self) -> None:
        """Serve the last known table, if there is one. Blocks: nothing is more urgent."""
        seen = None if self._data_dir is None else snapshot.load(self._data_dir)
        if seen is not None:
            self._serve(seen)
            log.info("serving the last known table", services=len(seen.services))

    async def run(self) -> None:
        """Follow the API server until cancelled."""
        loop = asyncio.get_running_loop()
        for informer in (self._services, self._slices, self._nodes):
            await informer.synced.wait()
        self._changed.set()
        while True:
            await self._changed.wait()
            self._changed.clear()
            began_s = loop.time()
            self._syncs.begin()
            seen = self._observe()
            self._serve(seen)
            self._syncs.end()
            self.synced.set()
            self._progress.moved()
            self._unsaved = seen
            self._to_save.set()
            await asyncio.sleep(max(PAUSE_MIN_S, PAUSE_FACTOR * (loop.time() - began_s)))

    async def save(self) -> None:
        """Write what is served to disk, for ever; does nothing without a directory."""
        loop, last_error = asyncio.get_running_loop(), ""
        while self._data_dir is not None:
            await self._to_save.wait()
            self._to_save.clear()
            began_s = loop.time()
            try:
                await asyncio.to_thread(snapshot.save, self._data_dir, self._unsaved)
            except OSError as error:
                if str(error) != last_error:
                    log.warning("cannot save the table, will retry", error=str(error))
                last_error, pause_s = str(error), SAVE_RETRY_S
                self._to_save.set()
            else:
                last_error, pause_s = "", SAVE_PAUSE_FACTOR * (loop.time() - began_s)
            await asyncio.sleep(min(max(SAVE_PAUSE_MIN_S, pause_s), SAVE_RETRY_S))

    def _service_changed(self, old: object, new: object) -> None:
        self._syncs.notice(self._syncs.services)
        self._changed.set()

    def _slice_changed(self, old: EndpointSlice | None, new: EndpointSlice | None) -> None:
        self._syncs.notice_slice(old, new)
        self._changed.set()

    def _node_changed(self, old: Node | None, new: Node | None) -> None:
        """Nodes change with every heartbeat; only where they are and what they forward matters."""
        if old is None or new is None or _place(old) != _place(new) or self._has_arrived(new):
            self._changed.set()

    def _has_arrived(self, node: Node) -> bool:
        """Say whether a node with host ports got its address after the last look, as after `up`."""
        return any(each not in self._unsaved.host_ports for each in claims_here([node]))

    def _observe(self) -> Observed:
        return Observed(
            services=tuple(self._services.list()),
            slices=tuple(self._slices.list()),
            nodes=node_addresses(self._nodes.list()),
            host_ports=tuple(claims_here(self._nodes.list())),
            machine=machine(self._nodes.list()),
        )

    def _serve(self, seen: Observed) -> None:
        slices = by_service(seen.slices)
        table = self._compiler.compile(
            seen.services, slices, seen.nodes, seen.host_ports, seen.machine
        )
        self._publish(self._zones.compile(seen.services, slices))
        self._listeners.apply(table)
        refusals = frozenset(table.refusals)
        for refusal in sorted(refusals - self._refusals, key=str):
            self._refused(refusal)
        self._refusals = refusals


def node_addresses(nodes: Iterable[Node]) -> dict[str, str]:
    """Return the InternalIP (IPv4) of each node that has one."""
    return {node.metadata.name: ip for node in nodes if (ip := address_of(node, "InternalIP"))}


def machine(nodes: Iterable[Node]) -> tuple[str, ...]:
    """Return this machine's addresses at which ports of its nodes answer."""
    named = sorted({external_ip(node) for node in nodes} - {""})
    return (LOOPBACK, *(each for each in named if is_here(each)))


def claims_here(nodes: Iterable[Node]) -> Iterator[NodeClaims]:
    """Yield the host ports of this machine's nodes, the oldest node's first."""
    claiming = [node for node in nodes if host_ports.ANNOTATION in node.metadata.annotations]
    addresses = node_addresses(claiming)
    for node in sorted(claiming, key=_age):
        address = addresses.get(node.metadata.name)
        if address is not None and is_here(address):
            text = node.metadata.annotations[host_ports.ANNOTATION]
            yield NodeClaims(address, host_ports.decode(text))


def _place(node: Node) -> object:
    return node.status.addresses, node.metadata.annotations.get(host_ports.ANNOTATION)


def _age(node: Node) -> tuple[str, str]:
    created = node.metadata.creation_timestamp
    return created.isoformat() if created is not None else "", node.metadata.name
