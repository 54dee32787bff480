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
"""Plugins enabled by default. Includes NodeRestriction, as in kubeadm."""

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
"""Plugins disabled by default."""


ALWAYS: Final = frozenset(
    {
        "DeviceAdminAccess",
        "HostGaps",
        "LoopbackEndpoints",
        "PublishedPorts",
        "NetworkPolicyEnforcement",
        "PodCertificateSigning",
        "PolicyParamAccess",
        "ReservedNames",
        "ResourceClaimStatus",
        "RoleEscalation",
    }
)
"""Checks that are not plugins in Kubernetes and cannot be disabled."""


def enabled_plugins(enabled: Sequence[str], disabled: Sequence[str]) -> frozenset[str]:
    """Return the names of the enabled plugins. Raises ValueError for invalid flags."""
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
