"""What is questionable in an object of each kind.

`RULES`, at the end, maps each resource to the function that yields its warnings.

Source: Kubernetes WarningsOnCreate of the strategies, pkg/api/service and pkg/api/persistentvolume.
"""

import base64
from collections.abc import Callable, Iterator, Mapping
from typing import Final

from pybernetes.contracts.dns_names import COREDNS_CONFIG_MAPS
from pybernetes.machinery import quantity, well_known
from pybernetes.machinery.resource import Json

from .. import trees
from ..admission import mountable_secrets
from ..custom import formats
from ..resources import rollbacks
from ..rules import ips
from . import pod_warnings

_MOUNT_OPTIONS: Final = "volume.beta.kubernetes.io/mount-options"
_HIGH_COMPLETIONS: Final = 100_000
_HIGH_PARALLELISM: Final = 10_000
_DEPRECATED_PV_SOURCES: Final = (
    "cephfs",
    "photonPersistentDisk",
    "scaleIO",
    "storageos",
    "glusterfs",
    "rbd",
)

Warnings = Iterator[str]
Rule = Callable[[Json], Warnings]


def _pod_warnings(obj: Json) -> Warnings:
    yield from pod_warnings.of_template(obj, "")


def _template_rule(path: str) -> Rule:
    """Return the warning rule for a kind with a pod template at `path`."""

    def rule(obj: Json) -> Warnings:
        yield from pod_warnings.of_template(trees.dict_at(obj, path), path)

    return rule


def _job_rule(path: str) -> Rule:
    """Return the warning rule for a kind with a Job spec at `path`."""

    def rule(obj: Json) -> Warnings:
        spec = trees.dict_at(obj, path)
        completions = trees.int_at(spec, "completions")
        parallelism = trees.int_at(spec, "parallelism")
        is_indexed = spec.get("completionMode") == "Indexed"
        if is_indexed and completions > _HIGH_COMPLETIONS and parallelism > _HIGH_PARALLELISM:
            yield (
                f"{path}: In Indexed Jobs with a number of completions higher than 10^5 and a "
                "parallelism higher than 10^4, Kubernetes might not be able to track "
                "completedIndexes when a big number of indexes fail"
            )
        field = f"{path}.template"
        yield from pod_warnings.of_template(trees.dict_at(spec, "template"), field)

    return rule


def workload_warnings(obj: Json) -> Warnings:
    """Warn about a workload's pod template, and its settings for automatic rollback."""
    yield from _SPEC_TEMPLATE_RULE(obj)
    yield from rollbacks.warnings(obj)


def _stateful_set_warnings(obj: Json) -> Warnings:
    yield from workload_warnings(obj)
    yield from stateful_spec_warnings(obj, suffix="")


def stateful_spec_warnings(obj: Json, suffix: str) -> Warnings:
    """Warn about PVC templates and the history limit. `suffix` extends the templates' paths."""
    for path, pvc_template in trees.indexed(obj, "spec.volumeClaimTemplates"):
        yield from pod_warnings.of_claim(trees.dict_at(pvc_template, "spec"), path + suffix)
    if trees.int_at(obj, "spec.revisionHistoryLimit") < 0:
        yield (
            "spec.revisionHistoryLimit: a negative value retains all historical revisions; "
            "a value >= 0 is recommended"
        )


def _ingress_warnings(obj: Json) -> Warnings:
    has_class = trees.at(obj, "spec.ingressClassName") is not None
    if well_known.INGRESS_CLASS in trees.annotations_of(obj) and not has_class:
        yield (
            f'annotation "{well_known.INGRESS_CLASS}" is deprecated, '
            "please use 'spec.ingressClassName' instead"
        )


def _pv_warnings(obj: Json) -> Warnings:
    yield from _beta_class_warnings(obj)
    if _MOUNT_OPTIONS in trees.annotations_of(obj):
        text = 'deprecated since v1.31; use "mountOptions" attribute instead'
        yield f"metadata.annotations[{_MOUNT_OPTIONS}]: {text}"
    if trees.text_at(obj, "spec.persistentVolumeReclaimPolicy") == "Recycle":
        yield (
            "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. "
            "Instead, the recommended approach is to use dynamic provisioning."
        )
    for path, term in trees.indexed(obj, "spec.nodeAffinity.required.nodeSelectorTerms"):
        yield from pod_warnings.of_node_term(term, path)
    for kind in _DEPRECATED_PV_SOURCES:
        if trees.at(obj, f"spec.{kind}") is not None:
            field_name = pod_warnings.FIELD_NAMES.get(kind, kind)
            yield f"spec.{field_name}: {pod_warnings.DEPRECATED_VOLUMES[kind]}"


def _pvc_warnings(obj: Json) -> Warnings:
    yield from _beta_class_warnings(obj)
    yield from pod_warnings.of_claim(trees.dict_at(obj, "spec"), "spec")


def _beta_class_warnings(obj: Json) -> Warnings:
    if well_known.BETA_STORAGE_CLASS in trees.annotations_of(obj):
        yield (
            f"metadata.annotations[{well_known.BETA_STORAGE_CLASS}]: deprecated since v1.8; "
            'use "storageClassName" attribute instead'
        )


def _node_warnings(obj: Json) -> Warnings:
    spec = trees.dict_at(obj, "spec")
    if spec.get("configSource") is not None:
        yield "spec.configSource: the feature is removed"
    if spec.get("externalID"):
        yield "spec.externalID: this field is deprecated, and is unused by Kubernetes"
    for path, pod_cidr in trees.indexed(spec, "podCIDRs", "spec."):
        yield from ips.cidr_warnings(path, pod_cidr)


def _service_warnings(obj: Json) -> Warnings:
    spec = trees.dict_at(obj, "spec")
    cluster_ips = trees.list_at(spec, "clusterIPs")
    service_type = spec.get("type")
    is_headless = cluster_ips == ["None"]
    if well_known.TOPOLOGY_HINTS in trees.annotations_of(obj):
        old = well_known.TOPOLOGY_HINTS
        new = well_known.TOPOLOGY_MODE
        yield f"annotation {old} is deprecated, please use {new} instead"
    if is_headless:
        for key in ("loadBalancerIP", "externalIPs"):
            if spec.get(key):
                yield f"spec.{key} is ignored for headless services"
        if spec.get("sessionAffinity") not in (None, "", "None"):
            yield "spec.SessionAffinity is ignored for headless services"
    address_lists = ("externalIPs",) if is_headless else ("clusterIPs", "externalIPs")
    for key in address_lists:
        for path, address in trees.indexed(spec, key, "spec."):
            yield from ips.warnings(path, address)
    if spec.get("externalIPs") and not is_headless and service_type != "ExternalName":
        yield "spec.externalIPs is deprecated and may no longer be implemented in some clusters"
    if load_balancer_ip := spec.get("loadBalancerIP"):
        yield from ips.warnings("spec.loadBalancerIP", load_balancer_ip)
    for path, source_range in trees.indexed(spec, "loadBalancerSourceRanges", "spec."):
        yield from ips.cidr_warnings(path, source_range)
    if service_type == "ExternalName" and spec.get("externalIPs"):
        yield 'spec.externalIPs is ignored when spec.type is "ExternalName"'
    if service_type != "ExternalName" and spec.get("externalName"):
        yield 'spec.externalName is ignored when spec.type is not "ExternalName"'
    if not is_headless and service_type != "ExternalName":
        for path, port in trees.indexed(spec, "ports", "spec."):
            if port.get("protocol") == "SCTP":
                yield f"{path}.protocol: {pod_warnings.NO_SCTP}"
    if spec.get("trafficDistribution") == "PreferClose":
        yield 'spec.trafficDistribution: "PreferClose" is deprecated; use "PreferSameZone"'


def _endpoints_warnings(obj: Json) -> Warnings:
    for field, subset in trees.indexed(obj, "subsets"):
        for key in ("addresses", "notReadyAddresses"):
            for path, address in trees.indexed(subset, key, f"{field}."):
                yield from ips.warnings(f"{path}.ip", trees.text_at(address, "ip"))


def _endpoint_slice_warnings(obj: Json) -> Warnings:
    for field, endpoint in trees.indexed(obj, "endpoints"):
        for path, address in trees.indexed(endpoint, "addresses", f"{field}."):
            yield from ips.warnings(path, address)


def _network_policy_warnings(obj: Json) -> Warnings:
    for direction, peers_key in (("spec.ingress", "from"), ("spec.egress", "to")):
        for field, traffic_rule in trees.indexed(obj, direction):
            for path, peer in trees.indexed(traffic_rule, peers_key, f"{field}."):
                cidr = trees.text_at(peer, "ipBlock.cidr")
                yield from ips.cidr_warnings(f"{path}.ipBlock.cidr", cidr)
                for except_path, excluded in trees.indexed(peer, "ipBlock.except", f"{path}."):
                    yield from ips.cidr_warnings(except_path, excluded)


def _secret_warnings(obj: Json) -> Warnings:
    """Warn about a TLS Secret without PEM data.

    Differs: it is not checked whether the key fits the certificate.
    """
    if obj.get("type") != well_known.TLS_SECRET:
        return
    for key, label in (("tls.crt", "certificate"), ("tls.key", "key")):
        if b"-----BEGIN " not in base64.b64decode(trees.dict_at(obj, "data").get(key) or ""):
            yield f"tls: failed to find any PEM data in {label} input"
            return


def _config_map_warnings(obj: Json) -> Warnings:
    """Warn about the settings in CoreDNS' ConfigMaps that cluster DNS ignores.

    Differs: cluster DNS is not CoreDNS, and supports only a part of a Corefile.
    """
    if trees.name_of(obj) not in COREDNS_CONFIG_MAPS:
        return
    if trees.text_at(obj, "metadata.namespace") != "kube-system":
        return
    from pybernetes.formats import coredns  # few clusters need it

    for key in trees.dict_at(obj, "binaryData"):
        yield f"binaryData[{key}]: ignored: cluster DNS reads only UTF-8 text in data"
    try:
        yield from coredns.parse(trees.dict_at(obj, "data")).warnings
    except ValueError as error:
        yield f"{error}; cluster DNS keeps the last valid settings"


def service_account_warnings(obj: Json) -> Warnings:
    """Warn about the deprecated annotation that limits mountable Secrets."""
    if mountable_secrets.ANNOTATION in trees.annotations_of(obj):
        yield (
            f"metadata.annotations[{mountable_secrets.ANNOTATION}]: deprecated in v1.32+; "
            "prefer separate namespaces to isolate access to mounted secrets"
        )


def _storage_class_warnings(obj: Json) -> Warnings:
    for field, term in trees.indexed(obj, "allowedTopologies"):
        for path, expression in trees.indexed(term, "matchLabelExpressions", f"{field}."):
            if text := pod_warnings.DEPRECATED_NODE_LABELS.get(expression.get("key")):
                yield f"{path}.key: {text}"


def _runtime_class_warnings(obj: Json) -> Warnings:
    for label in trees.dict_at(obj, "scheduling.nodeSelector"):
        if text := pod_warnings.DEPRECATED_NODE_LABELS.get(label):
            yield f"scheduling.nodeSelector: {text}"


def _storage_capacity_warnings(obj: Json) -> Warnings:
    yield from pod_warnings.of_node_term(trees.dict_at(obj, "nodeTopology"), "nodeTopology")
    for label in trees.dict_at(obj, "nodeTopology.matchLabels"):
        if text := pod_warnings.DEPRECATED_NODE_LABELS.get(label):
            yield f"nodeTopology.matchLabels.{label}: {text}"


def _quota_warnings(obj: Json) -> Warnings:
    hard = trees.dict_at(obj, "spec.hard")
    for name in ("cpu", "memory", "storage", "ephemeral-storage"):
        request = f"requests.{name}"
        limit = f"limits.{name}"
        if request not in hard and name in ("cpu", "memory"):
            request = name  # `cpu` is short for `requests.cpu`
        request_amount = hard.get(request)
        limit_amount = hard.get(limit)
        if (
            request_amount
            and limit_amount
            and quantity.parse(request_amount) > quantity.parse(limit_amount)
        ):
            yield (
                f"ResourceQuota {request} ({request_amount}) should be less than "
                f"{limit} ({limit_amount})"
            )


def csi_driver_warnings(obj: Json) -> Warnings:
    """Warn about a CSIDriver whose tokens may be logged."""
    if (
        trees.list_at(obj, "spec.tokenRequests")
        and "serviceAccountTokenInSecrets" not in obj["spec"]
    ):
        yield (
            "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to "
            "true to prevent possible logging of tokens in volume attributes"
        )


def _resource_slice_warnings(obj: Json) -> Warnings:
    if (name := trees.text_at(obj, "spec.driver")) != name.lower():
        problem = f'"{name}" contains uppercase characters'
        yield f"spec.driver: driver names should be lowercase; {problem}"


def crd_warnings(obj: Json) -> Warnings:
    """Search a CRD's schemas for unknown string formats, and for sets of lists or objects."""
    versions = trees.list_at(obj, "spec.versions")
    pending = [trees.at(version, "schema.openAPIV3Schema") for version in versions]
    unknown_formats: set[str] = set()
    set_item_types: set[str] = set()
    while pending:
        schema = pending.pop()
        if not isinstance(schema, dict):
            continue
        if schema.get("type") == "string" and schema.get("format") and not formats.of(schema):
            unknown_formats.add(schema["format"])
        if schema.get("x-kubernetes-list-type") == "set":
            set_item_types.add(trees.text_at(schema, "items.type"))
        pending += trees.dict_at(schema, "properties").values()
        pending += [schema.get("items"), schema.get("additionalProperties")]
    for name in sorted(unknown_formats):
        yield f'unrecognized format "{name}"'
    for name in sorted(set_item_types & {"array", "object"}):
        subject = f'x-kubernetes-list-type: set for items of type "{name}"'
        yield f"{subject} is not supported by server-side apply or CEL validation rules"


_SPEC_TEMPLATE_RULE: Final = _template_rule("spec.template")
RULES: Final[Mapping[tuple[str, str], Rule]] = {
    ("", "configmaps"): _config_map_warnings,
    ("", "endpoints"): _endpoints_warnings,
    ("", "nodes"): _node_warnings,
    ("", "persistentvolumeclaims"): _pvc_warnings,
    ("", "persistentvolumes"): _pv_warnings,
    ("", "pods"): _pod_warnings,
    ("", "podtemplates"): _template_rule("template"),
    ("", "replicationcontrollers"): _SPEC_TEMPLATE_RULE,
    ("", "resourcequotas"): _quota_warnings,
    ("", "secrets"): _secret_warnings,
    ("", "serviceaccounts"): service_account_warnings,
    ("", "services"): _service_warnings,
    ("apiextensions.k8s.io", "customresourcedefinitions"): crd_warnings,
    ("apps", "daemonsets"): workload_warnings,
    ("apps", "deployments"): workload_warnings,
    ("apps", "replicasets"): _SPEC_TEMPLATE_RULE,
    ("apps", "statefulsets"): _stateful_set_warnings,
    ("batch", "cronjobs"): _job_rule("spec.jobTemplate.spec"),
    ("batch", "jobs"): _job_rule("spec"),
    ("discovery.k8s.io", "endpointslices"): _endpoint_slice_warnings,
    ("networking.k8s.io", "ingresses"): _ingress_warnings,
    ("networking.k8s.io", "networkpolicies"): _network_policy_warnings,
    ("node.k8s.io", "runtimeclasses"): _runtime_class_warnings,
    ("resource.k8s.io", "resourceslices"): _resource_slice_warnings,
    ("storage.k8s.io", "csidrivers"): csi_driver_warnings,
    ("storage.k8s.io", "csistoragecapacities"): _storage_capacity_warnings,
    ("storage.k8s.io", "storageclasses"): _storage_class_warnings,
}
