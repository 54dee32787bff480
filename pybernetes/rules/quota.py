"""Computes the ResourceQuota usage of objects.

A *quota key* is a name in a quota's `spec.hard`, such as `requests.cpu` or `count/jobs.batch`.
Objects are JSON trees here, so that quota admission and the quota controller compute the same
usage.

Source: Kubernetes pkg/quota/v1/evaluator/core.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import datetime
from typing import Any

from pybernetes.machinery import quantity, timestamps, well_known
from pybernetes.machinery.resource import Json

Amounts = dict[str, str]
"""Resource name to quantity in canonical form."""

GroupResource = tuple[str, str]
"""Group and plural of a resource."""

PODS: GroupResource = ("", "pods")
CLAIMS: GroupResource = ("", "persistentvolumeclaims")
SERVICES: GroupResource = ("", "services")
DEVICE_CLAIMS: GroupResource = ("resource.k8s.io", "resourceclaims")

_COUNT_PREFIX = "count/"
_COUNTED_BY_BARE_NAME = frozenset(
    {"configmaps", "resourcequotas", "replicationcontrollers", "secrets"}
)
_COMPUTE_RESOURCES = ("cpu", "memory", "ephemeral-storage")
_POD_KEYS = frozenset({"pods", *_COMPUTE_RESOURCES}) | {
    f"{kind}.{name}" for kind in ("requests", "limits") for name in _COMPUTE_RESOURCES
}
_SERVICE_KEYS = frozenset({"services", "services.nodeports", "services.loadbalancers"})
_PVC_KEYS = frozenset({"persistentvolumeclaims", "requests.storage"})
_BY_STORAGE_CLASS = ".storageclass.storage.k8s.io/"
"""The middle of a key such as `gold.storageclass.storage.k8s.io/requests.storage`."""
BY_DEVICE_CLASS = ".deviceclass.resource.k8s.io/devices"
"""The end of a key such as `gpu.deviceclass.resource.k8s.io/devices`."""
IMPLICIT = "deviceclass.resource.kubernetes.io/"
"""A pod can request devices of any DeviceClass as the resource with this prefix and its name."""
_DEVICES_MAX = 32
"""The most devices that one ResourceClaim can get; charged for `allocationMode: All`."""
_HUGE_PAGES_PREFIX = "hugepages-"
_POD_LEVEL_RESOURCES = ("cpu", "memory")
"""The resources for which a pod's own `spec.resources` overrides its containers' sum."""
_SCOPED_SPEC = (
    "activeDeadlineSeconds",
    "affinity",
    "priorityClassName",
    "volumeAttributesClassName",
)
_SCOPED_STATUS = ("qosClass", "currentVolumeAttributesClassName", "modifyVolumeStatus")
_EXEMPT_RESOURCES = frozenset({("", "events"), ("events.k8s.io", "events")})


def is_counted(group_resource: GroupResource) -> bool:
    """Return whether a resource is subject to quota."""
    return group_resource not in _EXEMPT_RESOURCES


def tracked_by(quota_key: str) -> GroupResource | None:
    """Return the resource whose objects consume a quota key, or None."""
    if quota_key.startswith(_COUNT_PREFIX):
        plural, _, group = quota_key.removeprefix(_COUNT_PREFIX).partition(".")
        return (group, plural)
    if quota_key in _COUNTED_BY_BARE_NAME:
        return ("", quota_key)
    if quota_key in _SERVICE_KEYS:
        return SERVICES
    class_name, _, key_in_class = quota_key.partition(_BY_STORAGE_CLASS)
    if quota_key in _PVC_KEYS or (class_name and key_in_class in _PVC_KEYS):
        return CLAIMS
    if quota_key.endswith(BY_DEVICE_CLASS):
        return DEVICE_CLAIMS
    is_huge_pages = quota_key.removeprefix("requests.").startswith(_HUGE_PAGES_PREFIX)
    if quota_key in _POD_KEYS or is_huge_pages:
        return PODS
    return PODS if quota_key.startswith("requests.") and _is_extended(quota_key) else None


def consumers(quota_key: str) -> tuple[GroupResource, ...]:
    """Return all resources whose objects consume a quota key.

    This is the result of `tracked_by`, except that ResourceClaims also count against the key of an
    extended resource, such as `requests.example.com/gpu`.
    """
    group_resource = tracked_by(quota_key)
    if group_resource == PODS and quota_key.startswith("requests.") and _is_extended(quota_key):
        return (PODS, DEVICE_CLAIMS)
    return () if group_resource is None else (group_resource,)


def usage(group_resource: GroupResource, obj: Json, now: datetime) -> Amounts:
    """Return an object's usage under every quota key that can limit it."""
    group, plural = group_resource
    used = {f"{_COUNT_PREFIX}{plural}.{group}" if group else f"{_COUNT_PREFIX}{plural}": "1"}
    if group_resource == PODS:
        return {**used, **(_pod_usage(obj) if is_running(obj, now) else {})}
    if group_resource == SERVICES:
        return {**used, **_service_usage(obj.get("spec") or {})}
    if group_resource == CLAIMS:
        return {**used, **_pvc_usage(obj)}
    if group_resource == DEVICE_CLAIMS:
        return {**used, **_resource_claim_usage(obj)}
    return {**used, plural: "1"} if not group and plural in _COUNTED_BY_BARE_NAME else used


def is_running(pod: Json, now: datetime) -> bool:
    """Return whether a pod counts against quota: not terminal, and not past its grace period."""
    if (pod.get("status") or {}).get("phase") in ("Succeeded", "Failed"):
        return False
    until = overdue_at(pod)
    return until is None or now < until


def overdue_at(pod: Json) -> datetime | None:
    """Return when a terminating pod stops counting against quota, even if it is stuck."""
    meta = pod["metadata"]
    since = meta.get("deletionTimestamp")
    grace_s = meta.get("deletionGracePeriodSeconds")
    if since is None or grace_s is None:
        return None
    start_time = since if isinstance(since, datetime) else timestamps.parse(since)
    return start_time + timestamps.span(grace_s)


def is_in_scope(spec: Json, group_resource: GroupResource, obj: Json) -> bool:
    """Return whether an object matches a quota's scopes."""
    return all(_matches_term(term, group_resource, obj) for term in _scope_terms(spec))


def scope_part(obj: Json) -> Json:
    """Return the fields of an object that quota scopes depend on."""
    parts = {"spec": _SCOPED_SPEC, "status": _SCOPED_STATUS}
    return {
        part: {name: obj[part][name] for name in names if name in obj[part]}
        for part, names in parts.items()
        if obj.get(part)
    }


def total(amounts: Iterable[str]) -> str:
    """Return the sum, in the notation of the first nonzero amount."""
    nonzero = [amount for amount in amounts if quantity.parse(amount)]
    if not nonzero:
        return "0"
    first, *others = map(quantity.parse, nonzero)
    return quantity.format_like(sum(others, first), nonzero[0])


def is_terminating(pod: Json) -> bool:
    """Return whether a pod is in the Terminating scope: it has `activeDeadlineSeconds`."""
    deadline_s = (pod.get("spec") or {}).get("activeDeadlineSeconds")
    return deadline_s is not None and int(deadline_s) >= 0


def _is_extended(name: str) -> bool:
    """Return whether a resource name or quota key is extended, like `example.com/gpu`.

    Names under kubernetes.io are not, except for those that stand for a DeviceClass.
    """
    if name.removeprefix("requests.").startswith(IMPLICIT):
        return True
    return "/" in name and "kubernetes.io/" not in name


def _scope_terms(spec: Json) -> Iterator[Json]:
    """Yield a quota's `scopes` and its `scopeSelector`, all as selector terms."""
    for scope in spec.get("scopes") or ():
        yield {"scopeName": scope, "operator": "Exists"}
    yield from (spec.get("scopeSelector") or {}).get("matchExpressions") or ()


def _matches_term(term: Json, group_resource: GroupResource, obj: Json) -> bool:
    scope = term.get("scopeName") or ""
    if group_resource == PODS and scope in _POD_SCOPES:
        return _POD_SCOPES[scope](obj)
    if group_resource == PODS and scope == "PriorityClass":
        class_name = (obj.get("spec") or {}).get("priorityClassName")
        return _operator_accepts(term, {class_name} if class_name else set())
    if group_resource == CLAIMS and scope == "VolumeAttributesClass":
        return _operator_accepts(term, _attribute_classes(obj))
    return False


def _operator_accepts(term: Json, actual: set[str]) -> bool:
    """Return whether any value satisfies a scope selector term; an empty set satisfies NotIn."""
    term_values = set(term.get("values") or ())
    match term.get("operator"):
        case "Exists":
            return bool(actual)
        case "DoesNotExist":
            return not actual
        case "In":
            return bool(actual & term_values)
        case "NotIn":
            return not actual or bool(actual - term_values)
        case _:
            return False


def _is_best_effort(pod: Json) -> bool:
    return (pod.get("status") or {}).get("qosClass") == "BestEffort"


def _has_cross_namespace_affinity(pod: Json) -> bool:
    """Return whether a pod has (anti-)affinity to pods in other namespaces."""
    affinity = (pod.get("spec") or {}).get("affinity") or {}
    for kind in ("podAffinity", "podAntiAffinity"):
        rules = affinity.get(kind) or {}
        required = rules.get("requiredDuringSchedulingIgnoredDuringExecution") or ()
        preferred = rules.get("preferredDuringSchedulingIgnoredDuringExecution") or ()
        for term in (*required, *(weighted.get("podAffinityTerm") or {} for weighted in preferred)):
            if term.get("namespaces") or term.get("namespaceSelector") is not None:
                return True
    return False


_POD_SCOPES: Mapping[str, Callable[[Json], bool]] = {
    "BestEffort": _is_best_effort,
    "NotBestEffort": lambda pod: not _is_best_effort(pod),
    "Terminating": is_terminating,
    "NotTerminating": lambda pod: not is_terminating(pod),
    "CrossNamespacePodAffinity": _has_cross_namespace_affinity,
}


def _service_usage(spec: Json) -> Amounts:
    ports = spec.get("ports") or ()
    type_ = spec.get("type")
    node_ports = len(ports) if type_ in ("NodePort", "LoadBalancer") else 0
    if type_ == "LoadBalancer" and spec.get("allocateLoadBalancerNodePorts") is False:
        node_ports = sum(bool(port.get("nodePort")) for port in ports)
    balancers = int(type_ == "LoadBalancer")
    return {
        "services": "1",
        "services.nodeports": str(node_ports),
        "services.loadbalancers": str(balancers),
    }


def _pvc_usage(claim: Json) -> Amounts:
    spec = claim["spec"]
    annotations = claim["metadata"].get("annotations") or {}
    class_name = annotations.get(well_known.BETA_STORAGE_CLASS, spec.get("storageClassName") or "")
    used = {"persistentvolumeclaims": "1"}
    requests = (spec.get("resources") or {}).get("requests") or {}
    if requested := requests.get("storage"):
        allocated = (claim.get("status") or {}).get("allocatedResources") or {}
        larger = max(requested, allocated.get("storage", "0"), key=quantity.parse)
        # Round a fractional size up to whole bytes, but keep its notation.
        whole_bytes = quantity.parse(str(quantity.value(larger)))
        used["requests.storage"] = quantity.format_like(whole_bytes, larger)
    if class_name:
        used |= {f"{class_name}{_BY_STORAGE_CLASS}{name}": amount for name, amount in used.items()}
    return used


def _resource_claim_usage(claim: Json) -> Amounts:
    """Count devices per DeviceClass; of `firstAvailable` alternatives, the largest counts."""
    counts: dict[str, int] = {}
    for request in (claim["spec"].get("devices") or {}).get("requests") or ():
        largest: dict[str, int] = {}
        for alternative in request.get("firstAvailable") or (request.get("exactly") or {},):
            name = f"{alternative.get('deviceClassName', '')}{BY_DEVICE_CLASS}"
            count = (
                _DEVICES_MAX
                if alternative.get("allocationMode") == "All"
                else alternative.get("count") or 0
            )
            largest[name] = max(largest.get(name, 0), count)
        for name, count in largest.items():
            counts[name] = counts.get(name, 0) + count
    return {name: str(count) for name, count in counts.items()}


def _attribute_classes(claim: Json) -> set[str]:
    status = claim.get("status") or {}
    class_names = (
        (claim.get("spec") or {}).get("volumeAttributesClassName"),
        status.get("currentVolumeAttributesClassName"),
        (status.get("modifyVolumeStatus") or {}).get("targetVolumeAttributesClassName"),
    )
    return {name for name in class_names if name}


def _pod_usage(pod: Json) -> Amounts:
    return compute_usage(pod_total(pod, "requests"), pod_total(pod, "limits"))


def compute_usage(requests: Mapping[str, str], limits: Mapping[str, str]) -> Amounts:
    """Map a pod's requests and limits to quota keys."""
    used = {"pods": "1"}
    for name, amount in requests.items():
        if name in _COMPUTE_RESOURCES or name.startswith(_HUGE_PAGES_PREFIX):
            used[name] = used[f"requests.{name}"] = amount
        elif _is_extended(name):
            used[f"requests.{name}"] = amount
    used |= {f"limits.{name}": limits[name] for name in _COMPUTE_RESOURCES if name in limits}
    return used


def pod_total(pod: Json, requests_or_limits: str) -> Amounts:
    """Return a pod's total "requests" or "limits": the peak over its lifetime.

    While a running container is being resized, the larger of the two sizes counts.
    """
    spec = pod["spec"]
    status = pod.get("status") or {}
    is_infeasible = any(
        condition.get("type") == "PodResizePending" and condition.get("reason") == "Infeasible"
        for condition in status.get("conditions") or ()
    )
    container_statuses = {
        container_status["name"]: container_status
        for field in ("initContainerStatuses", "containerStatuses")
        for container_status in status.get(field) or ()
    }

    def declared(container: Json) -> Amounts:
        return dict((container.get("resources") or {}).get(requests_or_limits) or {})

    def effective(container: Json) -> Amounts:
        """Return a container's amounts, taking a resize in progress into account."""
        container_status = container_statuses.get(container["name"])
        if container_status is None or container_status.get("resources") is None:
            return declared(container)
        actual = [container_status["resources"].get(requests_or_limits) or {}]
        if requests_or_limits == "requests":
            actual.append(container_status.get("allocatedResources") or {})
        if is_infeasible:  # the size in the spec will not be reached
            return _max_by_resource(*actual)
        return _max_by_resource(declared(container), *actual)

    regular = _sum_by_resource(effective(container) for container in spec.get("containers") or ())
    # Init containers run one at a time, each beside the sidecars that have started before it.
    sidecars: Amounts = {}
    init_peak: Amounts = {}
    for container in spec.get("initContainers") or ():
        if container.get("restartPolicy") == "Always":
            sidecars = _sum_by_resource((sidecars, effective(container)))
            init_peak = _max_by_resource(init_peak, sidecars)
        else:
            init_peak = _max_by_resource(
                init_peak, _sum_by_resource((declared(container), sidecars))
            )
    peak = _max_by_resource(_sum_by_resource((regular, sidecars)), init_peak)

    pod_level = (spec.get("resources") or {}).get(requests_or_limits) or {}
    for name, amount in pod_level.items():
        if name in _POD_LEVEL_RESOURCES or name.startswith(_HUGE_PAGES_PREFIX):
            peak[name] = amount
    overhead = spec.get("overhead") or {}
    if requests_or_limits == "limits":  # a resource without a limit stays unlimited
        overhead = {name: amount for name, amount in overhead.items() if name in peak}
    return _sum_by_resource((peak, overhead))


def _sum_by_resource(parts: Iterable[Mapping[str, str]]) -> Amounts:
    by_resource: dict[str, list[str]] = {}
    for part in parts:
        for name, amount in part.items():
            by_resource.setdefault(name, []).append(amount)
    return {
        name: amounts[0] if len(amounts) == 1 else total(amounts)
        for name, amounts in by_resource.items()
    }


def _max_by_resource(*parts: Mapping[str, Any]) -> Amounts:
    maxima: Amounts = {}
    for part in parts:
        for name, amount in part.items():
            if name not in maxima or quantity.parse(amount) > quantity.parse(maxima[name]):
                maxima[name] = amount
    return maxima
