"""Builds what REST and gRPC share: authentication, authorization, admission and the verbs."""

from ipaddress import ip_network

from pybernetes.component.clock import SystemClock
from pybernetes.primitives.dataclass import dataclass

from .. import optional
from ..admission.mutating import mutating_plugins
from ..admission.policies import POLICIES
from ..admission.policy_settings import PolicySettings
from ..admission.settings import Settings, read_configurations
from ..admission.validating import validating_plugins
from ..admission.webhook_metrics import WebhookMetrics
from ..admission.webhook_settings import WebhookSettings
from ..admission.webhooks import MUTATING, VALIDATING
from ..auth.authz import Authorizers
from ..auth.identity import Identity, identity_of
from ..auth.modes import authorizers_of
from ..auth.rbac import Rbac
from ..auth.reviews import Reviews
from ..backends.resource_metrics import ResourceMetrics
from ..backends.sealed_logs import SealedLogs
from ..config import Config
from ..controllers.bootstrap import make_namespace
from ..core.webhooks.outcomes import OutcomeRecorder
from ..operations import Operations
from ..reading.component_statuses import Components
from ..reading.computed import Computed
from ..settings.admission_plugins import enabled_plugins
from ..writing.admission_chain import Chain
from ..writing.eviction import Evictions
from ..writing.pacing import Pacing
from ..writing.registry import Registry
from ..writing.removal import UnsafeDeletions
from ..writing.template_cache import TemplateCache
from .foundation import Foundation


@dataclass(frozen=True, slots=True)
class WritePath:
    """The parts that a client's write passes through."""

    authorizers: Authorizers
    admission: Chain
    registry: Registry
    webhook_metrics: WebhookMetrics


def build_write_path(base: Foundation, record_webhook_call: OutcomeRecorder) -> WritePath:
    """Build the authorizers, the admission chain and the registry that runs it."""
    config = base.config
    # Admission needs the authorizers and the registry, which are built after its settings. The
    # lambdas are not called before the first request.
    webhook_settings = WebhookSettings(
        webhooks=base.webhooks,
        resources=base.served,
        objects=base.caches,
        clock=base.clock,
        ids=base.ids,
        authorizers=lambda: authorizers,
        record=record_webhook_call,
    )
    rbac = Rbac(base.caches)
    authorizers = authorizers_of(
        config, base.caches, rbac, clock=base.clock, closing=base.closing, release=config.release
    )
    settings = Settings(
        enabled=_enabled_plugin_names(config),
        minor=config.release.minor,
        toleration_s=config.default_toleration_s,
        controlled_toleration_s=config.controlled_pod_toleration_s,
        is_rootless=config.rootless or ip_network(config.service_cidrs[0]).is_loopback,
        configurations=read_configurations(config.admission_control_config_file),
        make_namespace=lambda name: make_namespace(base.served, registry, name),
        webhooks=webhook_settings,
        policies=PolicySettings(
            objects=base.caches,
            resources=base.served,
            authorizers=lambda: authorizers,
            manifests=webhook_settings.manifests,
        ),
        authorizers=authorizers,
        rbac=rbac,
        closing=base.closing,
    )
    admission = _build_admission_chain(base, settings)
    registry: Registry = Registry(
        base.transactor,
        base.clock,
        base.ids,
        admission=admission,
        release=base.served.release,
        ip_families=config.ip_families,
    )
    return WritePath(authorizers, admission, registry, webhook_settings.metrics)


def _enabled_plugin_names(config: Config) -> frozenset[str]:
    enabled = enabled_plugins(config.enable_admission_plugins, config.disable_admission_plugins)
    # Leave out the plugins that the configured Kubernetes release does not have.
    enabled -= {*config.release.without("plugins")}
    if not config.addons:
        enabled -= {"VerticalPodAutoscaler"}
    return enabled


def _build_admission_chain(base: Foundation, settings: Settings) -> Chain:
    validators = validating_plugins(base.caches, base.clock, settings)
    chain = Chain(mutating_plugins(base.caches, settings), validators, settings.enabled)
    # The chain caches which plugins handle which writes. That changes with the webhook
    # configurations, the admission policies, the CRDs and the static manifests.
    for resource in (MUTATING, VALIDATING, *POLICIES):
        base.caches.of(resource).listen(chain.forget)
    base.served.custom.listeners.append(lambda before, after: chain.forget())
    settings.webhooks.manifests.listeners.append(chain.forget)
    optional.load_admission_manifests(settings, base.tasks)
    return chain


def build_identity(base: Foundation, writes: WritePath) -> Identity:
    """Build the authenticators and the issuer of service account tokens."""
    return identity_of(
        base.config,
        resources=base.served,
        reader=base.reader,
        registry=writes.registry,
        authorizers=writes.authorizers,
        clock=SystemClock(),
        ids=base.ids,
        tls=base.tls,
        closing=base.closing,
    )


def build_operations(base: Foundation, writes: WritePath, identity: Identity) -> Operations:
    """Build the API's verbs, which the REST and gRPC servers call."""
    return Operations(
        resources=base.served,
        registry=writes.registry,
        templates=TemplateCache(base.transactor, writes.admission, base.clock, base.ids),
        reader=base.reader,
        computed=_build_computed_resources(base),
        watches=base.watches,
        evictions=Evictions(base.served, writes.registry, base.reader, base.caches, base.clock),
        reviews=Reviews(
            identity.authenticators,
            identity.authorizers,
            base.clock,
            need_admission=base.served.release.predates("1.37"),
        ),
        tokens=identity.tokens,
        unsafe=UnsafeDeletions(base.etcd, base.caches, identity.authorizers.check),
        sealed_logs=SealedLogs(base.nodes, identity.signer),
        pacing=Pacing(base.caches),
        clock=base.clock,
    )


def _build_computed_resources(base: Foundation) -> Computed:
    """Build the reader of the resources that are computed on request instead of stored."""
    resource_metrics = ResourceMetrics(base.nodes, base.caches, base.clock)
    return Computed(
        {
            ("", "componentstatuses"): Components(base.etcd, base.caches, base.clock).statuses,
            ("metrics.k8s.io", "nodes"): resource_metrics.of_nodes,
            ("metrics.k8s.io", "pods"): resource_metrics.of_pods,
        }
    )
