"""Lists the admission plugins and selects the enabled ones.

Source: Kubernetes pkg/kubeapiserver/options/plugins.go.
"""

from collections.abc import Sequence
from typing import Final

ON: Final = frozenset(
    {
        "CertificateApproval",
        "CertificateSigning",
        "CertificateSubjectRestriction",
        "ClusterTrustBundleAttest",
        "DefaultIngressClass",
        "DefaultStorageClass",
        "DefaultTolerationSeconds",
        "JobValidation",
        "LimitRanger",
        "MutatingAdmissionPolicy",
        "MutatingAdmissionWebhook",
        "NamespaceLifecycle",
        "NodeDeclaredFeatureValidator",
        "NodeRestriction",
        "PersistentVolumeClaimResize",
        "PodGroupProtection",
        "PodGroupWorkloadExists",
        "PodResizeValidator",
        "PodSecurity",
        "PodTopologyLabels",
        "Priority",
        "ResourceQuota",
        "RuntimeClass",
        "ServiceAccount",
        "StorageObjectInUseProtection",
        "TaintNodesByCondition",
        "ValidatingAdmissionPolicy",
        "ValidatingAdmissionWebhook",
        "VerticalPodAutoscaler",
    }
)
"""Those that act unless they are disabled; NodeRestriction, as kubeadm has it."""

OFF: Final = frozenset(
    {
        "AlwaysAdmit",
        "AlwaysDeny",
        "AlwaysPullImages",
        "DenyServiceExternalIPs",
        "EventRateLimit",
        "ExtendedResourceToleration",
        "ImagePolicyWebhook",
        "LimitPodHardAntiAffinityTopology",
        "NamespaceAutoProvision",
        "NamespaceExists",
        "OwnerReferencesPermissionEnforcement",
        "PodNodeSelector",
        "PodTolerationRestriction",
    }
)
"""Those that act only if they are enabled."""


ALWAYS: Final = frozenset(
    {
        "DeviceAdminAccess",
        "LoopbackEndpoints",
        "PublishedPorts",
        "NetworkPolicyEnforcement",
        "ResourceClaimStatus",
        "RoleEscalation",
    }
)
"""Those that are no plugins in Kubernetes: nobody can disable them."""


def acting(enabled: Sequence[str], disabled: Sequence[str]) -> frozenset[str]:
    """Return the names of the plugins that act. Raises ValueError for nonsense."""
    for flag, names in (("enable", enabled), ("disable", disabled)):
        for name in names:
            if name not in ON | OFF:
                raise ValueError(f'{flag}-admission-plugins plugin "{name}" is unknown')
    if both := sorted({*enabled} & {*disabled}):
        raise ValueError(
            f"[{' '.join(both)}] in enable-admission-plugins and disable-admission-plugins "
            "overlapped"
        )
    return ((ON | {*enabled}) - {*disabled}) | ALWAYS
