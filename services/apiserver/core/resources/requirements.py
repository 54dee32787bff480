"""The resource requests and limits of containers and pods.

Throughout, `kind` is "requests" or "limits".

Source: Kubernetes pkg/apis/core/validation/validation.go (validateResourceRequirements,
validatePodResources, validateResizePolicy) and pkg/apis/core/helper/helpers.go.
"""

from collections.abc import Collection, Mapping
from decimal import Decimal
from typing import Any

from pybernetes.machinery import names, quantity
from pybernetes.machinery.resource import Json
from pybernetes.primitives.memo import memoized

from .. import trees
from ..rules import checks
from ..rules.checks import Causes
from .container_lists import containers

HUGEPAGES_PREFIX = "hugepages-"
OBJECT_COUNT_RESOURCES = frozenset(
    {
        "pods",
        "services",
        "replicationcontrollers",
        "resourcequotas",
        "secrets",
        "configmaps",
        "persistentvolumeclaims",
        "services.nodeports",
        "services.loadbalancers",
    }
)
"""The quantities of these resources must be integers."""

_CPU_AND_MEMORY = ("cpu", "memory")
_CONTAINER_RESOURCES = frozenset({"cpu", "memory", "ephemeral-storage"})
_STANDARD_RESOURCES = (
    _CONTAINER_RESOURCES
    | OBJECT_COUNT_RESOURCES
    | {"storage", "requests.storage"}
    | {f"{kind}.{name}" for kind in ("requests", "limits") for name in sorted(_CONTAINER_RESOURCES)}
)
_POD_LEVEL_RESOURCES = ("cpu", HUGEPAGES_PREFIX, "memory")
_RESIZE_RESTART_POLICIES = ("NotRequired", "RestartContainer")


def validate_resources(resources: Any, field: str, claims: Collection[str]) -> Causes:
    """Validate a container's resources; `claims` are the names in the pod's resourceClaims."""
    if isinstance(resources, dict):
        yield from _validate_limits_and_requests(resources, field, is_pod_level=False)
        if "claims" in resources:
            yield from _validate_claims(resources, f"{field}.claims", claims)


def pod_resources(spec: Json, *, derives_limits: bool = False) -> Any:
    """Return the pod-level resources with their defaults. The spec is not changed.

    - A hugepages limit defaults to the containers' total, unless the pod requests these pages.
    - If the pod has limits, a CPU or memory request defaults to the containers' total. Failing
      that, and for hugepages, it defaults to the pod's limit.

    With `derives_limits`, requests also get defaults in a pod that has only requests. And a
    requested resource gets a limit if every container has one.
    """
    resources = spec.get("resources")
    if not resources:
        return resources
    limits = trees.dict_at(resources, "limits")
    requests = trees.dict_at(resources, "requests")
    total_limits = _formatted_totals(spec, "limits") if limits or requests else {}
    unrequested = total_limits.keys() - requests.keys()
    hugepage_limits = {name: total_limits[name] for name in unrequested if _is_hugepages(name)}
    limits = hugepage_limits | limits
    needs_defaults = limits or (derives_limits and requests)
    if not needs_defaults:
        return resources

    default_requests = {
        name: limit
        for name, limit in limits.items()
        if name in _CPU_AND_MEMORY or _is_hugepages(name)
    }
    for name, total in _formatted_totals(spec, "requests").items():
        if name in _CPU_AND_MEMORY:
            default_requests[name] = total
    requests = default_requests | requests

    if derives_limits:
        for name in requests.keys() - limits.keys():
            if name in total_limits and _is_limited_in_all_containers(spec, name):
                limits[name] = max(requests[name], total_limits[name], key=quantity.parse)

    defaulted = dict(resources)
    if limits:
        defaulted["limits"] = limits
    if requests:
        defaulted["requests"] = requests
    return defaulted


def _is_limited_in_all_containers(spec: Json, name: str) -> bool:
    return all(
        name in trees.dict_at(container, "resources.limits") for container in containers(spec)
    )


def _formatted_totals(spec: Json, kind: str) -> dict[str, str]:
    """Return the containers' totals, each in the notation of the first container that has it."""
    notations: Json = {}
    for container in containers(spec, "containers", "initContainers"):
        for name, amount in trees.dict_at(container, f"resources.{kind}").items():
            notations.setdefault(name, amount)
    totals = _numeric_totals(spec, kind)
    return {name: quantity.format_like(total, notations[name]) for name, total in totals.items()}


def validate_pod_resources(spec: Json, field: str) -> Causes:
    """Validate pod-level resources."""
    resources = spec.get("resources")
    field = f"{field}.resources"
    if not isinstance(resources, dict):
        return
    if trees.text_at(spec, "os.name") == "windows":
        yield checks.forbidden(field, "may not be set for a windows pod")
        return
    if resources.get("claims") is not None:
        detail = "claims may not be set for Resources at pod-level"
        yield checks.forbidden(f"{field}.claims", detail)
    yield from _validate_limits_and_requests(resources, field, is_pod_level=True)
    pod_claim_names = {
        claim["name"] for claim in trees.list_at(spec, "resourceClaims") if claim.get("name")
    }
    yield from _validate_claims(resources, f"{field}.claims", pod_claim_names)
    yield from _require_covering_totals(
        resources, "requests", _numeric_totals(spec, "requests"), field
    )
    hugepage_limits = {
        name: amount
        for name, amount in _numeric_totals(spec, "limits").items()
        if _is_hugepages(name)
    }
    yield from _require_covering_totals(resources, "limits", hugepage_limits, field)
    pod_limits = trees.dict_at(resources, "limits")
    for container_field, container in trees.indexed(spec, "containers", base=f"{field}."):
        for name, limit in trees.dict_at(container, "resources.limits").items():
            if name in pod_limits and quantity.parse(limit) > quantity.parse(pod_limits[name]):
                detail = f"must be less than or equal to pod limits of {pod_limits[name]}"
                yield checks.invalid(f"{container_field}[{name}].limits", str(limit), detail)


def validate_resize_policy(container: Json, field: str, pod_restart_policy: str) -> Causes:
    """Validate a container's resizePolicy against the pod's restartPolicy."""
    field = f"{field}.resizePolicy"
    seen_names = set()
    for index, policy in enumerate(trees.list_at(container, "resizePolicy")):
        name = policy.get("resourceName") or ""
        resize_restart_policy = policy.get("restartPolicy") or ""
        if name in seen_names:
            yield checks.duplicate(f"{field}[{index}]", name)
        seen_names.add(name)
        yield from checks.required_one_of(field, name, _CPU_AND_MEMORY)
        yield from checks.required_one_of(field, resize_restart_policy, _RESIZE_RESTART_POLICIES)
        if pod_restart_policy == "Never" and resize_restart_policy != "NotRequired":
            detail = "must be 'NotRequired' when pod `restartPolicy` is 'Never'"
            yield checks.invalid(field, resize_restart_policy, detail)


def validate_quantity(name: str, amount: str, field: str) -> Causes:
    """Require a non-negative quantity, and an integer for counted and extended resources."""
    parsed = quantity.parse(amount)
    if parsed < 0:
        yield checks.invalid(field, amount, "must be greater than or equal to 0")
    if (name in OBJECT_COUNT_RESOURCES or is_extended(name)) and parsed % 1 != 0:
        yield checks.invalid(field, amount, "must be an integer")


def validate_resource_name(name: str, field: str) -> Causes:
    """Validate a standard or fully qualified resource name."""
    for problem in _name_problems(name):
        yield checks.invalid(field, name, problem)


def validate_container_resource_name(name: str, field: str) -> Causes:
    """Validate a container resource name."""
    yield from _validate_name(name, field, is_pod_level=False)


def is_native(name: str) -> bool:
    """Return whether a resource name is unqualified or in the kubernetes.io namespace."""
    return "/" not in name or "kubernetes.io/" in name


def may_overcommit(name: str) -> bool:
    """Return whether a resource's request may be lower than its limit."""
    return is_native(name) and not _is_hugepages(name)


def _is_hugepages(name: str) -> bool:
    return name.startswith(HUGEPAGES_PREFIX)


@memoized
def is_extended(name: str) -> bool:
    """Return whether a name is a valid extended resource name."""
    if is_native(name) or name.startswith("requests."):
        return False
    # The name must stay valid with the prefix that a ResourceQuota gives it.
    problems = names.qualified_name_errors(f"requests.{name}")
    return not problems


def _validate_limits_and_requests(resources: Json, field: str, *, is_pod_level: bool) -> Causes:
    limits = trees.dict_at(resources, "limits")
    requests = trees.dict_at(resources, "requests")
    if _has_only_valid_cpu_and_memory(limits, requests):  # a fast path for the usual case
        return
    for name, amount in limits.items():
        yield from _validate_amount(
            name, str(amount), f"{field}.limits[{name}]", is_pod_level=is_pod_level
        )
    for name, amount in requests.items():
        yield from _validate_amount(
            name, str(amount), f"{field}.requests[{name}]", is_pod_level=is_pod_level
        )
        yield from _validate_against_limit(name, str(amount), limits, field)
    combined = {**limits, **requests}
    if any(map(_is_hugepages, combined)) and not any(name in combined for name in _CPU_AND_MEMORY):
        yield checks.forbidden(field, "HugePages require cpu or memory")


def _has_only_valid_cpu_and_memory(limits: Json, requests: Json) -> bool:
    """Return whether there are only CPU and memory, with 0 <= request <= limit."""
    # A request without a limit is compared with itself.
    for name, limit in (requests | limits).items():
        request = quantity.parse(requests.get(name, 0))
        if name not in _CPU_AND_MEMORY or not 0 <= request <= quantity.parse(limit):
            return False
    return True


def _validate_against_limit(
    name: str, amount: str, limits: Mapping[str, Any], field: str
) -> Causes:
    can_overcommit = may_overcommit(name)
    if name not in limits:
        if not can_overcommit:
            detail = "Limit must be set for non overcommitable resources"
            yield checks.required(f"{field}.limits", detail)
        return
    request = quantity.parse(amount)
    limit = quantity.parse(limits[name])
    if not can_overcommit and request != limit:
        detail = f"must be equal to {name} limit of {limits[name]}"
        yield checks.invalid(f"{field}.requests", amount, detail)
    elif request > limit:
        detail = f"must be less than or equal to {name} limit of {limits[name]}"
        yield checks.invalid(f"{field}.requests", amount, detail)


def _validate_amount(name: str, amount: str, field: str, *, is_pod_level: bool) -> Causes:
    yield from _validate_name(name, field, is_pod_level=is_pod_level)
    yield from validate_quantity(name, amount, field)
    if _is_hugepages(name) and not _is_whole_pages(name, quantity.parse(amount)):
        detail = f"{amount} is not positive integer multiple of {name}"
        yield checks.invalid(field, amount, detail)


def _name_problems(name: str) -> list[str]:
    problems = list(names.qualified_name_errors(name))
    is_standard = name in _STANDARD_RESOURCES or name.startswith(
        (HUGEPAGES_PREFIX, f"requests.{HUGEPAGES_PREFIX}")
    )
    if not problems and "/" not in name and not is_standard:
        problems.append("must be a standard resource type or fully qualified")
    return problems


def _validate_name(name: str, field: str, *, is_pod_level: bool) -> Causes:
    problems = _name_problems(name)
    if is_pod_level:
        if not problems and not (name in _CPU_AND_MEMORY or _is_hugepages(name)):
            yield checks.not_supported(field, name, _POD_LEVEL_RESOURCES)
    elif "/" not in name:
        if name not in _CONTAINER_RESOURCES and not _is_hugepages(name):
            problems.append("must be a standard resource for containers")
    elif not is_native(name) and not is_extended(name):
        problems.append("doesn't follow extended resource name standard")
    for problem in problems:
        yield checks.invalid(field, name, problem)


def _is_whole_pages(name: str, amount: Decimal) -> bool:
    """Return whether an amount of `hugepages-SIZE` is a whole number of pages."""
    try:
        page_size = quantity.parse(name.removeprefix(HUGEPAGES_PREFIX))
    except ValueError:
        return False
    is_valid_size = page_size > 0 and page_size % 1 == 0
    return is_valid_size and quantity.value(str(amount)) % page_size == 0


def _validate_claims(resources: Json, field: str, pod_claim_names: Collection[str]) -> Causes:
    """Require each claim to be referenced once as a whole, or once per request."""
    # A reference is "NAME" for a whole claim, or "NAME/REQUEST" for one of its requests.
    seen_references: set[str] = set()
    for claim_field, claim in trees.indexed(resources, "claims", base=field.removesuffix("claims")):
        name = claim.get("name") or ""
        request = claim.get("request") or ""
        if not name:
            yield checks.required(claim_field)
            continue
        reference = f"{name}/{request}" if request else name
        if name in seen_references:
            yield checks.duplicate(claim_field, name)
        else:
            if request:
                yield from checks.named(
                    f"{claim_field}.request", request, names.dns1123_label_errors
                )
            if reference in seen_references:
                yield checks.duplicate(claim_field, reference)
            elif not request and any(
                seen_reference.startswith(f"{name}/") for seen_reference in seen_references
            ):
                yield checks.duplicate(claim_field, name)
            seen_references.add(reference)
        if name not in pod_claim_names:
            hint = (
                f": {', '.join(sorted(pod_claim_names))}" if pod_claim_names else " which is empty"
            )
            detail = f"must be one of the names in pod.spec.resourceClaims{hint}"
            yield checks.not_found(claim_field, name, detail)


def _require_covering_totals(
    resources: Json, kind: str, totals: Mapping[str, Decimal], field: str
) -> Causes:
    """Require that each pod-level request or limit covers the containers' total."""
    pod_level = trees.dict_at(resources, kind)
    for name, total in totals.items():
        if name in pod_level and total > quantity.parse(pod_level[name]):
            total_text = quantity.format_like(total, pod_level[name])
            detail = f"must be greater than or equal to aggregate container {kind} of {total_text}"
            yield checks.invalid(f"{field}.{kind}[{name}]", str(pod_level[name]), detail)


def _numeric_totals(spec: Json, kind: str) -> dict[str, Decimal]:
    """Return the containers' total requests or limits: the peak over those that run together.

    Init containers run one by one, each beside the sidecars that started before it. Then the
    regular containers run beside all sidecars.
    """
    long_running: dict[str, Decimal] = {}
    peak: dict[str, Decimal] = {}
    for container in trees.list_at(spec, "initContainers"):
        is_sidecar = container.get("restartPolicy") == "Always"
        during_init = dict(long_running)
        _add_amounts(during_init, _parsed_amounts(container, kind))
        if is_sidecar:
            long_running = during_init
        for name, amount in during_init.items():
            peak[name] = max(peak.get(name, amount), amount)
    for container in trees.list_at(spec, "containers"):
        _add_amounts(long_running, _parsed_amounts(container, kind))
    for name, amount in long_running.items():
        peak[name] = max(peak.get(name, amount), amount)
    return peak


def _parsed_amounts(container: Json, kind: str) -> dict[str, Decimal]:
    quantities = trees.dict_at(container, f"resources.{kind}")
    return {name: quantity.parse(amount) for name, amount in quantities.items()}


def _add_amounts(total: dict[str, Decimal], amounts: Mapping[str, Decimal]) -> None:
    for name, amount in amounts.items():
        total[name] = total.get(name, Decimal(0)) + amount
