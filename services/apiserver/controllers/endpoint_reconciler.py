"""The lease endpoint reconciler: the `kubernetes` Service lists every live API server.

Each server keeps a record in the store under an etcd lease. The record has the server's endpoint,
and those of the other control-plane components on its machine, which have Services too. Every
server derives all endpoints from all records, so the servers agree and do not undo each other.

Source: Kubernetes pkg/controlplane/reconcilers/lease.go.
"""

import asyncio
from collections.abc import Mapping
from typing import Final

import msgspec

from pybernetes.linux import activation
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError

from ..core.service_endpoints import PORTS, Endpoint
from ..storage import paths
from ..storage.etcd import Etcd, LeaseLostError, prefix_end
from .bootstrap import Bootstrap
from .component_services import put_services

RECORDS: Final = paths.ROOT + "masterleases/"

RENEW_S: Final = 2.0
TTL_S: Final = 8
"""A dead server remains an endpoint for at most RENEW_S + TTL_S."""

RESTART_TTL_S: Final = 30
"""How long a restarting server stays listed.

Worker machines route Ingress traffic to a listed server's machine, and a restart must not move
those connections.
"""

WITHDRAW_S: Final = 1.0
"""How long a stopping server tries to remove itself; after that its lease expires."""

log = get_logger("endpoints")


class _Record(msgspec.Struct, frozen=True):
    """What one API server publishes: its own endpoint, and those of its machine's components."""

    server: Endpoint
    components: dict[str, Endpoint]


class LeaseReconciler:
    """Renews this API server's lease record and reconciles endpoints from all records."""

    def __init__(
        self, etcd: Etcd, bootstrap: Bootstrap, server: Endpoint, components: Mapping[str, Endpoint]
    ) -> None:
        self._etcd = etcd
        self._bootstrap = bootstrap
        address, port = server
        self._own_key = f"{RECORDS}{address}:{port}"
        self._own_record = _Record(server, dict(components))
        self._lease_id = 0  # the etcd lease's ID; 0 makes the next renewal write the record
        self._lock = asyncio.Lock()
        self._is_withdrawn = False

    async def run(self) -> None:
        """Renew and reconcile until `withdraw`."""
        while True:
            try:
                async with self._lock:
                    if self._is_withdrawn:
                        return
                    await self._renew()
                    await self._reconcile()
            except (ApiError, LeaseLostError) as error:
                log.info("reconcile failed", why=str(error))
            await asyncio.sleep(RENEW_S)

    async def withdraw(self) -> None:
        """Remove this server from the endpoints, unless it is the last one or is restarting."""
        self._is_withdrawn = True
        try:
            async with asyncio.timeout(WITHDRAW_S), self._lock:
                # The supervisor has gone. So this stop is part of a restart, and the server stays
                # listed for longer.
                if activation.is_orphaned():
                    await self._register(RESTART_TTL_S)
                    return
                await self._etcd.revoke(self._lease_id)
                await self._reconcile()
        except (ApiError, LeaseLostError, TimeoutError) as error:
            log.info("cannot leave the endpoints; the lease will expire", why=repr(error))

    async def _renew(self) -> None:
        if not self._lease_id or not await self._etcd.keep_alive(self._lease_id):
            await self._register(TTL_S)

    async def _register(self, ttl_s: int) -> None:
        """Write this server's record under a new lease."""
        self._lease_id = 0
        lease = await self._etcd.grant(ttl_s)
        await self._etcd.touch(self._own_key, msgspec.json.encode(self._own_record), lease)
        self._lease_id = lease

    async def _reconcile(self) -> None:
        """Write the endpoints that all records list. Kubernetes: `ReconcileEndpoints`."""
        records = []
        items = (await self._etcd.range(RECORDS, prefix_end(RECORDS))).items
        for item in items:
            try:
                records.append(msgspec.json.decode(item.value, type=_Record))
            except msgspec.DecodeError as error:
                log.debug("skipped a record", key=item.key, why=str(error))
        if all(item.key != self._own_key for item in items):
            self._lease_id = 0  # the record was deleted: write it again
        if not records:
            return
        await self._bootstrap.put_endpoints([record.server for record in records])
        components = {
            name: [record.components[name] for record in records if name in record.components]
            for name in PORTS  # its keys are the components' names
        }
        await put_services(
            {name: endpoints for name, endpoints in components.items() if endpoints},
            self._bootstrap,
        )
