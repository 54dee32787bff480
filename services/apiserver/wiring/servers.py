"""Builds the REST and gRPC servers, with the filters and metrics that they share."""

from functools import partial

from pybernetes.component.metrics import Metrics
from pybernetes.component.rpc.batches.servicer import serve_batches
from pybernetes.component.rpc.server import RpcServer
from pybernetes.contracts import batched_methods, metrics_targets
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.objects import v1_pb2 as objects_pb
from pybernetes.rpc.objects import v1_pb2_grpc as objects_pb_grpc
from pybernetes.schema import scheme as schemes

from .. import optional
from ..admission.webhook_metrics import WebhookMetrics
from ..auth.identity import Identity
from ..backends.scrape_targets import scrape_targets
from ..controllers.crds import Definitions
from ..http.documents import Documents, version_of
from ..http.handler import Handler
from ..http.health import Health
from ..http.openid import OpenId
from ..http.recording import Recorder
from ..http.server import BODY_BYTES_MAX, HttpServer
from ..http.streams import Streams
from ..metrics import ApiServerMetrics
from ..operations import Operations
from ..servicers import descriptors
from ..servicers.failures import failure
from ..servicers.gate import Gate
from ..servicers.objects import ObjectsServicer
from ..servicers.routing import TypedServices
from .foundation import Foundation


@dataclass(frozen=True, slots=True)
class Servers:
    """The two servers, and what they serve besides objects."""

    http: HttpServer
    rpc: RpcServer
    documents: Documents
    """Discovery, OpenAPI, health checks and the other non-resource paths."""
    recorder: Recorder
    """Counts and times requests."""
    metrics: ApiServerMetrics


def build_servers(
    base: Foundation,
    operations: Operations,
    identity: Identity,
    webhook_metrics: WebhookMetrics,
    crd_controller: Definitions,
) -> Servers:
    """Build both servers from the settings, clients and caches in `base`.

    They do not listen yet.
    """
    config = base.config
    streams = Streams(operations, base.nodes, base.rng, base.tls)
    auditor = optional.start_auditor(config, base.clock, base.tasks, base.closing)
    recorder = Recorder(base.served, base.clock.monotonic_s)
    flow_control = optional.start_flow_control(
        config,
        served=base.served,
        registry=base.system_registry,
        caches=base.caches,
        watches=base.watches,
        clock=base.clock,
        tasks=base.tasks,
    )
    gate = Gate(identity.callers, identity.authorizers, flow_control, auditor, base.ids, recorder)
    rpc = _build_rpc_server(base, operations, gate, streams)
    metrics = ApiServerMetrics(
        recorder=recorder,
        watches=base.watches,
        caches=base.caches,
        etcd=base.etcd,
        version=version_of(base.served.release),
        webhooks=webhook_metrics,
        flow_control=flow_control,
        callers=identity.callers,
        definitions=crd_controller,
    )
    # Each worker renders its own metrics.
    base.worker.own_metrics = Metrics(metrics.collect).text
    documents = _build_documents(base)
    handler = Handler(
        operations=operations,
        documents=documents,
        openid=OpenId(identity.signer, identity.issuer, config.service_account_jwks_uri),
        streams=streams,
        clock=base.clock,
        callers=identity.callers,
        authorizers=identity.authorizers,
        auditor=auditor,
        flow_control=flow_control,
        compares_bytes=config.strict,
    )
    http = HttpServer(
        listen=config.rest_addresses,
        tls=base.tls,
        handler=handler,
        recorder=recorder,
        tasks=base.tasks,
        clock=base.clock,
        grpc=rpc.accept,
        auditor=auditor,
        ids=base.ids,
        grpc_check=gate.authenticate,
    )
    return Servers(http, rpc, documents, recorder, metrics)


def _build_documents(base: Foundation) -> Documents:
    local_targets = metrics_targets.parse(base.config.metrics_targets)
    encryption = base.etcd.encryption
    kms_problem = None
    may_gain_plugins = base.config.encryption_provider_config_automatic_reload
    if encryption is not None and (encryption.plugins_in_use or may_gain_plugins):
        kms_problem = encryption.kms_problem
    return Documents(
        resources=base.served,
        health=Health.of(base.caches, kms_problem),
        clock=base.clock,
        metrics=base.worker.metrics,
        targets=partial(scrape_targets, local_targets, base.caches),
        config=base.config,
    )


def _build_rpc_server(
    base: Foundation, operations: Operations, gate: Gate, streams: Streams
) -> RpcServer:
    """Build the gRPC server, with the generic Objects service and the typed services."""
    rpc = RpcServer(
        base.config.grpc_listen,
        base.tls,
        receive_max=BODY_BYTES_MAX,
        on_error=failure,
        reflected_files=descriptors.files,
    )
    objects = ObjectsServicer(operations, gate, streams.extension)
    objects_pb_grpc.add_ObjectsServicer_to_server(objects, rpc.server)
    serve_batches(rpc, batched_methods.OF_API_SERVER)
    strict_objects = ObjectsServicer(operations, gate, streams.extension, requires_namespace=True)
    typed = TypedServices(schemes.load(), strict_objects, streams, base.nodes)
    rpc.server.add_generic_rpc_handlers([typed])
    for name in (objects_pb.DESCRIPTOR.services_by_name["Objects"].full_name, *typed.names):
        rpc.add(name)  # for reflection and health checks
    return rpc
