"""Chooses the API warnings of a write, which clients receive in `Warning` headers.

A create gets all of its kind's warnings (`kind_warnings`). An update repeats them only in some
cases, which differ by kind.

Source: Kubernetes WarningsOnCreate and WarningsOnUpdate of the strategies.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json, Resource

from .. import trees
from ..resources import rollbacks, volumeclaims
from ..rules import ips
from . import kind_warnings, pod_warnings

_SURPRISING: Final = "which can result in surprising behavior; a DNS label is recommended"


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
    rule = kind_warnings.RULES.get(group_resource)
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
    rule = None if group_resource in _ONLY_ON_CREATE else kind_warnings.RULES.get(group_resource)
    if rule is None:
        return []
    new_spec = trees.dict_at(new, "spec")
    old_spec = trees.dict_at(old, "spec")
    if rule in (kind_warnings.crd_warnings, kind_warnings.service_account_warnings):
        return sorted(set(rule(new)) - set(rule(old)))  # only the new ones
    if group_resource == ("apps", "daemonsets"):
        has_same_template = new_spec.get("template") == old_spec.get("template")
        if has_same_template:
            rule = rollbacks.warnings  # warn only about automatic rollback
    if rule is kind_warnings.csi_driver_warnings:
        has_same_requests = new_spec.get("tokenRequests") == old_spec.get("tokenRequests")
        if has_same_requests:
            return []
    generation = trees.at(new, "metadata.generation")
    is_same_generation = generation == trees.at(old, "metadata.generation")
    if group_resource == ("apps", "statefulsets"):
        messages = [] if is_same_generation else list(kind_warnings.workload_warnings(new))
        # Only on an update, Kubernetes' paths of the PVC templates end in ".Spec".
        return [*messages, *kind_warnings.stateful_spec_warnings(new, suffix=".Spec")]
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


def _name_warnings(name: str, where: str) -> Iterator[str]:
    if errors := names.dns1123_label_errors(name):
        yield f"metadata.name: this is used in {where}, {_SURPRISING}: [{' '.join(errors)}]"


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
    for group, plural in kind_warnings.RULES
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
