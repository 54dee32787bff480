"""Maps each resource to its `Strategy`: its defaults, validation and table columns."""

from importlib import import_module

from pybernetes.schema.scheme import ResourceType

from .custom.kind import CustomResource
from .emulation.strategies import OlderResource
from .resource import Strategy
from .resources import (
    admission,
    admission_policies,
    apiextensions,
    apiregistration,
    autoscalers,
    certificates,
    configmaps,
    csi,
    deployments,
    devices,
    disruptionbudgets,
    endpointslices,
    events,
    flowcontrol,
    ingresses,
    jobs,
    leases,
    metrics,
    namespaces,
    networking,
    nodes,
    persistentvolumes,
    pods,
    priorityclasses,
    quotas,
    rbac,
    replicasets,
    resourceslices,
    runtimeclasses,
    services,
    simple,
    statefulsets,
    storageclasses,
    vertical_autoscalers,
    volumeclaims,
)

_CORE: dict[str, Strategy] = {
    "componentstatuses": simple.ComponentStatuses(),
    "configmaps": configmaps.ConfigMaps(),
    "endpoints": endpointslices.Endpoints(),
    "events": events.Events(),
    "limitranges": quotas.LimitRanges(),
    "namespaces": namespaces.Namespaces(),
    "nodes": nodes.Nodes(),
    "persistentvolumeclaims": volumeclaims.PersistentVolumeClaims(),
    "persistentvolumes": persistentvolumes.PersistentVolumes(),
    "pods": pods.Pods(),
    "podtemplates": simple.PodTemplates(),
    "replicationcontrollers": replicasets.ReplicationControllers(),
    "resourcequotas": quotas.ResourceQuotas(),
    "secrets": configmaps.Secrets(),
    "serviceaccounts": simple.ServiceAccounts(),
    "services": services.Services(),
}
_BINDINGS = rbac.Bindings()
_GROUPS: dict[str, dict[str, Strategy]] = {
    "": _CORE,
    "admissionregistration.k8s.io": {
        "mutatingadmissionpolicies": admission_policies.MutatingPolicies(),
        "mutatingadmissionpolicybindings": admission_policies.MutatingBindings(),
        "mutatingwebhookconfigurations": admission.MutatingWebhookConfigurations(),
        "validatingadmissionpolicies": admission_policies.ValidatingPolicies(),
        "validatingadmissionpolicybindings": admission_policies.ValidatingBindings(),
        "validatingwebhookconfigurations": admission.ValidatingWebhookConfigurations(),
    },
    "apiextensions.k8s.io": {
        "customresourcedefinitions": apiextensions.CustomResourceDefinitions(),
    },
    "apiregistration.k8s.io": {"apiservices": apiregistration.ApiServices()},
    "apps": {
        "controllerrevisions": statefulsets.ControllerRevisions(),
        "daemonsets": statefulsets.DaemonSets(),
        "deployments": deployments.Deployments(),
        "replicasets": replicasets.ReplicaSets(),
        "statefulsets": statefulsets.StatefulSets(),
    },
    "autoscaling": {"horizontalpodautoscalers": autoscalers.HorizontalPodAutoscalers()},
    "autoscaling.k8s.io": {
        "verticalpodautoscalercheckpoints": vertical_autoscalers.Checkpoints(),
        "verticalpodautoscalers": vertical_autoscalers.VerticalPodAutoscalers(),
    },
    "batch": {"cronjobs": jobs.CronJobs(), "jobs": jobs.Jobs()},
    "certificates.k8s.io": {
        "certificatesigningrequests": certificates.CertificateSigningRequests(),
    },
    "coordination.k8s.io": {"leases": leases.Leases()},
    "discovery.k8s.io": {"endpointslices": endpointslices.EndpointSlices()},
    "events.k8s.io": {"events": events.NewEvents()},
    "flowcontrol.apiserver.k8s.io": {
        "flowschemas": flowcontrol.FlowSchemas(),
        "prioritylevelconfigurations": flowcontrol.PriorityLevels(),
    },
    "networking.k8s.io": {
        "ingressclasses": ingresses.IngressClasses(),
        "ingresses": ingresses.Ingresses(),
        "ipaddresses": networking.IpAddresses(),
        "networkpolicies": networking.NetworkPolicies(),
        "servicecidrs": networking.ServiceCidrs(),
    },
    "node.k8s.io": {"runtimeclasses": runtimeclasses.RuntimeClasses()},
    "policy": {"poddisruptionbudgets": disruptionbudgets.PodDisruptionBudgets()},
    rbac.GROUP: {
        "clusterrolebindings": _BINDINGS,
        "clusterroles": rbac.ClusterRoles(),
        "rolebindings": _BINDINGS,
        "roles": rbac.Roles(),
    },
    "metrics.k8s.io": {"nodes": metrics.NodeMetrics(), "pods": metrics.PodMetrics()},
    "resource.k8s.io": {
        "deviceclasses": devices.DeviceClasses(),
        "resourceclaims": devices.ResourceClaims(),
        "resourceclaimtemplates": devices.ResourceClaimTemplates(),
        "resourceslices": resourceslices.ResourceSlices(),
    },
    "scheduling.k8s.io": {"priorityclasses": priorityclasses.PriorityClasses()},
    "storage.k8s.io": {
        "csidrivers": csi.CsiDrivers(),
        "csinodes": csi.CsiNodes(),
        "csistoragecapacities": csi.CsiStorageCapacities(),
        "storageclasses": storageclasses.StorageClasses(),
        "volumeattachments": csi.VolumeAttachments(),
        "volumeattributesclasses": storageclasses.VolumeAttributesClasses(),
    },
}
_LAZY_MODULES = {
    ("certificates.k8s.io", "clustertrustbundles"): "trust_bundles",
    ("certificates.k8s.io", "podcertificaterequests"): "pod_certificates",
    ("resource.k8s.io", "devicetaintrules"): "device_taint_rules",
    ("storagemigration.k8s.io", "storageversionmigrations"): "storage_migrations",
}
"""Resources that the default release lacks, and the module that has the `STRATEGY` of each."""
_GENERIC = Strategy()


def of(served: ResourceType) -> Strategy:
    """Return a served resource's strategy.

    A custom resource carries its own, and so does a resource that behaves differently in the
    emulated release.
    """
    if isinstance(served, (CustomResource, OlderResource)):
        return served.strategy
    return for_resource(served.resource.group, served.resource.plural)


def for_resource(group: str, plural: str) -> Strategy:
    """Return the strategy of a built-in resource, or the default strategy."""
    strategy = _GROUPS.get(group, {}).get(plural)
    if strategy is None and (module := _LAZY_MODULES.get((group, plural))):
        strategy = import_module(f".resources.{module}", __package__).STRATEGY
    return strategy or _GENERIC
