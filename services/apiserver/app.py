"""Starts and stops one API server process.

This module has the order of the steps, and `wiring/` builds the parts.
"""

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import partial

from pybernetes.component.run import Service

from .config import Config
from .reading.conversions import Conversions
from .storage.cache import Caches
from .storage.coordination import Worker
from .wiring import api, background
from .wiring.foundation import Foundation, connect
from .wiring.servers import Servers, build_servers

DRAIN_S = 2.0
"""Grace period for in-flight requests at shutdown; watches end immediately."""


async def start(
    config: Config,
    tasks: asyncio.TaskGroup,
    resources: AsyncExitStack,
    join: Callable[[Caches], Worker],
) -> Service:
    """Wait for the store, start serving, and return a `Service` that has the shutdown function.

    `join` connects this worker to the others.
    """
    base = await connect(config, tasks, resources, join)

    bootstrap = background.build_bootstrap(base)
    record_webhook_call = background.start_webhook_events(base, bootstrap)
    base.served.custom.converter = Conversions(
        base.webhooks,
        base.ids,
        tasks,
        base.caches.unreadable.report_conversion_failure,
        record_webhook_call,
    )
    writes = api.build_write_path(base, record_webhook_call)
    crd_controller = background.start_crd_controller(base, writes.registry)
    identity = api.build_identity(base, writes)
    operations = api.build_operations(base, writes, identity)

    # The first client must find the system namespaces and the default roles.
    await background.create_system_objects(base, bootstrap)
    servers = build_servers(base, operations, identity, writes.webhook_metrics, crd_controller)
    await _listen(base, servers)
    resources.enter_context(base.etcd.watches.tracking(base.etcd.watch_state))
    tasks.create_task(base.etcd.watches.report(servers.rpc.health), name="stale-watches")

    background.start_cluster_trust(base)
    background.start_control_plane_node(base)
    background.start_aggregator(base, writes.registry, servers)
    background.start_expiry(base, servers.recorder)
    # `withdraw`, if there is one, removes the server's endpoints again.
    withdraw = background.advertise(base, bootstrap)
    return Service(partial(_drain, base, servers, withdraw))


async def _listen(base: Foundation, servers: Servers) -> None:
    """Start accepting gRPC and REST connections."""
    await base.worker.others_started()  # so that they get their share of the first connections
    # If gRPC shares the REST port, it needs no listener of its own. The callbacks close the servers
    # at exit, with a grace period of 0 seconds.
    await servers.rpc.start(binds=not base.config.shares_port)
    base.closing.push_async_callback(servers.rpc.drain, 0.0)
    await servers.http.start()
    base.closing.push_async_callback(servers.http.drain, 0.0)


async def _drain(base: Foundation, servers: Servers, withdraw: background.Withdraw | None) -> None:
    """Shut down gracefully: stop attracting clients, end the watches, and finish the requests."""
    servers.documents.health.stop()
    if withdraw is not None:
        await withdraw()
    base.caches.stop()
    servers.rpc.health.end()  # ends the streams of batches, which would hold up both drains
    async with asyncio.TaskGroup() as draining:
        draining.create_task(base.worker.stop_others())
        await servers.http.drain(DRAIN_S)  # first, because gRPC calls may use its connections
        await servers.rpc.drain(DRAIN_S)
