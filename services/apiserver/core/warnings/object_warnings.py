"""API warnings for each kind of object.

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
    """Return the warnings for what a create is about to change.

    Differs: Kubernetes has none for a dropped `dataSource`.
    """
    if (resource.group, resource.plural) == ("", "pods"):
        spec = trees.members(obj, "spec")
        annotations = {} if trees.text(spec, "os.name") == "windows" else trees.annotations_of(obj)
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
    key = resource.group, resource.plural
    name_usage = _NAME_USAGES.get(key)
    rule = _RULES.get(key)
    messages = list(_name(trees.name_of(obj), name_usage)) if name_usage else []
    if resource.plural == "endpointslices" and obj.get("addressType") == "FQDN":
        messages.append("spec.addressType: FQDN endpoints are deprecated")
    return messages + list(rule(obj)) if rule is not None else messages


def of_write(resource: Resource, new: Json, old: Json | None) -> list[str]:
    """Return the warnings for an update of the main resource, or for a create if `old` is None.

    A workload's warnings are repeated only if its generation changes.
    """
    if old is None:
        return of_new(resource, new)
    key = resource.group, resource.plural
    rule = None if key in _ON_CREATION else _RULES.get(key)
    if rule is None:
        return []
    after = trees.members(new, "spec")
    before = trees.members(old, "spec")
    if rule is _crd:
        return sorted({*_crd(new)} - {*_crd(old)})
    if key == ("apps", "daemonsets") and after.get("template") == before.get("template"):
        rule = rollbacks.warnings
    if rule is _csi_driver and after.get("tokenRequests") == before.get("tokenRequests"):
        return []
    generation = trees.at(new, "metadata.generation")
    is_same = generation == trees.at(old, "metadata.generation")
    if key == ("apps", "statefulsets"):
        return [*(() if is_same else _workload(new)), *_stateful_spec(new, ".Spec")]
    if key in _GENERATIONS and is_same:
        return []
    # As in Kubernetes, those of a ReplicationController are about the template that it had.
    return list(rule(old if resource.plural == "replicationcontrollers" else new))


def of_status(resource: Resource, obj: Json) -> list[str]:
    """Return the warnings for an update of the status."""
    return [
        text
        for field, suffix in _STATUS_ADDRESSES.get((resource.group, resource.plural), ())
        for path, entry in trees.indexed(obj, field)
        for text in ips.warnings(path + suffix, trees.text(entry, "ip"))
    ]


def _name(name: str, where: str) -> Warnings:
    if errors := names.dns1123_label(name):
        yield f"metadata.name: this is used in {where}, {_SURPRISING}: [{' '.join(errors)}]"


def _pod(obj: Json) -> Warnings:
    yield from pod_warnings.of_template(obj, "")


def _template_at(path: str) -> Rule:
    """Return the warning rule for a kind with a pod template at `path`."""

    def rule(obj: Json) -> Warnings:
        yield from pod_warnings.of_template(trees.members(obj, path), path)

    return rule


def _job_at(path: str) -> Rule:
    """Return the warning rule for a kind with a Job spec at `path`."""

    def rule(obj: Json) -> Warnings:
        spec = trees.members(obj, path)
        completions, parallelism = (
            trees.count(spec, key) for key in ("completions", "parallelism")
        )
        is_indexed = spec.get("completionMode") == "Indexed"
        if is_indexed and completions > _HIGH_COMPLETIONS and parallelism > _HIGH_PARALLELISM:
            yield (
                f"{path}: In Indexed Jobs with a number of completions higher than 10^5 and a "
                "parallelism higher than 10^4, Kubernetes might not be able to track "
                "completedIndexes when a big number of indexes fail"
            )
        field = f"{path}.template"
        yield from pod_warnings.of_template(trees.members(spec, "template"), field)

    return rule


def _workload(obj: Json) -> Warnings:
    yield from _TEMPLATE(obj)
    yield from rollbacks.warnings(obj)


def _stateful_set(obj: Json) -> Warnings:
    yield from _workload(obj)
    yield from _stateful_spec(obj, "")


def _stateful_spec(obj: Json, suffix: str) -> Warnings:
    for path, pvc_template in trees.indexed(obj, "spec.volumeClaimTemplates"):
        yield from pod_warnings.of_claim(trees.members(pvc_template, "spec"), path + suffix)
    if trees.count(obj, "spec.revisionHistoryLimit") < 0:
        yield (
            "spec.revisionHistoryLimit: a negative value retains all historical revisions; "
            "a value >= 0 is recommended"
        )


def _ingress(obj: Json) -> Warnings:
    has_class = trees.at(obj, "spec.ingressClassName") is not None
    if well_known.INGRESS_CLASS in trees.annotations_of(obj) and not has_class:
        yield (
            f'annotation "{well_known.INGRESS_CLASS}" is deprecated, '
            "please use 'spec.ingressClassName' instead"
        )


def _volume(obj: Json) -> Warnings:
    yield from _storage_class(obj)
    if _MOUNT_OPTIONS in trees.annotations_of(obj):
        text = 'deprecated since v1.31; use "mountOptions" attribute instead'
        yield f"metadata.annotations[{_MOUNT_OPTIONS}]: {text}"
    if trees.text(obj, "spec.persistentVolumeReclaimPolicy") == "Recycle":
        yield (
            "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. "
            "Instead, the recommended approach is to use dynamic provisioning."
        )
    for path, term in trees.indexed(obj, "spec.nodeAffinity.required.nodeSelectorTerms"):
        yield from pod_warnings.of_node_term(term, path)
    for kind in _DEPRECATED_PV_SOURCES:
        if trees.at(obj, f"spec.{kind}") is not None:
            field_name = pod_warnings.FIELD_NAMES.get(kind, kind)
            yield f"spec.{field_name}: {pod_warnings.VOLUMES[kind]}"


def _pvc(obj: Json) -> Warnings:
    yield from _storage_class(obj)
    yield from pod_warnings.of_claim(trees.members(obj, "spec"), "spec")


def _storage_class(obj: Json) -> Warnings:
    if well_known.BETA_STORAGE_CLASS in trees.annotations_of(obj):
        yield (
            f"metadata.annotations[{well_known.BETA_STORAGE_CLASS}]: deprecated since v1.8; "
            'use "storageClassName" attribute instead'
        )


def _node(obj: Json) -> Warnings:
    spec = trees.members(obj, "spec")
    if spec.get("configSource") is not None:
        yield "spec.configSource: the feature is removed"
    if spec.get("externalID"):
        yield "spec.externalID: this field is deprecated, and is unused by Kubernetes"
    for path, pod_cidr in trees.indexed(spec, "podCIDRs", "spec."):
        yield from ips.cidr_warnings(path, pod_cidr)


def _service(obj: Json) -> Warnings:
    spec = trees.members(obj, "spec")
    addresses = trees.items(spec, "clusterIPs")
    kind = spec.get("type")
    is_headless = addresses == ["None"]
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
    for key in ("externalIPs",) if is_headless else ("clusterIPs", "externalIPs"):
        for path, address in trees.indexed(spec, key, "spec."):
            yield from ips.warnings(path, address)
    if spec.get("externalIPs") and not is_headless and kind != "ExternalName":
        yield "spec.externalIPs is deprecated and may no longer be implemented in some clusters"
    if load_balancer_ip := spec.get("loadBalancerIP"):
        yield from ips.warnings("spec.loadBalancerIP", load_balancer_ip)
    for path, load_balancer_ip in trees.indexed(spec, "loadBalancerSourceRanges", "spec."):
        yield from ips.cidr_warnings(path, load_balancer_ip)
    if kind == "ExternalName" and spec.get("externalIPs"):
        yield 'spec.externalIPs is ignored when spec.type is "ExternalName"'
    if kind != "ExternalName" and spec.get("externalName"):
        yield 'spec.externalName is ignored when spec.type is not "ExternalName"'
    if not is_headless and kind != "ExternalName":
        for path, port in trees.indexed(spec, "ports", "spec."):
            if port.get("protocol") == "SCTP":
                yield f"{path}.protocol: {pod_warnings.NO_SCTP}"
    if spec.get("trafficDistribution") == "PreferClose":
        yield 'spec.trafficDistribution: "PreferClose" is deprecated; use "PreferSameZone"'


def _endpoints(obj: Json) -> Warnings:
    for field, subset in trees.indexed(obj, "subsets"):
        for key in ("addresses", "notReadyAddresses"):
            for path, address in trees.indexed(subset, key, f"{field}."):
                yield from ips.warnings(f"{path}.ip", trees.text(address, "ip"))


def _endpoint_slice(obj: Json) -> Warnings:
    for field, endpoint in trees.indexed(obj, "endpoints"):
        for path, address in trees.indexed(endpoint, "addresses", f"{field}."):
            yield from ips.warnings(path, address)


def _network_policy(obj: Json) -> Warnings:
    for direction, peers in (("spec.ingress", "from"), ("spec.egress", "to")):
        for field, rule in trees.indexed(obj, direction):
            for path, peer in trees.indexed(rule, peers, f"{field}."):
                block = f"{path}.ipBlock.cidr", trees.text(peer, "ipBlock.cidr")
                for each in (block, *trees.indexed(peer, "ipBlock.except", f"{path}.")):
                    yield from ips.cidr_warnings(*each)


def _secret(obj: Json) -> Warnings:
    """Differs: only the presence of PEM is checked, not whether the key fits the certificate."""
    if obj.get("type") != well_known.TLS_SECRET:
        return
    for key, label in (("tls.crt", "certificate"), ("tls.key", "key")):
        if b"-----BEGIN " not in base64.b64decode(trees.members(obj, "data").get(key) or ""):
            yield f"tls: failed to find any PEM data in {label} input"
            return


def _config_map(obj: Json) -> Warnings:
    """Differs: cluster DNS is not CoreDNS, so what it ignores of a Corefile is reported."""
    if trees.name_of(obj) not in COREDNS_CONFIG_MAPS:
        return
    if trees.text(obj, "metadata.namespace") != "kube-system":
        return
    from pybernetes.formats import coredns  # few clusters need it

    for key in trees.members(obj, "binaryData"):
        yield f"binaryData[{key}]: ignored: cluster DNS reads only UTF-8 text in data"
    try:
        yield from coredns.parse(trees.members(obj, "data")).warnings
    except ValueError as error:
        yield f"{error}; cluster DNS keeps the last valid settings"


def _service_account(obj: Json) -> Warnings:
    if mountable_secrets.ANNOTATION in trees.annotations_of(obj):
        yield (
            f"metadata.annotations[{mountable_secrets.ANNOTATION}]: deprecated in v1.32+; "
            "prefer separate namespaces to isolate access to mounted secrets"
        )


def _topologies(obj: Json) -> Warnings:
    for field, term in trees.indexed(obj, "allowedTopologies"):
        for path, expression in trees.indexed(term, "matchLabelExpressions", f"{field}."):
            if text := pod_warnings.NODE_LABELS.get(expression.get("key")):
                yield f"{path}.key: {text}"


def _runtime_class(obj: Json) -> Warnings:
    for label in trees.members(obj, "scheduling.nodeSelector"):
        if text := pod_warnings.NODE_LABELS.get(label):
            yield f"scheduling.nodeSelector: {text}"


def _storage_capacity(obj: Json) -> Warnings:
    yield from pod_warnings.of_node_term(trees.members(obj, "nodeTopology"), "nodeTopology")
    for label in trees.members(obj, "nodeTopology.matchLabels"):
        if text := pod_warnings.NODE_LABELS.get(label):
            yield f"nodeTopology.matchLabels.{label}: {text}"


def _quota(obj: Json) -> Warnings:
    hard = trees.members(obj, "spec.hard")
    for name in ("cpu", "memory", "storage", "ephemeral-storage"):
        request = f"requests.{name}"
        limit = f"limits.{name}"
        request = name if request not in hard and name in ("cpu", "memory") else request
        low = hard.get(request)
        high = hard.get(limit)
        if low and high and quantity.parse(low) > quantity.parse(high):
            yield f"ResourceQuota {request} ({low}) should be less than {limit} ({high})"


def _csi_driver(obj: Json) -> Warnings:
    if trees.items(obj, "spec.tokenRequests") and "serviceAccountTokenInSecrets" not in obj["spec"]:
        yield (
            "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to "
            "true to prevent possible logging of tokens in volume attributes"
        )


def _resource_slice(obj: Json) -> Warnings:
    if (name := trees.text(obj, "spec.driver")) != name.lower():
        problem = f'"{name}" contains uppercase characters'
        yield f"spec.driver: driver names should be lowercase; {problem}"


def _crd(obj: Json) -> Warnings:
    versions = trees.items(obj, "spec.versions")
    schemas = [trees.at(version, "schema.openAPIV3Schema") for version in versions]
    unknown: set[str] = set()
    sets: set[str] = set()
    while schemas:
        schema = schemas.pop()
        if not isinstance(schema, dict):
            continue
        if schema.get("type") == "string" and schema.get("format") and not formats.of(schema):
            unknown.add(schema["format"])
        if schema.get("x-kubernetes-list-type") == "set":
            sets.add(trees.text(schema, "items.type"))
        schemas += trees.members(schema, "properties").values()
        schemas += [schema.get("items"), schema.get("additionalProperties")]
    for name in sorted(unknown):
        yield f'unrecognized format "{name}"'
    for name in sorted(sets & {"array", "object"}):
        subject = f'x-kubernetes-list-type: set for items of type "{name}"'
        yield f"{subject} is not supported by server-side apply or CEL validation rules"


_TEMPLATE: Final = _template_at("spec.template")
_RULES: Final[Mapping[tuple[str, str], Rule]] = {
    ("", "configmaps"): _config_map,
    ("", "endpoints"): _endpoints,
    ("", "nodes"): _node,
    ("", "persistentvolumeclaims"): _pvc,
    ("", "persistentvolumes"): _volume,
    ("", "pods"): _pod,
    ("", "podtemplates"): _template_at("template"),
    ("", "replicationcontrollers"): _TEMPLATE,
    ("", "resourcequotas"): _quota,
    ("", "secrets"): _secret,
    ("", "serviceaccounts"): _service_account,
    ("", "services"): _service,
    ("apiextensions.k8s.io", "customresourcedefinitions"): _crd,
    ("apps", "daemonsets"): _workload,
    ("apps", "deployments"): _workload,
    ("apps", "replicasets"): _TEMPLATE,
    ("apps", "statefulsets"): _stateful_set,
    ("batch", "cronjobs"): _job_at("spec.jobTemplate.spec"),
    ("batch", "jobs"): _job_at("spec"),
    ("discovery.k8s.io", "endpointslices"): _endpoint_slice,
    ("networking.k8s.io", "ingresses"): _ingress,
    ("networking.k8s.io", "networkpolicies"): _network_policy,
    ("node.k8s.io", "runtimeclasses"): _runtime_class,
    ("resource.k8s.io", "resourceslices"): _resource_slice,
    ("storage.k8s.io", "csidrivers"): _csi_driver,
    ("storage.k8s.io", "csistoragecapacities"): _storage_capacity,
    ("storage.k8s.io", "storageclasses"): _topologies,
}
_STATUS_ADDRESSES: Final = {
    ("", "pods"): (("status.podIPs", ".ip"), ("status.hostIPs", ".ip")),
    ("", "services"): (("status.loadBalancer.ingress", ""),),
    ("networking.k8s.io", "ingresses"): (("status.loadBalancer.ingress", ""),),
}
"""Lists of IP addresses, each with what Kubernetes appends to an entry's path in a warning."""
_ON_CREATION: Final = (
    ("", "resourcequotas"),
    ("", "pods"),
    ("", "serviceaccounts"),
    ("networking.k8s.io", "ingresses"),
)
"""Kinds that only get warnings on create."""
_GENERATIONS: Final = tuple(
    (group, plural)
    for group, plural in _RULES
    if group in ("apps", "batch") or plural in ("podtemplates", "replicationcontrollers")
)
"""Kinds that get warnings once per generation."""
_OF_PODS: Final = "Pod names and hostnames"
_NAME_USAGES: Final[Mapping[tuple[str, str], str]] = {
    ("", "pods"): "the Pod's hostname",
    ("", "replicationcontrollers"): _OF_PODS,
    ("apps", "deployments"): _OF_PODS,
    ("apps", "replicasets"): _OF_PODS,
    ("batch", "cronjobs"): _OF_PODS,
    ("batch", "jobs"): _OF_PODS,
}
"""The kinds whose names are used as DNS labels, and where they are used."""
