"""The first step of startup: connects to the store and fills the watch caches."""

import asyncio
import random
from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack
from functools import partial

from pybernetes.component.clock import Clock, cluster_clock
from pybernetes.component.config import checking
from pybernetes.component.ids import Ids, SystemIds
from pybernetes.component.rpc.transports import pair_for
from pybernetes.component.tls import TlsFiles, tls_files
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import scheme as schemes

from .. import optional
from ..auth.signing import Signer
from ..backends.agents import Nodes
from ..backends.webhooks.client import Webhooks
from ..config import Config
from ..controllers.service_addresses import ready_cidrs
from ..core import strategies
from ..core.allocators import NodePorts
from ..core.served_resources import ServedResources
from ..reading.reader import Reader
from ..reading.watches import Watches
from ..storage import paths
from ..storage.allocation import Allocation
from ..storage.cache import Caches
from ..storage.coordination import Worker
from ..storage.etcd import Etcd
from ..storage.etcd_timings import Timings
from ..storage.expiry import Leases
from ..writing.registry import Registry
from ..writing.transact import Transactor


@dataclass(frozen=True, slots=True, kw_only=True)
class Foundation:
    """The settings, clients and caches that the rest of the API server is built from."""

    config: Config
    tasks: asyncio.TaskGroup
    """Owns the background tasks, which run until the server stops."""
    closing: AsyncExitStack
    """Closes connections and files when the server stops."""
    clock: Clock
    ids: Ids
    rng: random.Random
    tls: TlsFiles | None
    """The serving certificate and the client CA; None if the server runs without TLS."""
    served: ServedResources
    """The API resources that this server offers."""
    etcd: Etcd
    caches: Caches
    worker: Worker
    """This process, as one of those that serve the same port."""
    reader: Reader
    watches: Watches
    nodes: Nodes
    """The client of the node agents."""
    webhooks: Webhooks
    """The client of webhooks and aggregated API servers."""
    transactor: Transactor
    """Commits writes to the store."""
    system_registry: Registry
    """Writes the server's own objects, such as the default roles, without admission."""


async def connect(
    config: Config,
    tasks: asyncio.TaskGroup,
    closing: AsyncExitStack,
    join_workers: Callable[[Caches], Worker],
) -> Foundation:
    """Wait for the store, and load its objects. Raises ValueError for an unusable key or file.

    `join_workers` connects this worker to the others.
    """
    with checking("--service-account-key", str(config.service_account_key)):
        Signer(config.service_account_key).check()
    tls = tls_files(config.tls_ca, config.tls_cert, config.tls_key)
    etcd_tls = tls_files(config.etcd_ca, config.etcd_cert, config.etcd_key)
    clock = cluster_clock()
    ids = SystemIds()
    rng = random.Random()
    served = _served_resources(config)

    layout = paths.Layout(served.stored)
    encryption = optional.start_encryption(config, layout, clock, ids, tasks)
    grpc_implementation = pair_for(is_third_party=config.external_etcd)
    timings = Timings(layout.owner)
    etcd = Etcd(
        config.etcd_servers,
        etcd_tls,
        pair=grpc_implementation,
        timings=timings,
        encryption=encryption,
    )
    caches = Caches(etcd, layout, partial(_selectable_fields_of, served))
    closing.push_async_callback(etcd.close)
    worker = join_workers(caches)
    await _fill_caches(caches, tasks)

    reader = Reader(etcd, caches)
    watches = Watches(caches, worker)
    nodes = Nodes(served, reader, tls, config.node_faults)
    closing.push_async_callback(nodes.close)
    webhooks = Webhooks(caches.of, nodes, clock, rng)
    closing.push_async_callback(webhooks.close)
    allocation = _build_allocation(config, caches, clock, ids)
    transactor = Transactor(etcd, caches, allocation, Leases(etcd, clock), worker)
    system_registry = Registry(
        transactor, clock, ids, release=served.release, ip_families=config.ip_families
    )
    return Foundation(
        config=config,
        tasks=tasks,
        closing=closing,
        clock=clock,
        ids=ids,
        rng=rng,
        tls=tls,
        served=served,
        etcd=etcd,
        caches=caches,
        worker=worker,
        reader=reader,
        watches=watches,
        nodes=nodes,
        webhooks=webhooks,
        transactor=transactor,
        system_registry=system_registry,
    )


def _served_resources(config: Config) -> ServedResources:
    """Return the resources of the emulated release, without the fields of later releases."""
    release = config.release
    scheme = schemes.without(frozenset(release.without("fields")))
    return ServedResources(scheme, release, addons=config.addons)


def _selectable_fields_of(
    resources: ServedResources, group: str, plural: str
) -> Callable[[Json], Mapping[str, str]]:
    """Return the function that extracts the fields that a field selector can name."""
    if not resources.is_built_in(group, plural):
        return resources.custom.fields_of(group, plural)
    return strategies.for_resource(group, plural).selectable_fields


async def _fill_caches(caches: Caches, tasks: asyncio.TaskGroup) -> None:
    """Fill the watch caches and keep them current."""
    await caches.reload()
    for run in (
        caches.follow,
        caches.barrier.fetch_revisions,
        caches.poll_progress,
        caches.retry_decryption,
    ):
        tasks.create_task(run(), name=f"cache-{run.__name__}")
    await caches.require_revision(caches.revision_at_load, timeout_s=None)


def _build_allocation(config: Config, caches: Caches, clock: Clock, ids: Ids) -> Allocation:
    """Build the allocator of cluster IPs and node ports."""
    has_ip_address_objects = config.release.serves("networking.k8s.io", "ipaddresses")
    return Allocation(
        cidrs=lambda: ready_cidrs(caches),
        node_ports=NodePorts(*config.node_ports),
        # Addresses in this range are chosen as cluster IPs only when no others are free.
        avoided="" if has_ip_address_objects else config.load_balancer_cidr,
        clock=clock,
        ids=ids,
    )
