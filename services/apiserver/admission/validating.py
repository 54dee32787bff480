"""The validating admission plugins, in order."""

from collections.abc import Iterator

from pybernetes.component.clock import Clock, SystemClock

from ..storage.cache import Caches
from ..writing.admission_chain import Validating
from .certificates import (
    CertificateApproval,
    CertificateSigning,
    CertificateSubjectRestriction,
)
from .claim_status import ResourceClaimStatus
from .declared_features import NodeDeclaredFeatureValidator
from .device_admins import DeviceAdmins
from .host_gaps import HostGaps
from .limit_ranger import LimitRanger
from .loopback_endpoints import LoopbackEndpoints
from .namespace_lifecycle import ImmortalNamespaces
from .network_policies import NetworkPolicyEnforcement
from .networking import DenyServiceExternalIPs
from .node_restriction import NodeRestriction
from .placement import LimitPodHardAntiAffinityTopology, PodNodeSelector
from .pod_resize import PodResizeValidator
from .pod_security import PodSecurity
from .policies import ValidatingAdmissionPolicy
from .policy_params import PolicyParamAccess
from .policy_types import PolicyTypes
from .priority import Priority
from .published_ports import PublishedPorts
from .resource_quota import ResourceQuota
from .role_escalation import RoleEscalation
from .runtime_class import RuntimeClass
from .service_account import ServiceAccount
from .settings import Settings
from .storage import PersistentVolumeClaimResize
from .tolerations import PodTolerationRestriction
from .webhooks import ValidatingWebhooks


def validating_plugins(caches: Caches, clock: Clock, settings: Settings) -> Iterator[Validating]:
    """Yield the validating plugins. Optional ones are imported only if enabled.

    ResourceQuota runs after the other checks, so that rejected writes use up no quota. Only
    AlwaysDeny follows it.
    """
    enabled = settings.enabled
    configurations = settings.configurations
    yield ImmortalNamespaces()
    yield DeviceAdmins(caches)
    yield ResourceClaimStatus(settings.authorizers)
    yield RoleEscalation(settings.authorizers, settings.rbac)
    if not settings.policies.resources.release.disables("ManifestBasedAdmissionControlConfig"):
        from .reserved_names import ReservedNames

        yield ReservedNames()
    yield PolicyParamAccess(caches, settings.authorizers, settings.policies.resources)
    if "NamespaceExists" in enabled:
        from .namespace_presence import NamespaceExists

        yield NamespaceExists(caches)
    if "LimitPodHardAntiAffinityTopology" in enabled:
        yield LimitPodHardAntiAffinityTopology()
    yield LimitRanger(caches)
    yield ServiceAccount(caches)
    yield NodeRestriction(caches, settings.authorizers)
    if "AlwaysPullImages" in enabled:
        from .images import AlwaysPullImages

        yield AlwaysPullImages()
    if "ImagePolicyWebhook" in enabled:
        from .image_policy import ImagePolicyWebhook

        images = ImagePolicyWebhook(configurations.get("ImagePolicyWebhook") or {}, clock)
        settings.closing.push_async_callback(images.close)
        yield images
    yield PodSecurity(caches, clock, configurations.get("PodSecurity") or {}, settings.minor)
    if "PodNodeSelector" in enabled:
        yield PodNodeSelector(caches, configurations.get("PodNodeSelector") or {})
    yield Priority(caches)
    if "PodTolerationRestriction" in enabled:
        yield PodTolerationRestriction(caches, configurations.get("PodTolerationRestriction") or {})
    if "EventRateLimit" in enabled:
        from .event_rate_limit import EventRateLimit

        yield EventRateLimit(configurations.get("EventRateLimit") or {}, clock)
    if "OwnerReferencesPermissionEnforcement" in enabled:
        from .owner_references import OwnerReferencesPermissionEnforcement

        resources = settings.policies.resources
        yield OwnerReferencesPermissionEnforcement(settings.authorizers, resources)
    yield PersistentVolumeClaimResize(caches)
    yield RuntimeClass(caches)
    yield from _certificates(settings)
    yield HostGaps(caches)
    yield from _networking(caches, settings)
    yield NodeDeclaredFeatureValidator(caches)
    yield PodResizeValidator(caches)
    yield PolicyTypes(settings.policies.resources)
    yield ValidatingAdmissionPolicy(settings.policies)
    yield ValidatingWebhooks(settings.webhooks)
    yield ResourceQuota(caches, clock)
    if "AlwaysDeny" in enabled:
        from .always_deny import AlwaysDeny

        yield AlwaysDeny()


def _certificates(settings: Settings) -> Iterator[Validating]:
    if not settings.policies.resources.release.disables("PodCertificateRequest"):
        from .signers import PodCertificateSigning

        # Certificates are dated in real time, even if the cluster's clock is not.
        yield PodCertificateSigning(settings.authorizers, SystemClock())
    yield CertificateApproval(settings.authorizers)
    yield CertificateSigning(settings.authorizers)
    if "ClusterTrustBundleAttest" in settings.enabled:
        from .signers import ClusterTrustBundleAttest

        yield ClusterTrustBundleAttest(settings.authorizers)
    yield CertificateSubjectRestriction()


def _networking(caches: Caches, settings: Settings) -> Iterator[Validating]:
    if "DenyServiceExternalIPs" in settings.enabled:
        yield DenyServiceExternalIPs()
    yield LoopbackEndpoints(is_rootless=settings.is_rootless)
    yield PublishedPorts(settings.authorizers)
    yield NetworkPolicyEnforcement(caches)
