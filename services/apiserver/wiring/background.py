"""Creates the system objects, and starts the API server's controllers and periodic tasks.

Each function is one step of the server's startup.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from pybernetes.component.clock import SystemClock

from ..controllers.aggregation import aggregator
from ..controllers.aggregation.local_services import LocalServices
from ..controllers.aggregation.parts import Parts
from ..controllers.bootstrap import Bootstrap, SystemObjects
from ..controllers.cluster_trust import ClusterTrust
from ..controllers.component_services import publish
from ..controllers.control_plane_node import ControlPlaneNode
from ..controllers.crds import Definitions
from ..controllers.default_roles import DefaultRoles
from ..controllers.housekeeping import restart_on_error, skip_on_error
from ..controllers.service_addresses import ensure_default_cidr
from ..controllers.service_repair import Repair
from ..controllers.webhook_events import WebhookEvents
from ..core.webhooks.outcomes import OutcomeRecorder
from ..http.recording import Recorder
from ..storage.compaction import compact_regularly, retry_after_compaction
from ..storage.retention import HISTORY_S, expire_regularly
from ..writing.registry import Registry
from .foundation import Foundation
from .servers import Servers

Withdraw = Callable[[], Awaitable[None]]
"""Removes this server from the endpoints of the `kubernetes` Service."""


def build_bootstrap(base: Foundation) -> Bootstrap:
    """Build the writer of the server's own objects, such as the system namespaces and Services.

    Its methods can write any resource, so other controllers use it for their Events and endpoints.
    """
    config = base.config
    # With "master-count", `Bootstrap` publishes this server as the only endpoint of the
    # `kubernetes` Service. For "lease", see `advertise`.
    is_only_endpoint = config.endpoint_reconciler_type == "master-count"
    return Bootstrap(
        base.served,
        base.system_registry,
        base.caches,
        base.clock,
        service_cidr=config.service_cidrs[0],
        advertise_address=config.advertise_address if is_only_endpoint else "",
        advertise_port=config.advertise_port,
        has_default_class=config.addons,
    )


def start_webhook_events(base: Foundation, bootstrap: Bootstrap) -> OutcomeRecorder:
    """Start writing Events about webhooks; return the function that reports a call's outcome."""
    if not base.config.addons:  # a bare server, as for envtest, writes only what Kubernetes does
        return lambda outcome: None
    events = WebhookEvents(bootstrap, base.clock)
    _start_supervised(base, "webhook-events", events.run)
    return events.record


def start_crd_controller(base: Foundation, registry: Registry) -> Definitions:
    """Start the controller that establishes, serves and finalizes CRDs."""
    controller = Definitions(base.served, registry, base.caches, base.clock)
    _start_supervised(base, "definitions", controller.run)
    return controller


async def create_system_objects(base: Foundation, bootstrap: Bootstrap) -> None:
    """Create the objects that every cluster has; outdated ones are updated in the background."""
    config = base.config
    served = base.served
    registry = base.system_registry
    caches = base.caches
    roles = DefaultRoles(
        served,
        registry,
        base.transactor,
        caches,
        base.clock,
        base.ids,
        shares_store=config.endpoint_reconciler_type == "lease",
    )
    service_allocator = base.transactor.allocation
    repair = Repair(base.etcd, caches, service_allocator, bootstrap, base.clock)

    async def create_objects_and_controllers() -> None:
        with skip_on_error("default ServiceCIDR"):
            await ensure_default_cidr(served, registry, caches, base.clock, config.service_cidrs)
        await repair.reconcile()
        async with asyncio.TaskGroup() as creating:
            creating.create_task(roles.create_missing())
            creating.create_task(bootstrap.run())
        _start_supervised(base, "service-repair", repair.run)
        _start_supervised(base, "default-roles", roles.reconcile)
        _start_supervised(base, "essentials", SystemObjects(served, caches, bootstrap).run)

    if config.compacts:
        await retry_after_compaction(
            base.etcd, base.reader.expire_snapshots, create_objects_and_controllers
        )
    else:
        await create_objects_and_controllers()


def start_cluster_trust(base: Foundation) -> None:
    """Start publishing the CAs with which aggregated API servers authenticate their clients."""
    if base.tls is None:
        return
    trust = ClusterTrust(
        resources=base.served,
        registry=base.system_registry,
        reader=base.reader,
        watches=base.watches,
        clock=SystemClock(),
        tls=base.tls,
        options=base.config,
    )
    _start_supervised(base, "cluster-trust", trust.run)


def start_control_plane_node(base: Foundation) -> None:
    """Start labeling the Node of this machine, if it has one."""
    name = base.config.control_plane_node
    if not name or base.worker.number > 1:
        return
    node = ControlPlaneNode(name, base.served, base.system_registry, base.caches)
    _start_supervised(base, "control-plane-node", node.run)


def start_aggregator(base: Foundation, registry: Registry, servers: Servers) -> None:
    """Start the controllers of APIServices."""
    local_services = LocalServices(
        base.served, registry, base.transactor, base.caches, base.clock, base.ids
    )
    parts = Parts(
        local=local_services,
        resources=base.served,
        registry=registry,
        caches=base.caches,
        webhooks=base.webhooks,
        clock=base.clock,
        rng=base.rng,
        tls=base.tls,
        documents=servers.documents,
        outages=servers.metrics.outages,
    )
    _start_supervised(base, "aggregator", partial(aggregator.run, parts))


def start_expiry(base: Foundation, recorder: Recorder) -> None:
    """Expire the caches' history periodically, and compact the store unless that is disabled."""
    interval_s = base.config.compaction_interval_s
    expire_snapshots = base.reader.expire_snapshots
    # Each of these functions drops its owner's metrics about resources whose CRDs were deleted.
    forget_metrics = (base.watches.forget, recorder.forget, base.etcd.timings.forget)
    expiry = expire_regularly(
        base.caches, interval_s or HISTORY_S, expire_snapshots, *forget_metrics
    )
    base.tasks.create_task(expiry, name="retention")
    if base.config.compacts:
        compaction = compact_regularly(
            base.etcd, interval_s, expire_snapshots, written_bytes=lambda: base.caches.changed_bytes
        )
        base.tasks.create_task(compaction, name="compaction")


def advertise(base: Foundation, bootstrap: Bootstrap) -> Withdraw | None:
    """Publish this machine's endpoints; return the function that withdraws them, if needed.

    The lease reconciler is for several API servers that share a store. Such a server also turns
    its clients away while it cannot reach a quorum of the store, so that they fail over.
    """
    config = base.config
    # `config.components` has the addresses of the components that do not run in pods, such as
    # cluster DNS. They are published as the endpoints of Services without selectors.
    if config.endpoint_reconciler_type != "lease":
        base.tasks.create_task(publish(config.components, bootstrap), name="component-services")
        return None
    from ..controllers.endpoint_reconciler import LeaseReconciler
    from ..storage.quorum import watch_quorum

    base.tasks.create_task(watch_quorum(base.etcd, base.caches), name="quorum")
    if base.worker.number > 1:  # all workers share one endpoint, which the first publishes
        return None
    endpoint = (config.advertise_address, config.advertise_port)
    reconciler = LeaseReconciler(base.etcd, bootstrap, endpoint, config.components)
    _start_supervised(base, "endpoints", reconciler.run)
    return reconciler.withdraw


def _start_supervised(base: Foundation, name: str, run: Callable[[], Awaitable[None]]) -> None:
    """Start a background task that is restarted if it fails."""
    base.tasks.create_task(restart_on_error(name, run), name=name)
