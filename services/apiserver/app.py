"""The composition root of the API server."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from functools import partial
from ipaddress import ip_network

from pybernetes.component.clock import Clock, SystemClock, cluster_clock
from pybernetes.component.config import checking
from pybernetes.component.ids import Ids, SystemIds
from pybernetes.component.metrics import Metrics
from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.rpc.transports import pair_for
from pybernetes.component.run import Service
from pybernetes.component.tls import TlsFiles, tls_files
from pybernetes.contracts import metrics_targets
from pybernetes.machinery.resource import Json
from pybernetes.rpc.objects import v1_pb2 as objects_pb
from pybernetes.rpc.objects import v1_pb2_grpc as objects_pb_grpc
from pybernetes.schema import scheme as schemes
from pybernetes.tasks import TaskGroup

from . import optional
from .admission.mutating import mutating
from .admission.policies import POLICIES
from .admission.policy_settings import PolicySettings
from .admission.settings import Settings, read_configurations
from .admission.validating import validating
from .admission.webhook_settings import WebhookSettings
from .admission.webhooks import MUTATING, VALIDATING
from .auth.authz import Authorizers
from .auth.identity import Identity, identity_of
from .auth.modes import authorizers_of
from .auth.rbac import Rbac
from .auth.reviews import Reviews
from .auth.signing import Signer
from .backends.agents import Nodes
from .backends.resource_metrics import ResourceMetrics
from .backends.scrape_targets import scrape_targets
from .backends.sealed_logs import SealedLogs
from .backends.webhooks.client import Webhooks
from .config import Config
from .controllers.aggregation import aggregator
from .controllers.aggregation.local_services import LocalServices
from .controllers.aggregation.parts import Parts
from .controllers.bootstrap import Bootstrap, SystemObjects, make_namespace
from .controllers.cluster_trust import ClusterTrust
from .controllers.component_services import publish
from .controllers.crds import Definitions
from .controllers.default_roles import DefaultRoles
from .controllers.housekeeping import restarted_on_error, skipped_on_error
from .controllers.service_addresses import ensure_default_cidr, ready_cidrs
from .controllers.service_repair import Repair
from .controllers.webhook_events import WebhookEvents
from .core import strategies
from .core.allocators import NodePorts
from .core.served_resources import ServedResources
from .core.webhooks.outcomes import Record
from .http.documents import Documents, version_of
from .http.handler import Handler
from .http.health import Health
from .http.openid import OpenId
from .http.recording import Recorder
from .http.server import BODY_BYTES_MAX, HttpServer
from .http.streams import Streams
from .metrics import ApiServerMetrics
from .operations import Operations
from .reading.component_statuses import Components
from .reading.computed import Computed
from .reading.conversions import Conversions
from .reading.reader import Reader
from .reading.watches import Watches
from .servicers import descriptors
from .servicers.failures import failure
from .servicers.gate import Gate
from .servicers.objects import ObjectsServicer
from .servicers.routing import TypedServices
from .settings.admission_plugins import enabled_plugins
from .storage import paths
from .storage.allocation import Allocation
from .storage.cache import Caches
from .storage.compaction import compact_regularly, compacting_if_full
from .storage.coordination import Worker
from .storage.etcd import Etcd
from .storage.etcd_timings import Timings
from .storage.expiry import Leases
from .storage.retention import HISTORY_S, expire_regularly
from .writing.admission_chain import Chain
from .writing.eviction import Evictions
from .writing.pacing import Pacing
from .writing.registry import Registry
from .writing.removal import UnsafeDeletions
from .writing.template_cache import TemplateCache
from .writing.transact import Transactor

DRAIN_S = 2.0
"""Grace period for in-flight requests at shutdown; watches end immediately."""


async def start(
    config: Config,
    tasks: asyncio.TaskGroup,
    resources: AsyncExitStack,
    join: Callable[[Caches], Worker],
) -> Service:
    """Wait for the store, then serve. `join` connects this worker to the others."""
    tls, etcd_tls = _credentials(config)
    clock = cluster_clock()
    ids = SystemIds()
    rng = random.Random()
    served = _served(config)
    etcd, caches = _storage(config, etcd_tls, served, clock, ids, tasks)
    resources.push_async_callback(etcd.close)
    worker = join(caches)
    await _load(caches, tasks)
    reader = Reader(etcd, caches)
    watches = Watches(caches, worker)
    resources.push_async_callback((nodes := Nodes(served, reader, tls)).close)
    resources.push_async_callback((webhooks := Webhooks(caches.of, nodes, clock, rng)).close)

    transactor = _transactor(config, etcd, caches, worker, clock, ids)
    rules = served.release, config.ip_families
    bare = Registry(transactor, clock, ids, None, *rules)
    bootstrap = _bootstrap(config, served, bare, caches, clock)  # its writes skip admission
    note = _webhook_events(config, bootstrap, clock, tasks)
    served.custom.converter = Conversions(webhooks, ids, tasks, caches.unreadable.unconverted, note)
    hooks = WebhookSettings(webhooks, served, caches, clock, ids, lambda: authorizers, note)
    authorizers, chain = _access_control(config, caches, hooks, lambda: registry, resources, tasks)
    registry = Registry(transactor, clock, ids, chain, *rules)
    _supervise(tasks, "definitions", (crds := Definitions(served, registry, caches, clock)).run)
    templates = TemplateCache(transactor, chain, clock, ids)
    identity = identity_of(
        config, served, reader, registry, authorizers, SystemClock(), ids, tls, resources
    )
    operations = _operations(
        served, registry, templates, reader, etcd, nodes, watches, caches, identity, clock
    )
    roles = DefaultRoles(served, bare, transactor, caches, clock, ids)
    cidr = partial(ensure_default_cidr, served, bare, caches, clock, config.service_cidrs)
    repair = Repair(etcd, caches, transactor.allocation, bootstrap, clock)
    seed = partial(_create_system_objects, cidr, repair, roles, bootstrap, served, caches, tasks)
    await (compacting_if_full(etcd, reader.forget, seed) if config.compacts else seed())

    streams = Streams(operations, nodes, rng, tls)
    auditor = optional.auditor(config, clock, tasks, resources)
    recorder = Recorder(served, clock.monotonic_s)
    flow_control = optional.flow_control(config, served, bare, caches, watches, clock, tasks)
    gate = Gate(identity.callers, identity.authorizers, flow_control, auditor, ids, recorder)
    rpc = _rpc_server(config, tls, operations, gate, streams, nodes)
    metrics = ApiServerMetrics(
        recorder,
        watches,
        caches,
        etcd.timings,
        version_of(served.release),
        hooks.metrics,
        flow_control,
        identity.callers,
        crds,
    )
    worker.own_metrics = Metrics(metrics.collect).text
    documents = _documents(config, served, caches, clock, worker)
    handler = Handler(
        operations,
        documents,
        _openid(config, identity),
        streams,
        clock,
        identity.callers,
        identity.authorizers,
        auditor,
        flow_control,
    )
    http = HttpServer(
        config.rest_addresses,
        tls,
        handler,
        recorder,
        tasks,
        clock,
        rpc.accept,
        auditor,
        ids,
        gate.authenticate,
    )
    await _listen(rpc, http, worker, resources, rpc_binds=not config.shares_port)
    if tls is not None:
        trust = ClusterTrust(served, bare, reader, watches, SystemClock(), tls, config)
        _supervise(tasks, "cluster-trust", trust.run)
    local = LocalServices(served, registry, transactor, caches, clock, ids)
    parts = (local, served, registry, caches, webhooks, clock, rng, tls, documents, metrics.outages)
    _supervise(tasks, "aggregator", partial(aggregator.run, Parts(*parts)))
    _expire(config, etcd, caches, reader, watches, recorder, tasks)
    withdraw = _advertise(config, etcd, caches, bootstrap, worker, tasks)
    return Service(partial(_drain, documents.health, withdraw, caches, http, rpc, worker))


def _served(config: Config) -> ServedResources:
    release = config.release
    scheme = schemes.without(frozenset(release.without("fields")))
    return ServedResources(scheme, release, addons=config.addons)


def _webhook_events(
    config: Config, bootstrap: Bootstrap, clock: Clock, tasks: asyncio.TaskGroup
) -> Record:
    if not config.addons:  # envtest's clients expect only what Kubernetes writes
        return lambda outcome: None
    _supervise(tasks, "webhook-events", (events := WebhookEvents(bootstrap, clock)).run)
    return events.record


def _advertise(
    config: Config,
    etcd: Etcd,
    caches: Caches,
    bootstrap: Bootstrap,
    worker: Worker,
    tasks: asyncio.TaskGroup,
) -> Callable[[], Awaitable[None]] | None:
    """Publish endpoints. With the lease reconciler, return a function that withdraws ours."""
    if config.endpoint_reconciler_type != "lease":
        tasks.create_task(publish(config.components, bootstrap), name="component-services")
        return None
    from .controllers.endpoint_reconciler import LeaseReconciler
    from .storage.quorum import watch_quorum

    tasks.create_task(watch_quorum(etcd, caches), name="quorum")
    if worker.number > 1:
        return None
    server = config.advertise_address, config.advertise_port
    reconciler = LeaseReconciler(etcd, bootstrap, server, config.components)
    _supervise(tasks, "endpoints", reconciler.run)
    return reconciler.withdraw


def _credentials(config: Config) -> tuple[TlsFiles | None, TlsFiles | None]:
    """Check the signing key; return the TLS files for clients and the store. Raises ValueError."""
    with checking("--service-account-key", str(config.service_account_key)):
        Signer(config.service_account_key).check()
    tls = tls_files(config.tls_ca, config.tls_cert, config.tls_key)
    return tls, tls_files(config.etcd_ca, config.etcd_cert, config.etcd_key)


def _storage(
    config: Config,
    tls: TlsFiles | None,
    served: ServedResources,
    clock: Clock,
    ids: Ids,
    tasks: asyncio.TaskGroup,
) -> tuple[Etcd, Caches]:
    layout = paths.Layout(served.stored)
    vault = optional.vault(config, layout, clock, ids, tasks)
    pair = pair_for(is_third_party=config.external_etcd)
    etcd = Etcd(config.etcd_servers, tls, pair=pair, timings=Timings(layout.owner), vault=vault)
    tasks.create_task(etcd.run_batches(), name="store-batches")
    return etcd, Caches(etcd, layout, partial(_fields_of, served))


async def _load(caches: Caches, tasks: asyncio.TaskGroup) -> None:
    """Fill the watch caches and keep them current."""
    await caches.reload()
    for run in (
        caches.follow,
        caches.barrier.fetch_revisions,
        caches.poll_progress,
        caches.retry_decryption,
    ):
        tasks.create_task(run(), name=f"cache-{run.__name__}")
    await caches.reached(caches.newest, timeout_s=None)


def _transactor(
    config: Config, etcd: Etcd, caches: Caches, worker: Worker, clock: Clock, ids: Ids
) -> Transactor:
    avoided = (
        ""
        if config.release.serves("networking.k8s.io", "ipaddresses")
        else config.load_balancer_cidr
    )
    ranges = (lambda: ready_cidrs(caches), NodePorts(*config.node_ports), avoided)
    allocation = Allocation(*ranges, clock=clock, ids=ids)
    return Transactor(etcd, caches, allocation, Leases(etcd, clock), worker)


def _supervise(tasks: asyncio.TaskGroup, name: str, run: Callable[[], Awaitable[None]]) -> None:
    tasks.create_task(restarted_on_error(name, run), name=name)


def _expire(
    config: Config,
    etcd: Etcd,
    caches: Caches,
    reader: Reader,
    watches: Watches,
    recorder: Recorder,
    tasks: asyncio.TaskGroup,
) -> None:
    """Expire the caches' history periodically, and compact the store unless that is disabled."""
    period_s = config.compaction_interval_s or HISTORY_S
    metrics = (watches.forget, recorder.forget, etcd.timings.forget)
    tasks.create_task(expire_regularly(caches, period_s, reader.forget, *metrics), name="retention")
    if config.compacts:
        compacting = compact_regularly(
            etcd, config.compaction_interval_s, reader.forget, lambda: caches.changed_bytes
        )
        tasks.create_task(compacting, name="compaction")


async def _listen(
    rpc: RpcServer, http: HttpServer, worker: Worker, resources: AsyncExitStack, *, rpc_binds: bool
) -> None:
    await worker.others_started()  # so that they get their share of the first connections
    await rpc.start(binds=rpc_binds)
    resources.push_async_callback(rpc.drain, 0.0)
    await http.start()
    resources.push_async_callback(http.drain, 0.0)


async def _drain(
    health: Health,
    withdraw: Callable[[], Awaitable[None]] | None,
    caches: Caches,
    http: HttpServer,
    rpc: RpcServer,
    worker: Worker,
) -> None:
    health.stop()
    if withdraw is not None:
        await withdraw()
    caches.stop()
    async with TaskGroup() as draining:
        draining.create_task(worker.stop_others())
        await http.drain(DRAIN_S)  # first, because gRPC calls may use its connections
        await rpc.drain(DRAIN_S)


def _access_control(
    config: Config,
    caches: Caches,
    webhooks: WebhookSettings,
    registry: Callable[[], Registry],
    closing: AsyncExitStack,
    tasks: asyncio.TaskGroup,
) -> tuple[Authorizers, Chain]:
    """Build the authorizers and the admission chain."""
    rbac = Rbac(caches)
    authorizers = authorizers_of(config, caches, rbac, webhooks.clock, closing, config.release)
    enabled = enabled_plugins(config.enable_admission_plugins, config.disable_admission_plugins)
    enabled -= {*config.release.without("plugins")}
    if not config.addons:
        enabled -= {"VerticalPodAutoscaler"}
    settings = Settings(
        enabled=enabled,
        minor=config.release.minor,
        toleration_s=config.default_toleration_s,
        controlled_toleration_s=config.controlled_pod_toleration_s,
        is_rootless=ip_network(config.service_cidrs[0]).is_loopback,
        configurations=read_configurations(config.admission_control_config_file),
        make_namespace=lambda name: make_namespace(webhooks.resources, registry(), name),
        webhooks=webhooks,
        policies=PolicySettings(
            objects=caches,
            resources=webhooks.resources,
            authorizers=lambda: authorizers,
            manifests=webhooks.manifests,
        ),
        authorizers=authorizers,
        rbac=rbac,
        closing=closing,
    )
    validators = validating(caches, webhooks.clock, settings)
    chain = Chain(mutating(caches, settings), validators, enabled)
    for configurations in (MUTATING, VALIDATING, *POLICIES):
        caches.of(configurations).listen(chain.forget)
    webhooks.resources.custom.listeners.append(lambda before, after: chain.forget())
    webhooks.manifests.listeners.append(chain.forget)
    optional.admission_manifests(settings, tasks)
    return authorizers, chain


def _computed(etcd: Etcd, caches: Caches, nodes: Nodes, clock: Clock) -> Computed:
    resource_metrics = ResourceMetrics(nodes, caches, clock)
    return Computed(
        {
            ("", "componentstatuses"): Components(etcd, caches, clock).statuses,
            ("metrics.k8s.io", "nodes"): resource_metrics.of_nodes,
            ("metrics.k8s.io", "pods"): resource_metrics.of_pods,
        }
    )


def _operations(
    resources: ServedResources,
    registry: Registry,
    templates: TemplateCache,
    reader: Reader,
    etcd: Etcd,
    nodes: Nodes,
    watches: Watches,
    caches: Caches,
    identity: Identity,
    clock: Clock,
) -> Operations:
    return Operations(
        resources=resources,
        registry=registry,
        templates=templates,
        reader=reader,
        computed=_computed(etcd, caches, nodes, clock),
        watches=watches,
        evictions=Evictions(resources, registry, reader, caches, clock),
        reviews=Reviews(identity.authenticators, identity.authorizers, clock),
        tokens=identity.tokens,
        unsafe=UnsafeDeletions(etcd, caches, identity.authorizers.check),
        sealed_logs=SealedLogs(nodes, identity.signer),
        pacing=Pacing(caches),
        clock=clock,
    )


def _bootstrap(
    config: Config,
    resources: ServedResources,
    registry: Registry,
    caches: Caches,
    clock: Clock,
) -> Bootstrap:
    is_only_endpoint = config.endpoint_reconciler_type == "master-count"
    return Bootstrap(
        resources,
        registry,
        caches,
        clock,
        service_cidr=config.service_cidrs[0],
        advertise_address=config.advertise_address if is_only_endpoint else "",
        advertise_port=config.advertise_port,
        has_default_class=config.addons,
    )


async def _create_system_objects(
    default_cidr: Callable[[], Awaitable[None]],
    repair: Repair,
    roles: DefaultRoles,
    bootstrap: Bootstrap,
    resources: ServedResources,
    caches: Caches,
    tasks: asyncio.TaskGroup,
) -> None:
    """Create the objects that every cluster has; outdated ones are updated in the background."""
    with skipped_on_error("default ServiceCIDR"):
        await default_cidr()
    await repair.reconcile()
    async with TaskGroup() as creating:
        creating.create_task(roles.create_missing())
        creating.create_task(bootstrap.run())
    _supervise(tasks, "service-repair", repair.run)
    _supervise(tasks, "default-roles", roles.reconcile)
    _supervise(tasks, "essentials", SystemObjects(resources, caches, bootstrap).run)


def _documents(
    config: Config,
    resources: ServedResources,
    caches: Caches,
    clock: Clock,
    worker: Worker,
) -> Documents:
    targets = partial(scrape_targets, metrics_targets.parse(config.metrics_targets), caches)
    return Documents(resources, Health.of(caches), clock, worker.metrics, targets, config)


def _openid(config: Config, identity: Identity) -> OpenId:
    return OpenId(identity.signer, identity.issuer, config.service_account_jwks_uri)


def _rpc_server(
    config: Config,
    tls: TlsFiles | None,
    operations: Operations,
    gate: Gate,
    streams: Streams,
    nodes: Nodes,
) -> RpcServer:
    rpc = RpcServer(
        config.grpc_listen,
        tls,
        receive_max=BODY_BYTES_MAX,
        on_error=failure,
        reflected_files=descriptors.files,
    )
    objects = ObjectsServicer(operations, gate, streams.extension)
    objects_pb_grpc.add_ObjectsServicer_to_server(objects, rpc.server)
    strict = ObjectsServicer(operations, gate, streams.extension, requires_namespace=True)
    typed = TypedServices(schemes.load(), strict, streams, nodes)
    rpc.server.add_generic_rpc_handlers([typed])
    for name in (objects_pb.DESCRIPTOR.services_by_name["Objects"].full_name, *typed.names):
        rpc.add(name)
    return rpc


def _fields_of(
    resources: ServedResources, group: str, plural: str
) -> Callable[[Json], Mapping[str, str]]:
    if not resources.is_built_in(group, plural):
        return resources.custom.fields_of(group, plural)
    return strategies.for_resource(group, plural).selectable_fields
