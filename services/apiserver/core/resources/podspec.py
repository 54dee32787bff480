"""Pod specs, in pods and in templates: the defaults and rules that all of them share.

Source: Kubernetes pkg/apis/core/v1/defaults.go and pkg/apis/core/validation/validation.go.
"""

from collections.abc import Mapping

from pybernetes.engine.core import references
from pybernetes.machinery import names, quantity
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks
from ..rules.checks import Causes
from . import dns, scheduling, security
from .container_lists import containers
from .containers import validate_containers, validate_env_file_volumes
from .pod_annotations import validate_annotations, validate_annotations_match_fields
from .requirements import validate_pod_resources, validate_resources
from .volumes import validate_volumes

_NAME_ONLY = frozenset({"name"})
_ACTIVE_DEADLINE_S_MAX = 2**31 - 1
_RESTART_POLICIES = ("Always", "OnFailure", "Never")
_PREEMPTION_POLICIES = ("PreemptLowerPriority", "Never")
_CLAIM_SOURCE_KEYS = ("resourceClaimName", "resourceClaimTemplateName")
# These tables are checked at separate points of `validate_pod_spec`, which determines the order of
# the errors.
_ACCOUNT_AND_NODE_NAME_RULES = {
    "serviceAccountName": names.dns1123_subdomain_errors,
    "nodeName": names.dns1123_subdomain_errors,
}
_HOSTNAME_RULES = {"hostname": names.dns1123_label_errors, "subdomain": names.dns1123_label_errors}
_PRIORITY_CLASS_NAME_RULES = {"priorityClassName": names.dns1123_subdomain_errors}


def default_pod_spec(spec: Json) -> None:
    """Apply the conditional defaults that pods and pod templates share."""
    for container in containers(spec):
        if not container.get("imagePullPolicy"):
            container["imagePullPolicy"] = default_pull_policy(container.get("image") or "")
        resources = container.get("resources")
        if resources:
            round_resources(resources)
    for volume in trees.list_at(spec, "volumes"):
        lacks_source = volume.keys() <= _NAME_ONLY
        if lacks_source:
            volume["emptyDir"] = {}
        image = volume.get("image")
        if image is not None and not image.get("pullPolicy"):
            image["pullPolicy"] = default_pull_policy(image.get("reference") or "")
    account = spec.get("serviceAccountName") or spec.get("serviceAccount")
    if account:
        spec["serviceAccountName"] = spec["serviceAccount"] = account


def default_template(obj: Json, path: str = "spec.template.spec") -> None:
    """Fill in the conditional defaults of the pod template at a path."""
    spec = trees.at(obj, path)
    if isinstance(spec, dict):
        default_pod_spec(spec)


def default_pull_policy(image: str) -> str:
    """Return the default imagePullPolicy. A name that cannot be parsed has no tag `latest`."""
    return "Always" if references.means_latest(image) else "IfNotPresent"


def round_resources(resources: Json) -> None:
    """Round every quantity of a ResourceRequirements up to thousandths."""
    for kind in ("limits", "requests"):
        amounts = resources.get(kind) or {}
        for name, amount in amounts.items():
            amounts[name] = quantity.rounded_up_to_milli(str(amount))


def validate_pod_spec(spec: Json, field: str, *, is_pod: bool = False) -> Causes:
    """Validate the spec at `field` of a pod or pod template."""
    valid_volumes, volume_errors = validate_volumes(spec, field, is_pod=is_pod)
    yield from volume_errors
    if "resourceClaims" in spec:
        yield from _validate_claims(spec, field)
    yield from validate_containers(spec, field, valid_volumes)
    yield from validate_pod_resources(spec, field)
    yield from _validate_host_ports(spec, field, is_pod=is_pod)
    yield from checks.required_one_of(
        f"{field}.restartPolicy", spec.get("restartPolicy"), _RESTART_POLICIES
    )
    yield from checks.required_one_of(f"{field}.dnsPolicy", spec.get("dnsPolicy"), dns.POLICIES)
    if "nodeSelector" in spec:
        yield from checks.labels(f"{field}.nodeSelector", trees.dict_at(spec, "nodeSelector"))
    yield from security.validate_pod_security(spec, field)
    if "affinity" in spec:
        yield from scheduling.validate_affinity(spec["affinity"], f"{field}.affinity")
    yield from dns.validate_dns(spec, field)
    for gate_field, gate in trees.indexed(spec, "readinessGates", base=f"{field}."):
        type_ = gate.get("conditionType")
        yield from checks.named(f"{gate_field}.conditionType", type_, names.qualified_name_errors)
    if "schedulingGates" in spec:
        yield from scheduling.validate_scheduling_gates(spec, field)
    if "topologySpreadConstraints" in spec:
        yield from scheduling.validate_topology_spread(spec, field)
    yield from security.validate_host_process_and_user_namespace(spec, field)
    yield from dns.validate_hostname_override(spec, field)
    yield from _validate_names(spec, field, _ACCOUNT_AND_NODE_NAME_RULES)
    yield from checks.within(
        f"{field}.activeDeadlineSeconds",
        spec.get("activeDeadlineSeconds"),
        1,
        _ACTIVE_DEADLINE_S_MAX,
    )
    yield from _validate_names(spec, field, _HOSTNAME_RULES)
    yield from scheduling.validate_tolerations(spec, field)
    if "hostAliases" in spec:
        yield from dns.validate_aliases(spec, field)
    yield from _validate_names(spec, field, _PRIORITY_CLASS_NAME_RULES)
    if (name := spec.get("runtimeClassName")) is not None:
        yield from checks.named(f"{field}.runtimeClassName", name, names.dns1123_subdomain_errors)
    if (policy := spec.get("preemptionPolicy")) is not None:
        yield from checks.required_one_of(f"{field}.preemptionPolicy", policy, _PREEMPTION_POLICIES)
    if overhead := spec.get("overhead"):
        yield from validate_resources({"limits": overhead}, f"{field}.overhead", claims=())
    yield from security.validate_os(spec, field)
    yield from validate_env_file_volumes(spec, field)


def validate_template(template: Json, field: str) -> Causes:
    """Validate the pod template at `field`."""
    annotations = trees.annotations_of(template)
    spec = trees.dict_at(template, "spec")
    yield from checks.labels(f"{field}.labels", trees.labels_of(template))
    yield from checks.annotation_keys(f"{field}.annotations", annotations)
    yield from validate_annotations(annotations, spec, f"{field}.annotations")
    yield from validate_pod_spec(spec, f"{field}.spec")
    yield from validate_annotations_match_fields(annotations, spec, f"{field}.spec")
    if spec.get("ephemeralContainers"):
        detail = "ephemeral containers not allowed in pod template"
        yield checks.forbidden(f"{field}.spec.ephemeralContainers", detail)


def _validate_names(spec: Json, field: str, rules: Mapping[str, checks.NameRule]) -> Causes:
    for key, rule in rules.items():
        if spec.get(key):
            yield from checks.named(f"{field}.{key}", spec[key], rule)


def _validate_host_ports(spec: Json, field: str, *, is_pod: bool) -> Causes:
    """With hostNetwork, hostPort must equal containerPort; a template may leave it unset."""
    if not spec.get("hostNetwork"):
        return
    for container_field, container in trees.indexed(spec, "containers", base=f"{field}."):
        for port_path, port in trees.indexed(container, "ports", base=f"{container_field}."):
            host_port = port.get("hostPort") or 0
            must_match = is_pod or host_port != 0
            if must_match and host_port != (port.get("containerPort") or 0):
                detail = "must match `containerPort` when `hostNetwork` is true"
                yield checks.invalid(f"{port_path}.hostPort", host_port, detail)


def _validate_claims(spec: Json, field: str) -> Causes:
    seen_names: set[str] = set()
    for claim_field, claim in trees.indexed(spec, "resourceClaims", base=f"{field}."):
        name = claim.get("name") or ""
        if name in seen_names:
            yield checks.duplicate(f"{claim_field}.name", name)
        else:
            yield from checks.required_name(f"{claim_field}.name", name, names.dns1123_label_errors)
        if name:
            seen_names.add(name)
        set_source_keys = [key for key in _CLAIM_SOURCE_KEYS if claim.get(key) is not None]
        if len(set_source_keys) > 1:
            detail = (
                "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified"
            )
            yield checks.invalid(claim_field, _claim_in_go_form(claim), detail)
        if not set_source_keys:
            detail = "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`"
            yield checks.invalid(claim_field, _claim_in_go_form(claim), detail)
        for key in set_source_keys:
            yield from checks.named(
                f"{claim_field}.{key}", claim[key], names.dns1123_subdomain_errors
            )


def _claim_in_go_form(claim: Json) -> Json:
    """Return a PodResourceClaim in Kubernetes' internal form, for error messages."""
    return {
        "Name": claim.get("name") or "",
        "ResourceClaimName": claim.get("resourceClaimName"),
        "ResourceClaimTemplateName": claim.get("resourceClaimTemplateName"),
    }
