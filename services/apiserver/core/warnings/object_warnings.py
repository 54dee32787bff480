"""API warnings for each kind of object, which clients receive in `Warning` headers.

`_RULES`, near the end, maps each resource to the function that yields its warnings. Updates repeat
them only in the cases that `of_write` describes.

Source: Kubernetes WarningsOnCreate and WarningsOnUpdate of the strategies, pkg/api/service and
pkg/api/persistentvolume.
"""

import base64
from collections.abc import Callable, Iterator, Mapping
from typing import Final

from pybernetes.contracts.dns_names import COREDNS_CONFIG_MAPS
from pybernetes.machinery import names, quantity, well_known
from pybernetes.machinery.resource import Json, Resource

from .. import trees
from ..admission import mountable_secrets
from ..custom import formats
from ..resources import rollbacks, volumeclaims
from ..rules import ips
from . import pod_warnings

_MOUNT_OPTIONS: Final = "volume.beta.kubernetes.io/mount-options"
_SURPRISING: Final = "which can result in surprising behavior; a DNS label is recommended"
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


def of_request(resource: Resource, obj: Json) -> list[str]:
    """Return the warnings about a new object as it was sent, before `prepare_for_create`.

    That step copies a pod's AppArmor annotations into fields, and drops a PVC's unsupported
    `dataSource`. Afterwards `of_new` could no longer detect either problem.

    Differs: Kubernetes has no warning for a dropped `dataSource`.
    """
    if (resource.group, resource.plural) == ("", "pods"):
        spec = trees.dict_at(obj, "spec")
        annotations = (
            {} if trees.text_at(spec, "os.name") == "windows" else trees.annotations_of(obj)
        )
        return list(pod_warnings.of_app_armor(annotations, spec))
    if (resource.group, resource.plural) != ("", "persistentvolumeclaims"):
        return []
    if not volumeclaims.is_dropped_source(trees.at(obj, "spec.dataSource")):
        return []
    return [
        "spec.dataSource: ignored, because it is neither a PersistentVolumeClaim nor a"
        " VolumeSnapshot with apiGroup snapshot.storage.k8s.io; use dataSourceRef for other kinds"
    ]


def of_new(resource: Resource, obj: Json) -> list[str]:
    """Return the warnings for a create."""
    group_resource = resource.group, resource.plural
    name_usage = _NAME_USAGES.get(group_resource)
    rule = _RULES.get(group_resource)
    messages = list(_name_warnings(trees.name_of(obj), name_usage)) if name_usage else []
    if resource.plural == "endpointslices" and obj.get("addressType") == "FQDN":
        messages.append("spec.addressType: FQDN endpoints are deprecated")
    if rule is not None:
        messages += rule(obj)
    return messages


def of_write(resource: Resource, new: Json, old: Json | None) -> list[str]:
    """Return the warnings for an update of the main resource, or for a create if `old` is None.

    A workload's warnings are repeated only if its generation changes.
    """
    if old is None:
        return of_new(resource, new)
    group_resource = resource.group, resource.plural
    rule = None if group_resource in _ONLY_ON_CREATE else _RULES.get(group_resource)
    if rule is None:
        return []
    new_spec = trees.dict_at(new, "spec")
    old_spec = trees.dict_at(old, "spec")
    if rule in (_crd_warnings, _service_account_warnings):
        return sorted(set(rule(new)) - set(rule(old)))  # only the new ones
    if group_resource == ("apps", "daemonsets"):
        has_same_template = new_spec.get("template") == old_spec.get("template")
        if has_same_template:
            rule = rollbacks.warnings  # warn only about automatic rollback
    if rule is _csi_driver_warnings:
        has_same_requests = new_spec.get("tokenRequests") == old_spec.get("tokenRequests")
        if has_same_requests:
            return []
    generation = trees.at(new, "metadata.generation")
    is_same_generation = generation == trees.at(old, "metadata.generation")
    if group_resource == ("apps", "statefulsets"):
        messages = [] if is_same_generation else list(_workload_warnings(new))
        # Only on an update, Kubernetes' paths of the PVC templates end in ".Spec".
        return [*messages, *_stateful_spec_warnings(new, suffix=".Spec")]
    if group_resource in _ONCE_PER_GENERATION and is_same_generation:
        return []
    if resource.plural == "replicationcontrollers":
        return list(rule(old))  # as in Kubernetes, the warnings are about the old template
    return list(rule(new))


def of_status(resource: Resource, obj: Json) -> list[str]:
    """Return the warnings for an update of the status."""
    messages: list[str] = []
    for field, suffix in _STATUS_ADDRESSES.get((resource.group, resource.plural), ()):
        for path, entry in trees.indexed(obj, field):
            messages += ips.warnings(path + suffix, trees.text_at(entry, "ip"))
    return messages


def _name_warnings(name: str, where: str) -> Warnings:
    if errors := names.dns1123_label_errors(name):
        yield f"metadata.name: this is used in {where}, {_SURPRISING}: [{' '.join(errors)}]"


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


def _workload_warnings(obj: Json) -> Warnings:
    yield from _SPEC_TEMPLATE_RULE(obj)
    yield from rollbacks.warnings(obj)


def _stateful_set_warnings(obj: Json) -> Warnings:
    yield from _workload_warnings(obj)
    yield from _stateful_spec_warnings(obj, suffix="")


def _stateful_spec_warnings(obj: Json, suffix: str) -> Warnings:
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


def _service_account_warnings(obj: Json) -> Warnings:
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


def _csi_driver_warnings(obj: Json) -> Warnings:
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


def _crd_warnings(obj: Json) -> Warnings:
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
_RULES: Final[Mapping[tuple[str, str], Rule]] = {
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
    ("", "serviceaccounts"): _service_account_warnings,
    ("", "services"): _service_warnings,
    ("apiextensions.k8s.io", "customresourcedefinitions"): _crd_warnings,
    ("apps", "daemonsets"): _workload_warnings,
    ("apps", "deployments"): _workload_warnings,
    ("apps", "replicasets"): _SPEC_TEMPLATE_RULE,
    ("apps", "statefulsets"): _stateful_set_warnings,
    ("batch", "cronjobs"): _job_rule("spec.jobTemplate.spec"),
    ("batch", "jobs"): _job_rule("spec"),
    ("discovery.k8s.io", "endpointslices"): _endpoint_slice_warnings,
    ("networking.k8s.io", "ingresses"): _ingress_warnings,
    ("networking.k8s.io", "networkpolicies"): _network_policy_warnings,
    ("node.k8s.io", "runtimeclasses"): _runtime_class_warnings,
    ("resource.k8s.io", "resourceslices"): _resource_slice_warnings,
    ("storage.k8s.io", "csidrivers"): _csi_driver_warnings,
    ("storage.k8s.io", "csistoragecapacities"): _storage_capacity_warnings,
    ("storage.k8s.io", "storageclasses"): _storage_class_warnings,
}
_STATUS_ADDRESSES: Final = {
    ("", "pods"): (("status.podIPs", ".ip"), ("status.hostIPs", ".ip")),
    ("", "services"): (("status.loadBalancer.ingress", ""),),
    ("networking.k8s.io", "ingresses"): (("status.loadBalancer.ingress", ""),),
}
"""Lists of IP addresses, each with what Kubernetes appends to an entry's path in a warning."""
_ONLY_ON_CREATE: Final = (
    ("", "resourcequotas"),
    ("", "pods"),
    ("networking.k8s.io", "ingresses"),
)
"""Kinds that only get warnings on create."""
_ONCE_PER_GENERATION: Final = tuple(
    (group, plural)
    for group, plural in _RULES
    if group in ("apps", "batch") or plural in ("podtemplates", "replicationcontrollers")
)
"""Kinds that get warnings once per generation."""
_POD_NAMES_USAGE: Final = "Pod names and hostnames"
_NAME_USAGES: Final[Mapping[tuple[str, str], str]] = {
    ("", "pods"): "the Pod's hostname",
    ("", "replicationcontrollers"): _POD_NAMES_USAGE,
    ("apps", "deployments"): _POD_NAMES_USAGE,
    ("apps", "replicasets"): _POD_NAMES_USAGE,
    ("batch", "cronjobs"): _POD_NAMES_USAGE,
    ("batch", "jobs"): _POD_NAMES_USAGE,
}
"""The kinds whose names are used as DNS labels, and where they are used."""
