"""All controllers, by their Kubernetes names without the suffix `-controller`."""

from ..config import Config
from .autoscaling import horizontal, vertical
from .batch.cronjob import cronjobs
from .batch.job import jobs
from .batch.ttl import expired_jobs
from .certificates.account_tokens import token_secrets
from .certificates.bootstrap import bootstrap_signer, token_cleaner
from .certificates.requests import csr_approver, csr_cleaner, csr_signer, pod_request_cleaner
from .certificates.root_ca import root_ca_publisher
from .certificates.unused_tokens import unused_token_cleaner
from .devices.eviction import device_taint_evictions
from .devices.resource_claims import resource_claims
from .garbage import GarbageCollector
from .namespaces.namespace import namespace_deletions
from .namespaces.serviceaccount import service_accounts
from .networking.endpoints import endpoint_objects, endpoint_slices
from .networking.load_balancer import load_balancers
from .networking.mirroring import endpoint_mirrors
from .networking.servicecidr import service_cidrs
from .nodes.node_lifecycle import node_lifecycle_controller
from .nodes.pod_gc import pod_garbage
from .nodes.taint_eviction import taint_evictions
from .nodes.ttl import node_ttls
from .parts import ControllerContext, ControllerFactories, Loop
from .policy.clusterroles import aggregated_roles
from .policy.disruption import disruption_budgets
from .policy.resourcequota import resource_quotas
from .storage.attachment import attacher
from .storage.binder import binder
from .storage.ephemeral import ephemeral_volumes
from .storage.expansion import expander
from .storage.protection import attributes_protection, claim_protection, volume_protection
from .storage.snapshot_trigger import SnapshotTrigger
from .workloads.daemonset import daemonsets
from .workloads.deployment import deployments
from .workloads.replicaset import replicasets, replicationcontrollers
from .workloads.statefulset import statefulsets


def _trust_bundle_publisher(context: ControllerContext, config: Config) -> Loop:
    from .certificates.trust_bundle import trust_bundle_publisher

    return trust_bundle_publisher(context, config)


def _migrator(context: ControllerContext, _: Config) -> Loop:
    from .storage.migration import Migrator

    return Migrator(context)


LOOPS: ControllerFactories = {
    "replicaset": replicasets,
    "deployment": deployments,
    "statefulset": statefulsets,
    "replicationcontroller": replicationcontrollers,
    "daemonset": daemonsets,
    "job": jobs,
    "cronjob": cronjobs,
    "ttl-after-finished": expired_jobs,
    "endpointslice": endpoint_slices,
    "endpoints": endpoint_objects,
    "endpointslice-mirroring": endpoint_mirrors,
    "service-cidr": service_cidrs,
    "service-lb": load_balancers,
    "namespace": namespace_deletions,
    "serviceaccount": service_accounts,
    "node-lifecycle": node_lifecycle_controller,
    "taint-eviction": taint_evictions,
    "pod-garbage-collector": pod_garbage,
    "ttl": node_ttls,
    "persistentvolume-binder": binder,
    "persistentvolume-attach-detach": attacher,
    "persistentvolume-expander": expander,
    "persistentvolumeclaim-protection": claim_protection,
    "persistentvolume-protection": volume_protection,
    "volumeattributesclass-protection": attributes_protection,
    "ephemeral-volume": ephemeral_volumes,
    "local-snapshot": lambda context, _: SnapshotTrigger(context),
    "resourceclaim": resource_claims,
    "device-taint-eviction": device_taint_evictions,
    horizontal.NAME: horizontal.horizontal_pod_autoscalers,
    vertical.NAME: vertical.vertical_pod_autoscalers,
    "disruption": disruption_budgets,
    "resourcequota": resource_quotas,
    "clusterrole-aggregation": aggregated_roles,
    "root-ca-certificate-publisher": root_ca_publisher,
    "kube-apiserver-serving-clustertrustbundle-publisher": _trust_bundle_publisher,
    "podcertificaterequest-cleaner": pod_request_cleaner,
    "storage-version-migrator": _migrator,
    "serviceaccount-token": token_secrets,
    "legacy-serviceaccount-token-cleaner": unused_token_cleaner,
    "certificatesigningrequest-approving": csr_approver,
    "certificatesigningrequest-signing": csr_signer,
    "certificatesigningrequest-cleaner": csr_cleaner,
    "token-cleaner": token_cleaner,
    "bootstrap-signer": bootstrap_signer,
    "garbage-collector": lambda context, _: GarbageCollector(context),
}
"""The function that builds each controller."""

REQUIRED_RESOURCES = {
    "resourceclaim": ("resource.k8s.io", "resourceclaims"),
    "device-taint-eviction": ("resource.k8s.io", "resourceclaims"),
    "service-cidr": ("networking.k8s.io", "servicecidrs"),
    "volumeattributesclass-protection": ("storage.k8s.io", "volumeattributesclasses"),
    "kube-apiserver-serving-clustertrustbundle-publisher": (
        "certificates.k8s.io",
        "clustertrustbundles",
    ),
    "podcertificaterequest-cleaner": ("certificates.k8s.io", "podcertificaterequests"),
    "storage-version-migrator": ("storagemigration.k8s.io", "storageversionmigrations"),
}
"""The API group and resource that a controller needs; it stays off in a release without them."""
