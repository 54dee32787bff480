"""Enforces NetworkPolicies: watches the cluster, and keeps the kernel's nftables table in sync.

Each round of `Enforcer.run` has two steps. It applies the changed policies, pods, namespaces and
nodes to `State`, and then writes the resulting changes to the kernel. For the connections that the
proxy relays itself, it also installs `State.allows` as the check in `Network`.

The kernel's table outlives this process, and `State` is saved to a file, so policies stay in force
during a restart. While there are policies, a pod's address is blocked until `State` knows the pod.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from ipaddress import IPv4Network
from pathlib import Path
from typing import Final

from pybernetes.api.core_v1 import Namespace, Node, Pod, Service
from pybernetes.api.networking_v1 import NetworkPolicy
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer, Informers
from pybernetes.client.kinds import Kind, key_of
from pybernetes.client.objects import ObjectsClient
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError

from ..config import Config, has_host_bridge
from ..core.nodes import NOT_SIMULATED
from ..core.policy.model import Key, gateway_fronts, member, node_addresses
from ..core.policy.state import State, Update
from ..core.table import Front
from ..firewall.nftables import Nftables
from ..relay.listeners import Listeners
from ..relay.sockets import Network
from ..saved_files import SavedFiles
from .kernel_table import KernelTable
from .saved import SavedPolicies

RETRY_S: Final = 1.0
CATCH_UP_S: Final = 2.0
"""The timeout for the caches to reach the API server's revision.

Routes wait this long while it is down.
"""
TIME_SLICE_S: Final = 0.01
"""The time slice for applying objects, after which the event loop serves connections."""


log = get_logger("policy")


class _Watched[T: Kind, V]:
    """An informer, and the keys of the objects whose relevant part has changed (`stale`).

    `relevant_part` extracts from an object what matters for policies, such as a namespace's labels.
    """

    def __init__(
        self,
        informer: Informer[T],
        relevant_part: Callable[[T], V | None],
        on_change: Callable[[], None],
    ) -> None:
        self.informer = informer
        self.stale: set[Key] = set()
        self._relevant_part = relevant_part
        self._on_change = on_change
        informer.add_handler(self._on_event)

    def take_stale(self) -> list[tuple[Key, V | None]]:
        """Return and forget the changed objects' keys, each with its relevant part or None."""
        stale = self.stale
        self.stale = set()
        return [(key, self._part_of(self.informer.get(*key))) for key in stale]

    def _part_of(self, obj: T | None) -> V | None:
        return None if obj is None else self._relevant_part(obj)

    def _on_event(self, old: T | None, new: T | None) -> None:
        if self._part_of(old) != self._part_of(new):
            self.stale.update(key_of(obj) for obj in (old, new) if obj is not None)
            self._on_change()


class Enforcer:
    """Enforces policies. Until the caches have synced, the kernel keeps the last run's table."""

    def __init__(
        self,
        config: Config,
        client: ObjectsClient,
        informers: Informers,
        events: EventRecorder,
        network: Network,
        listeners: Listeners,
        nftables: Nftables,
        saved_path: Path | None,
        files: SavedFiles,
    ) -> None:
        pod_cidr = IPv4Network(config.cluster_cidr)
        self._client = client
        self._events = events
        self._network = network
        self._listeners = listeners
        self._state = State(pod_cidr, config.dns_address, network.is_local)
        bridge = config.local_bridge if has_host_bridge(config) else ""
        self._kernel_table = KernelTable(nftables, pod_cidr, bridge)
        self._saved = None if saved_path is None else SavedPolicies(saved_path, files)
        self._changed = asyncio.Event()
        self._table_written = asyncio.Event()
        """Set once the kernel has the table; `_watch_table` then waits for it to disappear."""
        self._has_applied_caches = False
        self._is_busy = False
        self._write_error = ""
        on_change = self._changed.set
        self._policies = _Watched(informers.of(NetworkPolicy), lambda obj: obj.spec, on_change)
        self._namespaces = _Watched(
            informers.of(Namespace), lambda obj: obj.metadata.labels, on_change
        )
        self._pods = _Watched(informers.of(Pod), member, on_change)
        self._nodes = _Watched(
            informers.of(Node, label_selector=NOT_SIMULATED),
            lambda node: node_addresses(node, config.gateway_ip),
            on_change,
        )
        self._gateway_services = _Watched(informers.of(Service), gateway_fronts, on_change)
        self._restore()
        self._gateway_services.informer.add_handler(self._service_changed)
        listeners.on_change = self._fronts_changed
        self._fronts_changed(listeners.routes)

    def left(self) -> Iterator[str]:
        """Yield a description of any change that is not enforced yet."""
        if self._changed.is_set() or self._is_busy or not self._has_applied_caches:
            yield self._write_error or "applying changes"

    async def run(self, routes_synced: asyncio.Event) -> None:
        """Enforce until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch_table(), name="policy-table")
            caches_synced = tasks.create_task(
                self._wait_synced(routes_synced), name="policy-caches"
            )
            self._changed.set()
            while True:
                await self._changed.wait()
                self._changed.clear()
                self._is_busy = True
                is_applied = True
                if caches_synced.done():
                    is_applied = await self._apply_changes()
                is_written = await self._write_table()
                if not (is_applied and is_written):
                    await asyncio.sleep(RETRY_S)
                    self._changed.set()
                self._is_busy = False
                self._client.progress.moved()

    def _restore(self) -> None:
        """Load the saved state.

        With a table but no saved state, every pod is unknown, and so blocked.
        """
        if self._saved is not None:
            for update in self._saved.load():
                self._state.apply(update)
        # Mark all as stale, to find the objects that were deleted while the proxy was down.
        self._policies.stale.update(self._state.policies)
        self._namespaces.stale.update(self._state.namespaces)
        self._pods.stale.update(self._state.pods)
        self._nodes.stale.update(self._state.nodes)
        self._gateway_services.stale.update(self._state.gateways)
        with suppress(OSError):  # `_write_table` reports it
            if self._state.policies or self._kernel_table.exists():
                self._network.allows = self._state.allows

    def _fronts_changed(self, fronts: Iterable[Front]) -> None:
        """Tell `State` about changed routes at once, because their listeners are already open."""
        for front in fronts:
            route = self._listeners.routes.get(front)
            self._state.put_route(front, () if route is None else route.backends)
        self._changed.set()

    def _service_changed(self, old: Service | None, new: Service | None) -> None:
        """Update the gateway's listeners at once, as `_fronts_changed` does for routes."""
        if new is not None and (fronts := gateway_fronts(new)) is not None:
            self._state.put_gateway(key_of(new), fronts)

    async def _wait_synced(self, routes_synced: asyncio.Event) -> None:
        for watched in (self._policies, self._namespaces, self._pods):
            await watched.informer.synced.wait()
        await routes_synced.wait()  # implies that Services and nodes have synced
        self._changed.set()

    async def _watch_table(self) -> None:
        """Trigger a write whenever the table disappears from the kernel, until cancelled."""
        while True:
            await self._table_written.wait()
            try:
                await self._kernel_table.wait_until_missing()
            except OSError as error:
                log.warning("cannot watch the nftables ruleset", error=str(error))
                await asyncio.sleep(RETRY_S)
            self._table_written.clear()
            self._changed.set()

    async def _apply_changes(self) -> bool:
        """Apply the changes in the caches; return False if a retry is needed."""
        state = self._state
        pods = self._pods.take_stale()
        gets_first_policy = not state.policies and bool(self._policies.stale)
        is_starting = not self._has_applied_caches or gets_first_policy
        unblocks_pod = bool(state.policies) and any(state.is_new(key, pod) for key, pod in pods)
        # A pod must not be unblocked while a policy that isolates it is still on its way.
        if (is_starting or unblocks_pod) and not await self._catch_up():
            self._pods.stale.update(key for key, _ in pods)
            return False
        update = Update(
            policies=self._policies.take_stale(),
            namespaces=self._namespaces.take_stale(),
            pods=pods,
            nodes=self._nodes.take_stale(),
            gateways=self._gateway_services.take_stale(),
        )
        pause_at = time.monotonic() + TIME_SLICE_S
        for key, error in state.steps(update):
            if error:
                self._report_too_large(key, error)
            if time.monotonic() >= pause_at:
                await asyncio.sleep(0)
                pause_at = time.monotonic() + TIME_SLICE_S
        self._network.allows = state.allows if state.policies else None
        has_changes = any(update)
        if self._saved is not None and (has_changes or not self._has_applied_caches):
            self._saved.save(state, update)
        self._has_applied_caches = True
        return True

    async def _catch_up(self) -> bool:
        """Wait until all existing policies are in the cache; return False if that fails.

        Each watch has its own lag, so a pod may arrive before a policy that was created earlier.
        """
        try:
            async with asyncio.timeout(CATCH_UP_S):
                revision = int(await self._client.request_progress())
                for watched in (self._policies, self._namespaces):
                    await self._client.progress.reach(watched.informer, revision)
        except (ApiError, TimeoutError) as error:
            log.info("new pods wait for the API server", error=str(error) or "timed out")
            return False
        return True

    def _report_too_large(self, key: Key, error: str) -> None:
        log.error("NetworkPolicy is too large", policy="/".join(key), error=error)
        if (policy := self._policies.informer.get(*key)) is not None:
            self._events.event(policy, "Warning", "PolicyTooLarge", error)

    async def _write_table(self) -> bool:
        """Update the kernel's table; return False if a retry is needed."""
        self._state.compile_fronts()
        compiler = self._state.compiler
        try:
            if not self._has_applied_caches and self._kernel_table.exists():
                self._table_written.set()  # keep the last run's table
            elif self._state.policies:
                await self._kernel_table.write(compiler)
                self._table_written.set()
            elif self._has_applied_caches:
                compiler.elements.take_changes()  # discard them: no policies, no table
                if self._kernel_table.exists():
                    await self._kernel_table.remove()
        except OSError as error:
            text = f"cannot write the nftables table: {error}"
            if text != self._write_error:
                log.error("NetworkPolicies are not up to date in the kernel", error=str(error))
            self._write_error = text
            return False
        self._write_error = ""
        return True
