"""Repairs the claims on ClusterIPs and node ports, and reports Services that need recreating.

A *claim* is the record that a value is in use: an IPAddress object, or a store key for a node port.
Normally, each write of a Service updates its claims. But users can delete and create IPAddresses,
and Pybernetes up to 0.3.0 did not claim the node ports of a load balancer with
`allocateLoadBalancerNodePorts: false`.

Claims are identified by their store keys. A node port's key is the prefix PORTS and the number.

Source: Kubernetes pkg/registry/core/service/{ipallocator,portallocator}/controller.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from pybernetes.component.clock import Clock
from pybernetes.logs import get_logger
from pybernetes.machinery import timestamps, well_known
from pybernetes.machinery.errors import Timeout, Unavailable
from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..core.resources.services import SERVICES
from ..core.watching.entry import Entry
from ..core.watching.selection import Selection
from ..storage import paths
from ..storage.allocation import IP_ADDRESSES, MANAGER, PORTS, Allocation
from ..storage.cache import Caches
from ..storage.etcd import Committed, Etcd, Transaction
from .bootstrap import Bootstrap
from .housekeeping import skip_on_error

PERIOD_S: Final = 180.0

log = get_logger("addresses")


class Repair:
    """Creates missing claims, and deletes those that were unused in two runs in a row."""

    def __init__(
        self, etcd: Etcd, caches: Caches, allocation: Allocation, bootstrap: Bootstrap, clock: Clock
    ) -> None:
        self._etcd = etcd
        self._caches = caches
        self._allocation = allocation
        self._bootstrap = bootstrap
        self._clock = clock
        self._unused_claims: set[str] = set()
        """The claims that no Service used in the last run."""
        self._shared_port_claims: set[str] = set()
        """The claims on ports that several Services use.

        Deleting any of those Services releases the claim, which the others still need.
        """

    async def run(self) -> None:
        """Reconcile periodically, and once a shared port is released, until cancelled."""
        changed = asyncio.Event()
        self._caches.of(SERVICES).listen(changed.set)
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(PERIOD_S):
                    await self._wait_for_shared_port_release(changed)
            changed.clear()
            with suppress(Unavailable, Timeout):
                await self.reconcile()

    async def _wait_for_shared_port_release(self, services_changed: asyncio.Event) -> None:
        while True:
            await services_changed.wait()
            if (
                not self._shared_port_claims <= self._caches.claims
            ):  # a shared claim is gone from the store
                return
            services_changed.clear()

    async def reconcile(self) -> None:
        """Repair once. Raises only if the store is unavailable. Kubernetes: `runOnce`."""
        caches = self._caches
        revision = self._caches.revision
        claimed_ports = {key for key in caches.claims if key.startswith(PORTS)}
        addresses = {entry.key: entry for entry in self._entries(IP_ADDRESSES)}
        knows_all_services = not caches.unreadable.of(SERVICES)
        used_claims: set[str] = set()
        self._shared_port_claims = set()
        for entry in self._entries(SERVICES):
            with skip_on_error(entry.key):
                service = entry.tree()
                # Maps the key of each claim that the Service needs to a function for its value.
                claims = self._allocation.claims_of(service)
                missing = [
                    key
                    for key in claims
                    if not (key in claimed_ports or key in addresses or key in used_claims)
                ]
                shared = {key for key in claims if key in used_claims and key.startswith(PORTS)}
                used_claims.update(claims)
                self._shared_port_claims |= shared
                for key in sorted(missing):
                    build_value = claims[key]
                    await self._create_claim(key, build_value(), entry)
                for reason, message in self._port_problems({*claims}, shared):
                    await self._create_event(service, reason, message)
        with skip_on_error("unused claims"):
            unused_addresses = {
                key
                for key in addresses.keys() - used_claims
                if _is_managed_by_allocator(addresses[key].tree())
            }
            unused_before = self._unused_claims
            if knows_all_services:
                self._unused_claims = (claimed_ports - used_claims) | unused_addresses
            else:
                self._unused_claims = set()  # an unreadable Service may use any of them
            for key in sorted(unused_before & self._unused_claims):
                await self._release(key, revision)

    def _entries(self, resource: Resource) -> list[Entry]:
        return list(self._caches.of(resource).select(paths.prefix(resource), Selection()))

    async def _create_claim(self, key: str, value: bytes, service: Entry) -> None:
        """Create a claim, unless it exists by now or its Service has changed."""
        claim = Transaction(guards={key: 0, service.key: service.revision}, puts={key: value})
        if isinstance(await self._etcd.commit(claim), Committed):
            log.warning("claimed", key=key, service=service.key)

    async def _release(self, key: str, seen_revision: int) -> None:
        """Delete a claim, unless it was written after the revision at which it looked unused."""
        claim = await self._etcd.get(key)
        if claim is not None and claim.revision <= seen_revision:
            await self._etcd.commit(Transaction({key: claim.revision}, deletes=[key]))
            log.warning("released an unused claim", key=key)

    def _port_problems(self, keys: set[str], shared: set[str]) -> Iterator[tuple[str, str]]:
        """Yield an Event's reason and message for each node port that is out of range or shared."""
        first = self._allocation.node_ports.first
        last = self._allocation.node_ports.last
        for key in sorted(key for key in keys if key.startswith(PORTS)):
            port = int(key.removeprefix(PORTS))
            if not first <= port <= last:
                yield "PortOutOfRange", f"Port {port} is not within the port range {first}-{last}"
            elif key in shared:
                yield "PortAlreadyAllocated", f"Port {port} was assigned to multiple services"

    async def _create_event(self, service: Json, reason: str, message: str) -> None:
        metadata = service["metadata"]
        involved = {key: metadata[key] for key in ("namespace", "name", "uid")}
        now = timestamps.format(self._clock.now())
        event = {
            "metadata": {"name": f"{metadata['name']}.{reason.lower()}"},
            "type": "Warning",
            "reason": reason,
            "message": f"{message}; please recreate service",
            "involvedObject": {"apiVersion": "v1", "kind": "Service", **involved},
            "source": {"component": "portallocator-repair-controller"},
            "count": 1,
            "firstTimestamp": now,
            "lastTimestamp": now,
        }
        await self._bootstrap.create("", "v1", "events", metadata["namespace"], event)


def _is_managed_by_allocator(address: Json) -> bool:
    """Return whether the API server's allocator, and not a user, manages an IPAddress."""
    return trees.labels_of(address).get(well_known.IP_MANAGED_BY) == MANAGER
